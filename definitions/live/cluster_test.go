//go:build cluster

package live_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
)

// passwords contains the passwords of the users in largeDefinitions.
var passwords = map[string]string{"u0": "pass-0", "u1": "pass-1", "u2": "pass-2", "u3": "pass-3",
	"u4": "pass-4"}

const (
	vhostCount = 3
	queueCount = 200
)

// largeDefinitions returns a definitions file with three virtual hosts, five users, 200 queues, policies, a
// federation upstream and a shovel.
func largeDefinitions() string {
	var b strings.Builder
	section := func(name string) { fmt.Fprintf(&b, "%s:\n", name) }
	entry := func(format string, args ...any) { fmt.Fprintf(&b, "  - {"+format+"}\n", args...) }
	section("vhosts")
	for v := range vhostCount {
		entry("name: v%d, description: number %d, limits: {max-queues: %d}", v, v, 1000+v)
	}
	section("users")
	for u := range passwords {
		entry("name: %s, tags: [monitoring], limits: {max-channels: 100}", u)
	}
	section("permissions")
	for u := range passwords {
		for v := range vhostCount {
			entry("user: %s, vhost: v%d, configure: '^q', write: .*, read: .*", u, v)
		}
	}
	section("topic_permissions")
	entry("user: u0, vhost: v0, exchange: e0, write: .*, read: .*")
	entry("user: u0, vhost: v0, exchange: amq.topic, write: '', read: .*")
	section("exchanges")
	for v := range vhostCount {
		entry("name: e%d, vhost: v%d, type: topic", v, v)
		entry("name: dead, vhost: v%d, type: fanout", v)
	}
	section("queues")
	for q := range queueCount {
		kind := "classic"
		switch q % 10 {
		case 0:
			kind = "quorum"
		case 1:
			kind = "stream"
		}
		extra := ""
		if kind != "stream" {
			extra = ", x-max-length: 1000, x-dead-letter-exchange: dead"
		}
		entry("name: q%03d, vhost: v%d, arguments: {x-queue-type: %s%s}", q, q%vhostCount, kind, extra)
	}
	section("bindings")
	for q := range queueCount {
		entry("source: e%d, vhost: v%d, destination: q%03d, routing_key: 'key.%d'", q%vhostCount, q%vhostCount, q,
			q)
	}
	entry("source: e0, vhost: v0, destination: dead, destination_type: exchange, routing_key: '#'")
	section("parameters")
	entry("component: federation-upstream, vhost: v0, name: north, value: {uri: 'amqp://north.invalid/v1', " +
		"expires: 3600000}")
	entry("component: shovel, vhost: v1, name: move, value: {src-uri: 'amqp:///v1', src-queue: q001, " +
		"src-consumer-args: {x-stream-offset: first}, dest-uri: 'amqp:///v1', dest-exchange: dead, ack-mode: " +
		"on-confirm}")
	section("policies")
	entry("name: federate, vhost: v0, pattern: '^e0$', apply-to: exchanges, definition: " +
		"{federation-upstream: north}")
	entry("name: expire, vhost: v1, pattern: '^q', apply-to: classic_queues, definition: {message-ttl: " +
		"60000000}, priority: 2")
	section("operator_policies")
	entry("name: cap, vhost: v1, pattern: '^q', apply-to: classic_queues, definition: {max-length: 100000}")
	section("global_parameters")
	entry("name: region, value: {name: north}")
	return b.String()
}

// enablePlugins enables federation and shovels on all nodes.
func enablePlugins(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Nodes() {
		_, err := c.Run(t.Context(), node.Container, "rabbitmq-plugins", "enable", "rabbitmq_federation",
			"rabbitmq_shovel")
		require.NoError(t, err)
	}
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "the plugins",
		func(ctx context.Context) error {
			state, err := live.Read(ctx, c)
			if err != nil {
				return err
			}
			if !strings.Contains(strings.Join(state.Plugins, " "), "rabbitmq_shovel") {
				return errors.New("the node's statistics do not list the plugins yet")
			}
			return nil
		}))
}

// readAndParse reads the cluster's state, and parses a definitions file for that cluster.
func readAndParse(t *testing.T, c *cluster.Cluster, file string) (*live.State, *definitions.Application) {
	t.Helper()
	state, err := live.Read(t.Context(), c)
	require.NoError(t, err)
	target, err := state.Target()
	require.NoError(t, err)
	app, err := definitions.Parse(target, definitions.Source{Name: "app.yaml", Text: []byte(file)})
	require.NoError(t, err)
	return state, state.WithDefaultUser(app)
}

