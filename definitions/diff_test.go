package definitions_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

// diffTarget is a cluster of the current release series with the plugins that these tests use.
var diffTarget = definitions.Target{
	Series:        topology.Series{Major: 4, Minor: 3},
	Plugins:       []string{"rabbitmq_federation", "rabbitmq_shovel_management"},
	ReservedUsers: []string{"admin"},
}

// parse parses a definitions file that is expected to be valid.
func parse(t *testing.T, text string) *definitions.Application {
	t.Helper()
	app, err := definitions.Parse(diffTarget, definitions.Source{Name: "app.yaml", Text: []byte(text)})
	require.NoError(t, err)
	return app
}

// shopDefinitions is a definitions file that contains a definition of every kind.
const shopDefinitions = `
vhosts:
  - name: shop
    default_queue_type: quorum
    limits: {max-queues: 50}
users:
  - name: orders
    tags: monitoring, shop
    limits: {max-channels: 10}
permissions:
  - {user: orders, vhost: shop, configure: '^orders', write: .*, read: .*}
topic_permissions:
  - {user: orders, vhost: shop, exchange: orders, write: .*, read: .*}
exchanges:
  - {name: orders, vhost: shop, type: topic}
  - {name: dead, vhost: shop, type: fanout}
queues:
  - &queue
    name: orders
    vhost: shop
    arguments: {x-queue-type: quorum, x-max-length: 10000, x-dead-letter-exchange: dead}
  - <<: *queue
    name: returns
  - {name: log, vhost: shop, type: stream}
bindings:
  - {source: orders, vhost: shop, destination: orders, routing_key: 'order.#'}
  - {source: orders, vhost: shop, destination: dead, destination_type: exchange}
parameters:
  - component: federation-upstream
    name: north
    vhost: shop
    value: {uri: 'amqp://shop:${NORTH_PASSWORD}@north', expires: 3600000}
policies:
  - name: federate
    vhost: shop
    pattern: ^orders$
    apply-to: exchanges
    definition: {federation-upstream: north}
operator_policies:
  - {name: cap, vhost: shop, pattern: .*, definition: {max-length: 100000}}
global_parameters:
  - {name: region, value: {name: north}}
`

// loadExport reads the definitions in testdata that were exported from a real cluster of the given series.
func loadExport(t *testing.T, series string) *definitions.Application {
	t.Helper()
	exportJSON, err := os.ReadFile("testdata/definitions-" + series + ".json")
	require.NoError(t, err)
	vhosts, err := os.ReadFile("testdata/vhosts-" + series + ".json")
	require.NoError(t, err)
	var export map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(exportJSON, &export))
	app, err := definitions.FromExport(exportJSON, vhosts, export["exchanges"])
	require.NoError(t, err)
	return app
}

func TestDiffOfIdenticalDefinitionsIsEmpty(t *testing.T) {
	app := parse(t, shopDefinitions)
	plan := definitions.Diff(app, app, nil, nil)
	assert.Empty(t, plan.Changes)
	assert.Len(t, plan.Present, len(app.Items))
	assert.Equal(t, "nothing to do", plan.Summary())
	// The file has 15 entries, and the limits of the virtual host and of the user count as separate items.
	assert.Len(t, app.Items, 17)
}

func TestDefinitionsAreCreatedInDependencyOrder(t *testing.T) {
	app := parse(t, shopDefinitions)
	plan := definitions.Diff(app, &definitions.Application{}, nil, nil)
	require.Len(t, plan.Changes, len(app.Items))
	position := map[string]int{}
	for i, change := range plan.Changes {
		assert.Equal(t, definitions.Create, change.Verb)
		position[change.String()] = i
	}
	// In each pair, the first definition must be created before the second.
	for _, order := range [][2]string{
		{"vhost shop", "vhost limits shop"}, {"user orders", "permission orders in vhost shop"},
		{"exchange orders in vhost shop", "topic permission orders on orders in vhost shop"},
		{"topic permission orders on orders in vhost shop", "permission orders in vhost shop"},
		{"exchange dead in vhost shop", "queue orders in vhost shop"},
		{"queue orders in vhost shop", `binding orders -> queue orders, routing key "order.#" in vhost shop`},
		{"parameter federation-upstream north in vhost shop", "policy federate in vhost shop"},
	} {
		require.Contains(t, position, order[0])
		require.Contains(t, position, order[1])
		assert.Less(t, position[order[0]], position[order[1]])
	}
}

