//go:build cluster

package users

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optpreview"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/definitions/live"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// manyRoutes returns the sections of a definitions file with 2,000 exchanges and 3,000 bindings.
func manyRoutes() string {
	const exchanges, bindings = 2000, 3000
	var file strings.Builder
	file.WriteString("exchanges:\n")
	for i := range exchanges {
		fmt.Fprintf(&file, "  - {name: events.%d, type: direct}\n", i)
	}
	file.WriteString("bindings:\n")
	for i := range bindings {
		fmt.Fprintf(&file, "  - {source: events.%d, destination: orders, routing_key: key.%d}\n", i%exchanges, i)
	}
	return file.String()
}

// The record of these definitions is several times as large as RabbitMQ's default limit.
//
//cluster:long
func TestThousandsOfDefinitionsAreDeployedRevokedAndPruned(t *testing.T) {
	const (
		rest = "queues: [{name: orders, type: quorum}]\n"
		all  = "configure: .*, write: .*, read: .*"
		one  = "users: [{name: app}]\npermissions: [{user: app, " + all + "}]\n"
		both = "users: [{name: app}, {name: leaver}]\n" +
			"permissions: [{user: app, " + all + "}, {user: leaver, " + all + "}]\n"
	)
	s := livestack.New(t, map[string]any{"warren:application": "many.yaml"})
	s.WriteFile("many.yaml", []byte(both+rest+manyRoutes()))
	out := s.MustUp()
	c := livetest.Connect(t, out)
	requireEntries := func(exchanges, bindings, others int) {
		t.Helper()
		state, err := live.Read(t.Context(), c)
		require.NoError(t, err)
		require.Len(t, state.Actual.OfKind(definitions.Exchange), exchanges)
		require.Len(t, state.Actual.OfKind(definitions.Binding), bindings)
		require.Len(t, state.Owned, exchanges+bindings+others)
	}
	requireEntries(2000, 3000, 5)
	s.UpExpectingNoChanges()

	leaver := connect(t, out, out.Users["leaver"].AMQPURL)
	s.WriteFile("many.yaml", []byte(one+rest+manyRoutes()))
	s.MustUp()
	requireClosed(t, leaver)
	assert.ErrorIs(t, logIn(t, out.Users["leaver"].AMQPURL, out), amqp.ErrCredentials)
	requireEntries(2000, 3000, 3)

	s.WriteFile("many.yaml", []byte(one+rest))
	run(t, s, "warren up --prune --stack prod")
	requireEntries(0, 0, 3)
}

// permissionChanges contains what each user has in the virtual host / before and after a deployment. The
// topic permissions are for the exchange amq.topic, and "" means that there is no entry.
var permissionChanges = []struct {
	user        string
	read, topic [2]string
}{
	{user: "unchanged", read: [2]string{"^a", "^a"}, topic: [2]string{"^a", "^a"}},
	{user: "narrowed", read: [2]string{".*", "^a"}},
	{user: "widened", read: [2]string{"^a", ".*"}},
	{user: "revoked", read: [2]string{"^a", ""}},
	{user: "granted", read: [2]string{"", "^a"}},
	{user: "topic-restricted", read: [2]string{".*", ".*"}, topic: [2]string{"", "^a"}},
	{user: "topic-for-all", read: [2]string{".*", ".*"}, topic: [2]string{"", ".*"}},
	{user: "topic-widened", read: [2]string{".*", ".*"}, topic: [2]string{"^a", ".*"}},
	{user: "topic-removed", read: [2]string{".*", ".*"}, topic: [2]string{"^a", ""}},
}

// permissionsFile returns the file before (0) or after (1) permissionChanges. Every user also has a
// permission in the virtual host other, which never changes.
func permissionsFile(version int) []byte {
	var users, permissions, topics []string
	for _, c := range permissionChanges {
		users = append(users, "{name: "+c.user+"}")
		permissions = append(permissions, "{user: "+c.user+", vhost: other, configure: a, write: a, read: a}")
		if read := c.read[version]; read != "" {
			permissions = append(permissions, "{user: "+c.user+", configure: a, write: a, read: "+read+"}")
		}
		if read := c.topic[version]; read != "" {
			topics = append(topics, "{user: "+c.user+", exchange: amq.topic, write: .*, read: "+read+"}")
		}
	}
	return fmt.Appendf(nil, "vhosts: [{name: other}]\nusers: [%s]\npermissions: [%s]\ntopic_permissions: [%s]\n",
		strings.Join(users, ", "), strings.Join(permissions, ", "), strings.Join(topics, ", "))
}

// listedConnections matches a line of a preview, and the remark that only newer releases close these.
var listedConnections = regexp.MustCompile(`- the connections of user (\S+ in vhost \S+)(\s+since 4\.3\.9)?`)

//cluster:long
func TestThePreviewListsExactlyTheConnectionsThatAreClosed(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:application": "staff.yaml"})
	s.WriteFile("staff.yaml", permissionsFile(0))
	out := s.MustUp()
	connections := map[string]*amqp.Connection{
		out.Username + " in vhost /": connect(t, out, out.AsAdministrator().AMQPURL),
	}
	for i, c := range permissionChanges {
		uri, err := amqp.ParseURI(out.Users[c.user].AMQPURLs[i%len(out.Nodes)])
		require.NoError(t, err)
		for _, uri.Vhost = range []string{"/", "other"} {
			if uri.Vhost == "other" || c.read[0] != "" {
				connections[c.user+" in vhost "+uri.Vhost] = connect(t, out, uri.String())
			}
		}
	}

	s.WriteFile("staff.yaml", permissionsFile(1))
	t.Setenv(topology.PruneVariable, "1") // Only pruning removes a topic permission.
	preview, err := s.Pulumi.Preview(t.Context(), optpreview.SuppressProgress())
	require.NoError(t, err)
	isNewer := closesAtAnyChange(t, out)
	listed := map[string]bool{}
	for _, match := range listedConnections.FindAllStringSubmatch(preview.StdOut, -1) {
		listed[match[1]] = isNewer || match[2] == ""
	}
	require.Len(t, listed, 6, preview.StdOut)
	require.Contains(t, preview.StdOut, "- topic permission topic-removed on amq.topic")
	require.NotContains(t, preview.StdOut, "remain in the cluster")

	s.MustUp()
	time.Sleep(closeTimeout) // A connection that is wrongly closed needs this time too.
	for name, connection := range connections {
		assert.Equal(t, listed[name], connection.IsClosed(), name)
	}
}

// closesAtAnyChange reports whether the stack's release closes connections when a permission is widened.
func closesAtAnyChange(t *testing.T, out topology.Outputs) bool {
	t.Helper()
	var overview struct {
		Version string `json:"rabbitmq_version"`
	}
	require.NoError(t, livetest.Connect(t, out).RabbitMQ().Do(t.Context(), out.Nodes[0].NodeName, time.Minute,
		http.MethodGet, "overview", nil, &overview))
	v := make([]int, 3)
	_, err := fmt.Sscanf(overview.Version, "%d.%d.%d", &v[0], &v[1], &v[2])
	require.NoError(t, err)
	t.Log("RabbitMQ", overview.Version)
	return slices.Compare(v, []int{4, 4, 2}) >= 0 || v[0] == 4 && v[1] == 3 && v[2] >= 9
}