// applyFile applies a definitions file to the cluster, and returns the number of definitions with each
// outcome.
func applyFile(
	t *testing.T, c *cluster.Cluster, file string, options live.Options,
) (map[live.Outcome]int, error) {
	t.Helper()
	options.Passwords = passwords
	options.WholeStack = true
	state, app := readAndParse(t, c, file)
	results, err := state.Apply(t.Context(), app, options)
	countByOutcome := map[live.Outcome]int{}
	for _, r := range results {
		countByOutcome[r.Outcome]++
		if r.Outcome != live.Present && r.Outcome != live.Created {
			t.Logf("%s %s %s", r.Outcome, r.ID, r.Reason)
		}
	}
	return countByOutcome, err
}

// planFor returns the changes that are needed to apply a definitions file to the cluster.
func planFor(t *testing.T, c *cluster.Cluster, file string) definitions.Plan {
	t.Helper()
	state, app := readAndParse(t, c, file)
	return definitions.Diff(app, state.Actual, state.Owned, passwords)
}

func callAPI(t *testing.T, c *cluster.Cluster, request func(*rabbithole.Client) (*http.Response, error)) {
	t.Helper()
	require.NoError(t, livetest.CallAPI(t.Context(), c, request))
}

// login connects to a virtual host as the given user.
func login(c *cluster.Cluster, user, password, vhost string) (*amqp.Connection, error) {
	u, err := url.Parse(c.Outputs().AMQPURL)
	if err != nil {
		return nil, err
	}
	u.User = url.UserPassword(user, password)
	u.Path = "/" + vhost
	u.RawPath = "/" + url.PathEscape(vhost)
	return amqp.Dial(u.String())
}

// requireLogin waits until a user can log in. It retries because a new user does not reach all nodes at
// once.
func requireLogin(t *testing.T, c *cluster.Cluster, user, password, vhost string) {
	t.Helper()
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "a login",
		func(context.Context) error {
			connection, err := login(c, user, password, vhost)
			if err != nil {
				return err
			}
			return connection.Close()
		}))
}

// requireLoginRefused waits until a user's login is refused.
func requireLoginRefused(t *testing.T, c *cluster.Cluster, user, password, vhost string) {
	t.Helper()
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "a refusal",
		func(context.Context) error {
			connection, err := login(c, user, password, vhost)
			if err == nil {
				return errors.Join(errors.New("the login succeeded"), connection.Close())
			}
			return nil
		}))
}

// This test has its own stack, because it enables plugins and removes the deployment's definitions.
//
//cluster:long
func TestLargeApplication(t *testing.T) {
	c := livetest.Connect(t, livestack.New(t, map[string]any{"warren:memoryLimit": "1GiB"}).MustUp())
	livetest.WaitHealthy(t, c)
	enablePlugins(t, c)
	pruneAll(t, c) // Remove the definitions that the deployment declared.
	t.Cleanup(func() { deleteTestDefinitions(c) })
	file := largeDefinitions()

	start := time.Now()
	countByOutcome, err := applyFile(t, c, file, live.Options{})
	require.NoError(t, err)
	_, app := readAndParse(t, c, file)
	assert.Equal(t, map[live.Outcome]int{live.Created: len(app.Items)}, countByOutcome)
	t.Logf("%d definitions declared in %.1f s", len(app.Items), time.Since(start).Seconds())
	start = time.Now()
	countByOutcome, err = applyFile(t, c, file, live.Options{})
	require.NoError(t, err)
	assert.Equal(t, map[live.Outcome]int{live.Present: len(app.Items)}, countByOutcome,
		"declaring is idempotent")
	t.Logf("declared a second time in %.1f s", time.Since(start).Seconds())

	requireLogin(t, c, "u3", "pass-3", "v2")
	requireLoginRefused(t, c, "u3", "pass-3", "/") // The user has no permissions in this virtual host.

	t.Run("drift", func(t *testing.T) { testDrift(t, c, file) })
	t.Run("refused", func(t *testing.T) { testRefusedChange(t, c, file) })
	t.Run("pruned", func(t *testing.T) { testPrune(t, c, file) })
	t.Run("exported and restored", func(t *testing.T) { testExportAndRestore(t, c, file) })
}