func TestChangesToQueuesAndExchangesAreRefused(t *testing.T) {
	actual := parse(t, "exchanges: [{name: e, type: topic}]\nqueues: [{name: q, type: classic, arguments: "+
		"{x-max-length: 5}}, {name: r}]")
	desired := parse(t, "exchanges: [{name: e, type: fanout}]\nqueues: [{name: q, type: quorum}, {name: r, "+
		"type: classic}]")
	plan := definitions.Diff(desired, actual, nil, nil)
	require.Len(t, plan.Changes, 2)
	assert.Len(t, plan.WithVerb(definitions.Refuse), 2)
	assert.Equal(t, []definitions.Difference{{Property: "type", Want: `"fanout"`, Found: `"topic"`}},
		plan.Changes[0].Differences)
	assert.Equal(t, []definitions.Difference{
		{Property: "x-max-length", Want: "-", Found: "5"},
		{Property: "x-queue-type", Want: `"quorum"`, Found: `"classic"`},
	}, plan.Changes[1].Differences)
	assert.Equal(t, "2 that cannot be changed", plan.Summary())
	// Queue r needs no change, because an existing queue without a type counts as classic.
	assert.Contains(t, plan.Present, definitions.ID{Kind: definitions.Queue, VHost: "/", Name: "r"})
	// A file that specifies no type for queue q matches whichever type the queue has.
	assert.Empty(t, definitions.Diff(parse(t, "queues: [{name: q, arguments: {x-max-length: 5}}]"), actual, nil,
		nil).Changes)
}

// TestDifferencesHidePasswords compares two federation upstreams that differ only in their passwords.
func TestDifferencesHidePasswords(t *testing.T) {
	const file = "parameters: [{component: federation-upstream, name: u, value: {uri: 'amqp://u:${P}@h'}}]"
	withPassword := func(password string) *definitions.Application {
		app, err := parse(t, file).ExpandSecrets(func(string) (string, bool) { return password, true })
		require.NoError(t, err)
		return app
	}
	plan := definitions.Diff(withPassword("one"), withPassword("two"), nil, nil)
	require.Len(t, plan.WithVerb(definitions.Update), 1)
	assert.Equal(t, []definitions.Difference{
		// Want and Found look the same, because both passwords are hidden.
		{Property: "uri", Want: `"amqp://u:${PASSWORD}@h"`, Found: `"amqp://u:${PASSWORD}@h"`},
	}, plan.Changes[0].Differences)
}

func TestPoliciesAreUpdated(t *testing.T) {
	actual := parse(t, "policies: [{name: p, pattern: a, definition: {max-length: 5, expires: 9}}]")
	plan := definitions.Diff(parse(t, "policies: [{name: p, pattern: a, definition: {max-length: 6}}]"),
		actual, nil, nil)
	require.Len(t, plan.WithVerb(definitions.Update), 1)
	assert.Equal(t, []definitions.Difference{
		{Property: "expires", Want: "-", Found: "9"}, {Property: "max-length", Want: "6", Found: "5"},
	}, plan.Changes[0].Differences)
}

// The queue "theirs" was never in a definitions file, so it must not be removed.
func TestOnlyOwnedDefinitionsAreRemoved(t *testing.T) {
	actual := parse(t, "vhosts: [{name: /}]\nexchanges: [{name: e, type: topic}]\nqueues: [{name: old}, "+
		"{name: new}, {name: theirs}]\nbindings: [{source: e, destination: old}]")
	previousFile := parse(t, "vhosts: [{name: /}]\nexchanges: [{name: e, type: topic}]\nqueues: [{name: "+
		"old}]\nbindings: [{source: e, destination: old}]")
	// owned is the cluster's record of the definitions that were declared from files, here from previousFile.
	owned := definitions.Owned{}.AfterPlan(definitions.Diff(previousFile, actual, nil, nil), nil, nil)
	desired := parse(t, "queues: [{name: new}]")
	plan := definitions.Diff(desired, actual, owned, nil)
	var removed []string
	for _, change := range plan.WithVerb(definitions.Remove) {
		removed = append(removed, change.String())
	}
	assert.Equal(t, []string{"binding e -> queue old in vhost /", "queue old in vhost /",
		"exchange e in vhost /"}, removed)

	// A definition stays owned until it has actually been removed. Skip the removal of the queue "old".
	skipped := plan.WithVerb(definitions.Remove)[1:2]
	owned = owned.AfterPlan(plan, skipped, nil)
	assert.Equal(t, []definitions.ID{
		{Kind: definitions.Queue, VHost: "/", Name: "new"}, {Kind: definitions.Queue, VHost: "/", Name: "old"},
	}, owned.IDs())
}

func TestOwnedSurvivesJSON(t *testing.T) {
	id := definitions.ID{Kind: definitions.User, Name: "orders"}
	owned := definitions.Owned{id: "abc", {Kind: definitions.Queue, VHost: "/", Name: "q"}: ""}
	text, err := json.Marshal(owned)
	require.NoError(t, err)
	var decoded definitions.Owned
	require.NoError(t, json.Unmarshal(text, &decoded))
	assert.Equal(t, owned, decoded)
	assert.ErrorContains(t, json.Unmarshal([]byte(`{"version":2}`), &decoded), "version 2")
}

