package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

// parse parses a definitions file that is expected to be valid.
func parse(t *testing.T, file string) *definitions.Application {
	t.Helper()
	app, err := definitions.Parse(definitions.Target{
		Series: topology.NewestSeries, Plugins: []string{"rabbitmq_federation", "rabbitmq_shovel"},
	}, definitions.Source{Name: "app.yaml", Text: []byte(file)})
	require.NoError(t, err)
	return app
}

// There is a case for every kind of definition, and some of the names need escaping.
func TestEveryKindHasItsRequest(t *testing.T) {
	for _, test := range []struct {
		file  string
		kind  definitions.Kind
		paths []string
	}{
		{"vhosts: [{name: a/b, tags: [x, y]}]", definitions.VHost, []string{"PUT vhosts/a%2Fb"}},
		{"vhosts: [{name: a/b, protected_from_deletion: true}]", definitions.VHost,
			[]string{"PUT vhosts/a%2Fb", "POST vhosts/a%2Fb/deletion/protection"}},
		{"vhosts: [{name: a/b, limits: {max-queues: 5}}]", definitions.VHostLimits,
			[]string{"PUT vhost-limits/a%2Fb/max-queues"}},
		{"users: [{name: u}]", definitions.User, []string{"PUT users/u"}},
		{"users: [{name: u, limits: {max-channels: 5, max-connections: 6}}]", definitions.UserLimits,
			[]string{"PUT user-limits/u/max-channels", "PUT user-limits/u/max-connections"}},
		{"users: [{name: u}]\npermissions: [{user: u, configure: a, write: b, read: c}]", definitions.Permission,
			[]string{"PUT permissions/%2F/u"}},
		{"users: [{name: u}]\ntopic_permissions: [{user: u, exchange: amq.topic, write: b, read: c}]",
			definitions.TopicPermission, []string{"POST definitions"}},
		{"exchanges: [{name: 'e e', type: topic}]", definitions.Exchange, []string{"PUT exchanges/%2F/e%20e"}},
		{"queues: [{name: 'q?'}]", definitions.Queue, []string{"PUT queues/%2F/q%3F"}},
		{"queues: [{name: q}]\nbindings: [{source: amq.topic, destination: q}]", definitions.Binding,
			[]string{"POST bindings/%2F/e/amq.topic/q/q"}},
		{"bindings: [{source: amq.topic, destination: amq.fanout, destination_type: exchange}]",
			definitions.Binding,
			[]string{"POST bindings/%2F/e/amq.topic/e/amq.fanout"}},
		{"parameters: [{component: federation-upstream, name: n, value: {uri: amqp://h}}]", definitions.Parameter,
			[]string{"PUT parameters/federation-upstream/%2F/n"}},
		{"global_parameters: [{name: g, value: 5}]", definitions.GlobalParameter,
			[]string{"PUT global-parameters/g"}},
		{"policies: [{name: p, pattern: a, definition: {expires: 5}}]", definitions.Policy,
			[]string{"PUT policies/%2F/p"}},
		{"operator_policies: [{name: p, pattern: a, definition: {expires: 5}}]", definitions.OperatorPolicy,
			[]string{"PUT operator-policies/%2F/p"}},
	} {
		items := parse(t, test.file).OfKind(test.kind)
		require.Len(t, items, 1, test.file)
		var paths []string
		// hash and algorithm are empty, because they describe a password and matter only for users.
		for _, r := range declareRequests(items[0], &definitions.Application{}, "hash", "") {
			paths = append(paths, r.method+" "+r.path)
			assert.NotNil(t, r.body)
		}
		assert.Equal(t, test.paths, paths)
	}
}

// RabbitMQ resets any property that a request omits, so the request must repeat the existing values.
func TestVirtualHostKeepsUnspecifiedProperties(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v, description: old, default_queue_type: quorum, tags: [a, b]}]")
	want := parse(t, "vhosts: [{name: v, description: new}]").Items[0]
	assert.Equal(t, map[string]any{"description": "new", "default_queue_type": "quorum", "tags": "a,b"},
		declareRequests(want, actual, "", "")[0].body)
}

func TestLimitsThatAreNotWantedAreDeleted(t *testing.T) {
	actual := parse(t, "users: [{name: u, limits: {max-channels: 5, max-connections: 6}}]")
	want := parse(t, "users: [{name: u, limits: {max-channels: 7}}]").OfKind(definitions.UserLimits)[0]
	var paths []string
	for _, r := range declareRequests(want, actual, "", "") {
		paths = append(paths, r.method+" "+r.path)
	}
	assert.Equal(t, []string{"PUT user-limits/u/max-channels", "DELETE user-limits/u/max-connections"}, paths)
}

func TestFallbackGivesEachNewUserAPassword(t *testing.T) {
	app := parse(t, "users: [{name: a}, {name: b}, {name: old}]")
	s := State{Actual: parse(t, "users: [{name: old}]")}
	passwords := s.withRandomPasswords(map[string]string{"a": "known"}, app)
	assert.Equal(t, "known", passwords["a"])
	assert.GreaterOrEqual(t, len(passwords["b"]), 20)
	assert.NotEqual(t, passwords["b"], s.withRandomPasswords(nil, app)["b"])
	assert.NotContains(t, passwords, "old", "a new password would lock out the clients of an existing user")
}