// testDrift makes manual changes of the kind that an operator might make, and then declares the file again.
// Here and in the other helpers, file is the text of a definitions file, not its path.
func testDrift(t *testing.T, c *cluster.Cluster, file string) {
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) { return api.DeleteQueue("v2", "q002") })
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.PutPolicy("v1", "expire", rabbithole.Policy{Pattern: "^q", ApplyTo: "classic_queues",
			Definition: rabbithole.PolicyDefinition{"message-ttl": 5000000}, Priority: 2})
	})
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.PutUser("u1",
			rabbithole.UserSettings{Password: "by hand", Tags: rabbithole.UserTags{"monitoring"}})
	})
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) { return api.DeleteUser("u2") })
	// Declare a queue that is not in the file. Later subtests check that pruning leaves it alone.
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareQueue("v0", "theirs", rabbithole.QueueSettings{Durable: true})
	})

	verbs := map[string]definitions.Verb{}
	for _, change := range planFor(t, c, file).Changes {
		verbs[change.String()] = change.Verb
	}
	assert.Equal(t, definitions.Create, verbs["queue q002 in vhost v2"])
	assert.Equal(t, definitions.Update, verbs["policy expire in vhost v1"])
	assert.Equal(t, definitions.Restore, verbs["user u1"])
	assert.Equal(t, definitions.Restore, verbs["user u2"])
	assert.NotContains(t, verbs, "queue theirs in vhost v0", "the queue was never in the file")

	countByOutcome, err := applyFile(t, c, file, live.Options{})
	require.NoError(t, err)
	// Six definitions are skipped: the users u1 and u2, and the limits and the three permissions of the
	// deleted user u2.
	assert.Equal(t, 6, countByOutcome[live.Skipped])
	requireLogin(t, c, "u1", "by hand", "v0") // A manually set password is kept.
	requireLoginRefused(t, c, "u2", "pass-2", "v0")

	_, err = applyFile(t, c, file, live.Options{RestoreUsers: true})
	require.NoError(t, err)
	requireLogin(t, c, "u1", "pass-1", "v0")
	requireLogin(t, c, "u2", "pass-2", "v0")
	assert.Empty(t, planFor(t, c, file).Changes)

	// When the stack's password for a user changes, only that user is updated.
	passwords["u1"] = "rotated"
	countByOutcome, err = applyFile(t, c, file, live.Options{})
	require.NoError(t, err)
	assert.Equal(t, 1, countByOutcome[live.Updated])
	requireLogin(t, c, "u1", "rotated", "v0")
	requireLoginRefused(t, c, "u1", "pass-1", "v0")
}

// testRefusedChange applies a file that changes the type of a queue, which is impossible, and a virtual
// host limit, which is possible. Neither change may be applied.
func testRefusedChange(t *testing.T, c *cluster.Cluster, file string) {
	changedFile := strings.Replace(file, "name: q005, vhost: v2, arguments: {x-queue-type: classic",
		"name: q005, vhost: v2, arguments: {x-queue-type: quorum", 1)
	changedFile = strings.Replace(changedFile, "max-queues: 1002", "max-queues: 2002", 1)
	_, err := applyFile(t, c, changedFile, live.Options{})
	var unchangeable *live.UnchangeableError
	require.ErrorAs(t, err, &unchangeable)
	require.ErrorContains(t, err, "nothing was changed")
	require.ErrorContains(t, err, `x-queue-type is "classic", but the file specifies "quorum"`)
	assert.Empty(t, planFor(t, c, file).Changes, "the valid changes must not be applied either")
}