// Each case compares the same desired user, whose password in the stack is "mine", with a different
// cluster. The owned field is the cluster's record of earlier declarations, and contains a fingerprint of
// the password hash that was last declared. If the cluster's hash no longer matches that fingerprint, the
// password was changed manually.
func TestUsers(t *testing.T) {
	id := definitions.ID{Kind: definitions.User, Name: "orders"}
	desired := parse(t, "users: [{name: orders}]")
	withHash := func(hash string) *definitions.Application {
		return parse(t, "users: [{name: orders, password_hash: '"+hash+
			"', hashing_algorithm: rabbit_password_hashing_sha256}]")
	}
	stackHash := definitions.HashPassword("mine")
	otherHash := definitions.HashPassword("other")
	emptyCluster := &definitions.Application{}
	for name, test := range map[string]struct {
		actual *definitions.Application
		owned  definitions.Owned
		want   definitions.Verb // empty if no change is expected
	}{
		"new user": {emptyCluster, nil, definitions.Create},
		"deleted manually": {emptyCluster, definitions.Owned{id: definitions.Fingerprint(stackHash)},
			definitions.Restore},
		"up to date": {withHash(stackHash), definitions.Owned{id: definitions.Fingerprint(stackHash)}, ""},
		"password changed in the stack": {withHash(otherHash),
			definitions.Owned{id: definitions.Fingerprint(otherHash)},
			definitions.Update},
		"password changed manually": {withHash(otherHash),
			definitions.Owned{id: definitions.Fingerprint(stackHash)},
			definitions.Restore},
		"user that predates the stack": {withHash(otherHash), nil, definitions.Update},
	} {
		t.Run(name, func(t *testing.T) {
			plan := definitions.Diff(desired, test.actual, test.owned, map[string]string{"orders": "mine"})
			if test.want == "" {
				assert.Empty(t, plan.Changes)
				return
			}
			require.Len(t, plan.Changes, 1)
			assert.Equal(t, test.want, plan.Changes[0].Verb)
			assert.NotContains(t, plan.Changes[0].Differences, stackHash)
		})
	}
	// An operator has manually changed both the password and the tags. Only the password needs a Restore. The
	// tags are reverted with an ordinary Update.
	withManualChanges := parse(t, "users: [{name: orders, tags: administrator, password_hash: '"+otherHash+
		"', hashing_algorithm: rabbit_password_hashing_sha256}]")
	plan := definitions.Diff(desired, withManualChanges,
		definitions.Owned{id: definitions.Fingerprint(stackHash)},
		map[string]string{"orders": "mine"})
	require.Len(t, plan.Changes, 2)
	assert.Equal(t, "tags", plan.WithVerb(definitions.Update)[0].Differences[0].Property)
	assert.Equal(t, "password", plan.WithVerb(definitions.Restore)[0].Differences[0].Property)
	assert.Equal(t, definitions.Restore, plan.Changes[1].Verb, "the restore must be applied last")

	// An explicitly empty hash means that the user has no password, even if the stack has one for it.
	passwordless := parse(t, "users: [{name: orders, password_hash: ''}]")
	assert.Len(t, definitions.Diff(passwordless, withHash(stackHash), nil, nil).WithVerb(definitions.Update), 1)
	assert.Empty(t,
		definitions.Diff(passwordless, withHash(""), nil, map[string]string{"orders": "mine"}).Changes)

	// If no password is given for a user, the existing password is left unchanged.
	assert.Empty(t, definitions.Diff(desired, withHash(otherHash), nil, nil).Changes)
}

func TestHashes(t *testing.T) {
	// This example is from RabbitMQ's documentation of the algorithm. The salt is 908DC60A.
	const documented = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
	assert.True(t, definitions.VerifyPassword(documented, "rabbit_password_hashing_sha256", "test12"))
	assert.False(t, definitions.VerifyPassword(documented, "rabbit_password_hashing_sha256", "test13"))
	assert.False(t, definitions.VerifyPassword("", "", "test12"))
	assert.NotEqual(t, definitions.HashPassword("a"), definitions.HashPassword("a"))
}

