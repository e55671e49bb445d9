package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// New definitions are validated by sending requests, called probes, to a temporary node. The probes
// must include only one of the two queues that differ only in their names, and must leave out the unused
// virtual host and the password. The binding is redirected to an extra queue named "warren-probe".
//
// The test then simulates the rejection of the exchange, the queue and the binding. Both queues must be
// reported, but not the binding, which fails only because its exchange was rejected.
func TestValidatorSendsMinimalProbesAndReportsRootCauses(t *testing.T) {
	app, err := parse(t, `
vhosts: [{name: v}, {name: unused}]
exchanges: [{name: e, vhost: v, type: x-random}]
queues:
  - {name: a, vhost: v, arguments: {x-expires: 0}}
  - {name: b, vhost: v, arguments: {x-expires: 0}}
bindings: [{source: e, vhost: v, destination: a}]
parameters: [{component: federation-upstream, name: u, value: {uri: 'amqp://u:${P}@h'}}]`).
		ExpandSecrets(func(string) (string, bool) { return "s3cret", true })
	require.NoError(t, err)
	// The first two items are the virtual hosts. They are not passed as items to validate, so a virtual host
	// is only sent if another item depends on it.
	probes := probesFor(app.Items[2:], []*definitions.Application{app})
	var paths, rejections []string
	for _, p := range probes {
		paths = append(paths, p.Path)
		rejections = append(rejections, map[string]string{
			"exchanges/v/e": "unknown\n type", "queues/v/a": "invalid arg for queue 'a'",
			"bindings/v/e/e/q/warren-probe": "no exchange",
		}[p.Path])
		assert.NotContains(t, string(p.Body), "s3cret")
	}
	assert.Equal(t, []string{
		"vhosts/v", "exchanges/v/e", "parameters/federation-upstream/%2F/u", "queues/v/a", "queues/v/warren-probe",
		"bindings/v/e/e/q/warren-probe",
	}, paths)
	assert.EqualError(t, rejectedItems(probes, rejections), `the application has 3 mistakes; nothing was changed:
  app.yaml:3: exchange e in vhost v is rejected by RabbitMQ: unknown type (it needs rabbitmq_random_exchange in `+
		`warren:plugins)
  app.yaml:5: queue a in vhost v is rejected by RabbitMQ: invalid arg for queue 'a'
  app.yaml:6: queue b in vhost v is rejected by RabbitMQ: invalid arg for queue 'b'`)
}