// testPrune removes three queues and a topic permission from the file. The queue q003 contains a message
// and q010 has a consumer, so pruning must be refused until both are unused. The queue q016 is unused from
// the start.
func testPrune(t *testing.T, c *cluster.Cluster, file string) {
	var kept []string
	for line := range strings.Lines(file) {
		removed := false
		for _, name := range []string{"q003", "q010", "q016"} {
			removed = removed || strings.Contains(line, name)
		}
		if !removed && !strings.Contains(line, "user: u0, vhost: v0, exchange: amq.topic") {
			kept = append(kept, line)
		}
	}
	prunedFile := strings.Join(kept, "")

	ctx := t.Context()
	v0Connection, err := login(c, c.Outputs().Username, c.Outputs().Password, "v0")
	require.NoError(t, err)
	defer v0Connection.Close()
	channel, err := v0Connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	confirmation, err := channel.PublishWithDeferredConfirmWithContext(ctx, "", "q003", false, false,
		amqp.Publishing{Body: []byte("kept")})
	require.NoError(t, err)
	require.True(t, confirmation.Wait())
	v1Connection, err := login(c, c.Outputs().Username, c.Outputs().Password, "v1")
	require.NoError(t, err)
	defer v1Connection.Close()
	consumerChannel, err := v1Connection.Channel()
	require.NoError(t, err)
	_, err = consumerChannel.Consume("q010", "", false, false, false, false, nil)
	require.NoError(t, err)

	countByOutcome, err := applyFile(t, c, prunedFile, live.Options{})
	require.NoError(t, err)
	assert.Equal(t, 7, countByOutcome[live.Skipped],
		"without --prune, three queues, their bindings and a topic permission must be skipped")

	_, err = applyFile(t, c, prunedFile, live.Options{Prune: true})
	require.ErrorContains(t, err, "1 queue cannot be removed: that would discard 1 message of")
	require.ErrorContains(t, err, "queue q010 in vhost v1 cannot be removed: it has 1 consumer")
	assert.NotContains(t, err.Error(), "q016")
	assert.Len(t, planFor(t, c, prunedFile).WithVerb(definitions.Remove), 7, "nothing was removed")

	// Empty q003 and disconnect the consumer of q010. Pruning succeeds once the queue has noticed that.
	_, err = channel.QueuePurge("q003", false)
	require.NoError(t, err)
	require.NoError(t, v1Connection.Close())
	require.NoError(t, wait.Within(ctx, time.Minute, time.Second, "the consumer to go",
		func(ctx context.Context) error {
			countByOutcome, err = applyFile(t, c, prunedFile, live.Options{Prune: true})
			return err
		}))
	assert.Equal(t, 7, countByOutcome[live.Removed])
	state, _ := readAndParse(t, c, "queues: []")
	_, exists := state.Actual.Find(definitions.ID{Kind: definitions.Queue, VHost: "v0", Name: "theirs"})
	assert.True(t, exists, "a queue that was never in the file must be kept")
	_, exists = state.Actual.Find(
		definitions.ID{Kind: definitions.TopicPermission, VHost: "v0", Name: "u0 on e0"})
	assert.True(t, exists, "the user's other topic permission must be kept")

	// A virtual host is not removed while it contains a queue that was never in the file.
	_, err = applyFile(t, c, "users: []", live.Options{Prune: true})
	require.ErrorContains(t, err,
		"vhost v0 cannot be removed: it has 1 queue not declared by the definitions files")
	_, err = applyFile(t, c, file, live.Options{})
	require.NoError(t, err)
}

// testExportAndRestore exports the definitions, removes them all, and declares the export.
func testExportAndRestore(t *testing.T, c *cluster.Cluster, file string) {
	// First delete the queue that testDrift declared manually, because it would prevent pruning its virtual
	// host.
	callAPI(t, c,
		func(api *rabbithole.Client) (*http.Response, error) { return api.DeleteQueue("v0", "theirs") })
	state, _ := readAndParse(t, c, "queues: []")
	exported, err := state.Export()
	require.NoError(t, err)
	// The export must contain no passwords, no hashes and not the administrator.
	for _, secret := range append([]string{"password", "hash", c.Outputs().Username}, "pass-3") {
		assert.NotContains(t, string(exported), secret)
	}
	pruneAll(t, c)

	_, err = applyFile(t, c, string(exported), live.Options{})
	require.ErrorContains(t, err, "user u3 would get a password back")
	for user := range passwords {
		passwords[user] += "-second"
	}
	_, err = applyFile(t, c, string(exported), live.Options{})
	require.NoError(t, err)
	restoredState, restored := readAndParse(t, c, string(exported))
	assert.Empty(t, restoredState.ForeignDefinitions(restored), "it must be possible to repeat a restore")
	text, err := restoredState.Export()
	require.NoError(t, err)
	assert.Equal(t, string(exported), string(text))
	assert.Len(t, planFor(t, c, file).Changes, 0)
}

// pruneAll removes every definition that was declared from a file, and checks that the cluster is then
// empty.
func pruneAll(t *testing.T, c *cluster.Cluster) {
	require.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "an empty cluster",
		func(context.Context) error {
			// "users: []" is a valid file that declares nothing.
			_, err := applyFile(t, c, "users: []", live.Options{Prune: true})
			return err
		}))
	empty, _ := readAndParse(t, c, "queues: []")
	require.Empty(t, empty.ForeignDefinitions(&definitions.Application{}))
	assert.Empty(t, empty.Owned)
}

// deleteTestDefinitions deletes everything that the test declared, without any safety checks.
func deleteTestDefinitions(c *cluster.Cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for v := range vhostCount {
		_ = livetest.CallAPI(ctx, c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeleteVhost(fmt.Sprintf("v%d", v))
		})
	}
	for user := range passwords {
		_ = livetest.CallAPI(ctx, c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeleteUser(user)
		})
	}
	for _, name := range []string{"region", definitions.OwnersParameter} {
		_ = livetest.CallAPI(ctx, c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeleteGlobalParameter(name)
		})
	}
}

// RabbitMQ's well-known default user must not exist.
//
//cluster:long
//cluster:shared
func TestGuestUserDoesNotExist(t *testing.T) {
	state, _ := readAndParse(t, livetest.Open(t), "queues: []")
	for _, user := range state.Actual.OfKind(definitions.User) {
		assert.NotEqual(t, "guest", user.Name)
	}
}