// TestExportsAreRead renders the exports of real clusters as files, and compares the files with the
// exports.
func TestExportsAreRead(t *testing.T) {
	for _, series := range []string{"3.10", "4.3"} {
		t.Run(series, func(t *testing.T) {
			actual := loadExport(t, series)
			// "t" and "guest" are treated as reserved users, and are left out.
			text, err := definitions.Render(actual.Portable([]string{"t", "guest"}, topology.ManagedTag))
			require.NoError(t, err)
			assert.NotContains(t, string(text), "password_hash")
			assert.NotContains(t, string(text), ":pw@")
			// The export contains a URI with the password "pw", which must be replaced with a variable.
			assert.Contains(t, string(text), "amqp://u:${SH_DEST_PASSWORD}@h")
			reparsed, err := definitions.Parse(diffTarget, definitions.Source{Name: "reparsed", Text: text})
			require.NoError(t, err, "%s", text)
			expanded, err := reparsed.ExpandSecrets(func(name string) (string, bool) {
				return "pw", name == "SH_DEST_PASSWORD"
			})
			require.NoError(t, err)
			assert.Empty(t, definitions.Diff(expanded, actual, nil, nil).Changes, "%s", text)
			// A password variable that is unset is rejected, and so is one that is set but empty.
			for _, set := range []bool{false, true} {
				_, err = reparsed.ExpandSecrets(func(string) (string, bool) { return "", set })
				assert.ErrorContains(t, err, "not set or empty: SH_DEST_PASSWORD")
			}
		})
	}
}

func TestProtectionOfVirtualHosts(t *testing.T) {
	clusterWithProtection := func(protected string) *definitions.Application {
		vhosts := `[{"name": "v", "protected_from_deletion": ` + protected + `}]`
		actual, err := definitions.FromExport([]byte("{}"), []byte(vhosts), []byte("[]"))
		require.NoError(t, err)
		return actual
	}
	desired := parse(t, "vhosts: [{name: v, protected_from_deletion: true}]")
	assert.Empty(t, definitions.Diff(desired, clusterWithProtection("true"), nil, nil).Changes)
	assert.Len(t,
		definitions.Diff(desired, clusterWithProtection("false"), nil, nil).WithVerb(definitions.Update), 1)
	assert.Empty(t,
		definitions.Diff(parse(t, "vhosts: [{name: v}]"), clusterWithProtection("true"), nil, nil).Changes)

	text, err := definitions.Render(clusterWithProtection("true"))
	require.NoError(t, err)
	assert.Equal(t, withoutPositions(desired), withoutPositions(parse(t, string(text))), "%s", text)
}

// Newer release series omit internal exchanges from their exports, and include the bindings of exclusive
// queues without the queues themselves.
func TestIncompleteExportsOfNewerSeries(t *testing.T) {
	actual, err := definitions.FromExport([]byte(`{"exchanges": [], "queues": [], "bindings": [
			{"source": "e", "vhost": "/", "destination": "theirs", "destination_type": "queue"},
			{"source": "amq.topic", "vhost": "/", "destination": "e", "destination_type": "exchange"}]}`),
		[]byte(`[{"name": "/"}]`),
		[]byte(`[{"name": "", "vhost": "/", "type": "direct", "internal": false},
			{"name": "amq.topic", "vhost": "/", "type": "topic", "internal": false},
			{"name": "e", "vhost": "/", "type": "topic", "internal": true}]`))
	require.NoError(t, err)
	desired := parse(t, "exchanges: [{name: e, type: topic, internal: true}]\n"+
		"bindings: [{source: amq.topic, destination: e, destination_type: exchange}]")
	assert.Empty(t, definitions.Diff(desired, actual, nil, nil).Changes)

	text, err := definitions.Render(actual.Portable(nil, topology.ManagedTag))
	require.NoError(t, err)
	// The first rendered item is the default virtual host, which the desired definitions do not list.
	assert.Equal(t, withoutPositions(desired), withoutPositions(parse(t, string(text)))[1:], "%s", text)
}

// An unmodified export from RabbitMQ is a valid definitions file, except for the passwords in its URIs.
func TestParseAcceptsUnmodifiedExport(t *testing.T) {
	text, err := os.ReadFile("testdata/definitions-4.3.json")
	require.NoError(t, err)
	_, err = definitions.Parse(diffTarget, definitions.Source{Name: "export.json", Text: text})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	for _, problem := range problems {
		assert.Regexp(t, "contains a URI with a password", problem.String())
	}
}

func TestRenderAndParseRoundTrip(t *testing.T) {
	app := parse(t, shopDefinitions)
	text, err := definitions.Render(app)
	require.NoError(t, err)
	assert.Equal(t, withoutPositions(app), withoutPositions(parse(t, string(text))), "%s", text)
}

// withoutPositions returns the items of an application without their file positions, so that definitions
// from different files can be compared.
func withoutPositions(app *definitions.Application) []definitions.Item {
	var items []definitions.Item
	for _, item := range app.Items {
		item.Position = definitions.Position{}
		items = append(items, item)
	}
	return items
}

func TestUsersWithGeneratedPasswordsAndTheirVHosts(t *testing.T) {
	app := parse(t, shopDefinitions)
	assert.Equal(t, []string{"orders"}, app.UsersWithoutHash())
	assert.Equal(t, "shop", app.PrimaryVHost("orders"))
	assert.Equal(t, "/", app.PrimaryVHost("nobody"))
}
