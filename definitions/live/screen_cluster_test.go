//go:build cluster

package live_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions/live"
	"warren/test/livetest"
)

// ordinaryItems must need no temporary node.
const ordinaryItems = `
vhosts: [{name: screened, default_queue_type: quorum}]
users: [{name: screened}]
permissions: [{user: screened, vhost: screened, configure: '^a', write: '', read: .*}]
exchanges:
  - {name: topic, vhost: screened, type: topic, arguments: {alternate-exchange: headers}}
  - {name: headers, vhost: screened, type: headers}
queues:
  - {name: q, vhost: screened, arguments: {x-delivery-limit: 3, x-dead-letter-exchange: topic}}
  - {name: classic, vhost: screened, arguments: {x-queue-type: classic, x-max-priority: 3}}
  - {name: stream, vhost: screened, arguments: {x-queue-type: stream, x-max-age: 1D}}
bindings:
  - {source: topic, vhost: screened, destination: q, routing_key: 'a.#'}
  - {source: headers, vhost: screened, destination: q, arguments: {x-match: any, a: 1}}
  - {source: amq.direct, vhost: screened, destination: topic, destination_type: exchange}
policies: [{name: p, vhost: screened, pattern: '^q', apply-to: queues, definition: {message-ttl: 5}}]`

// invalidItems has items that only RabbitMQ rejects, most of them for a reason of their own.
const invalidItems = `
vhosts: [{name: screened, default_queue_type: quorum}]
users: [{name: screened}]
permissions: [{user: screened, vhost: screened, configure: '(', write: '', read: .*}]
exchanges:
  - {name: alternate, vhost: screened, type: topic, arguments: {alternate-exchange: 1}}
  - {name: unknown, vhost: screened, type: x-unknown}
  - {name: headers, vhost: screened, type: headers}
queues:
  - {name: q, vhost: screened}
  - {name: expires, vhost: screened, arguments: {x-expires: 0}}
  - {name: priority, vhost: screened, arguments: {x-max-priority: 3}}
  - {name: key, vhost: screened, arguments: {x-dead-letter-routing-key: a}}
  - {name: temporary, vhost: screened, auto_delete: true, arguments: {x-queue-type: quorum}}
  - {name: age, vhost: screened, arguments: {x-queue-type: stream, x-max-age: long}}
  - {name: filter, vhost: screened, arguments: {x-queue-type: stream, x-stream-filter-size-bytes: 1}}
bindings: [{source: headers, vhost: screened, destination: q, arguments: {x-match: some}}]
policies:
  - {name: negative, vhost: screened, pattern: '^q', definition: {message-ttl: -1}}
  - {name: misspelled, vhost: screened, pattern: '^q', definition: {mesage-ttl: 1}}
  - {name: pattern, vhost: screened, pattern: '(', definition: {message-ttl: 1}}`

// The running node must agree with a temporary node, which really declares the items.
//
//cluster:shared
func TestScreeningAgreesWithATemporaryNode(t *testing.T) {
	c := livetest.Open(t)
	boots := 0
	validator := live.Validator{
		Engines: c.Engines(), Stack: c.Outputs().QualifiedStack(), OnStart: func() { boots++ },
	}

	state, ordinary := readAndParse(t, c, ordinaryItems)
	require.NoError(t, state.Validate(t.Context(), validator, ordinary.Items, ordinary))
	assert.Zero(t, boots)
	require.NoError(t, validator.Validate(t.Context(), ordinary.Items, ordinary))

	_, invalid := readAndParse(t, c, invalidItems)
	rejectionErr := validator.Validate(t.Context(), invalid.Items, invalid)
	require.ErrorContains(t, rejectionErr, "13 mistakes")
	require.ErrorContains(t, rejectionErr,
		"app.yaml:11: queue expires in vhost screened is rejected by RabbitMQ")
	assert.EqualError(t, state.Validate(t.Context(), validator, invalid.Items, invalid), rejectionErr.Error())
}
