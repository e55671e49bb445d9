package migrate

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/definitions/live"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// fakeAPI is the management API of a cluster that has no definitions. It accepts every change.
type fakeAPI struct {
	// responses contains the response bodies for GET requests, by path. Other paths return 404.
	responses map[string]string

	mutex sync.Mutex // guards changes
	// changes records the requests other than GET as a method and a path, such as "PUT queues/%2F/q".
	changes []string
}

// startFakeAPI starts a fakeAPI with additional responses, and returns a State that sends its requests there.
func startFakeAPI(t *testing.T, responses map[string]string) (*fakeAPI, *live.State) {
	t.Helper()
	api := &fakeAPI{responses: map[string]string{
		"whoami": `{"tags": ["administrator"]}`, "definitions": `{}`, "vhosts": `[]`, "exchanges": `[]`,
		"shovels": `[]`,
	}}
	maps.Copy(api.responses, responses)
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	address, err := url.Parse(server.URL)
	require.NoError(t, err)
	remote := live.Remote{URLs: []*url.URL{address}, Username: "admin", Password: "secret"}
	state, err := remote.Read(t.Context())
	require.NoError(t, err)
	return api, state
}

func (a *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.EscapedPath(), "/api/")
	if r.Method != http.MethodGet {
		a.mutex.Lock()
		defer a.mutex.Unlock()
		a.changes = append(a.changes, r.Method+" "+path)
		return
	}
	response, exists := a.responses[path]
	if !exists {
		w.WriteHeader(http.StatusNotFound)
	}
	_, _ = io.WriteString(w, response)
}

func (a *fakeAPI) recordedChanges() []string {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return a.changes
}

func TestTheCatchAllQueueIsBoundBeforeALinkExchangeIsDeclared(t *testing.T) {
	api, state := startFakeAPI(t, nil)
	stack := testSnapshot(t, 0, 0).stack
	require.NoError(t, declareRoutes(t.Context(), state, routes(stack, forwardPrefix, stack.sortedQueues())))
	changes := api.recordedChanges()
	require.Len(t, changes, 5)
	assert.Equal(t, []string{
		"POST bindings/%2F/e/warren-migration-unrouted/q/warren-migration-unrouted",
		"PUT exchanges/%2F/warren-migration%20q",
		"POST bindings/%2F/e/warren-migration%20q/q/q",
	}, changes[2:])
}

func TestAnEndedMigrationIsNotRevived(t *testing.T) {
	api, state := startFakeAPI(t, nil)
	m := &Migration{New: state}
	require.ErrorIs(t, m.updateRecord(t.Context(), func(r *record) { r.Aborting = true }), errEnded)
	assert.Empty(t, api.recordedChanges())

	require.NoError(t, m.updateRecord(t.Context(), func(r *record) { r.exists = true }))
	assert.Equal(t, []string{"PUT " + recordPath}, api.recordedChanges())
}

func TestAbortRecountsBothQueuesBeforeItLinksThem(t *testing.T) {
	// In the snapshot, each queue contains one message, which is well below the limit.
	snap := testSnapshot(t, 1, 1)
	snap.old.addQueue("q", func(q *queue) { q.Policy["max-length"] = 10.0 })
	for _, test := range []struct {
		oldMessages, stackMessages int
		allowed                    bool
	}{{5, 5, true}, {10, 1, false}, {1, 10, false}} {
		_, old := startFakeAPI(t, map[string]string{
			"queues/%2F/q": fmt.Sprintf(`{"messages": %d}`, test.oldMessages),
		})
		_, stack := startFakeAPI(t, map[string]string{
			"queues/%2F/q": fmt.Sprintf(`{"messages": %d}`, test.stackMessages),
			recordPath:     `{"value": {"aborting": true}}`,
		})
		// With AcceptChanges, the messages are not examined, so no broker is needed.
		m := &Migration{Old: old, New: stack, Options: Options{AcceptChanges: true}}
		allowed, err := m.checkLinkBack(t.Context(), nil, snap, testQueueID)
		require.NoError(t, err)
		assert.Equal(t, test.allowed, allowed, "%+v", test)
	}
}

func TestAbortExaminesAQueueAgainIfItMayHaveChanged(t *testing.T) {
	unchanged := messages.Queue{Ready: 2, Bytes: 200}
	assert.True(t, hasSameMessages(unchanged, unchanged))
	assert.False(t, hasSameMessages(unchanged, messages.Queue{Ready: 3, Bytes: 200}))
	assert.False(t, hasSameMessages(unchanged, messages.Queue{Ready: 2, Bytes: 201}))

	// In each of these queues, a message can be replaced without any change in the counts.
	for name, q := range map[string]messages.Queue{
		"consumer":         {Consumers: 1},
		"unacknowledged":   {Unacknowledged: 1},
		"TTL":              {MessageTTL: new(time.Minute)},
		"max-length":       {MaxLength: new(int64(2))},
		"max-length-bytes": {MaxBytes: new(int64(200))},
	} {
		assert.False(t, hasSameMessages(q, q), name)
	}
}

func TestAbortLeavesLateMessagesBehindOnlyWithConsent(t *testing.T) {
	strict := &Migration{}
	accepting := &Migration{Options: Options{AcceptChanges: true}}
	snap := testSnapshot(t, 0, 0)
	assert.Empty(t, strict.describeLateMessages(snap, planAbort(snap, nil)))

	// The old cluster has no queue of this name.
	snap.stack.addQueue("late", func(*queue) {})
	assert.Regexp(t, "queue late .* would stay in the stack.*--accept-changes",
		fmt.Sprint(strict.describeLateMessages(snap, planAbort(snap, nil))))
	assert.Empty(t, accepting.describeLateMessages(snap, planAbort(snap, nil)))

	// A message that can be moved back is never left behind.
	snap.stack.addQueue("q", func(*queue) {})
	assert.Regexp(t, "queue q .* again", fmt.Sprint(accepting.describeLateMessages(snap, planAbort(snap, nil))))
}

func TestRemovingLinksDoesNotWaitForAMissingOldCluster(t *testing.T) {
	_, state := startFakeAPI(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), statisticsDelay-time.Second)
	defer cancel()
	_, err := (&Migration{New: state}).removeLinks(ctx)
	assert.NoError(t, err)
}

// A command needs the stack's organization, but the name of the stack's file does not contain it.
func TestMissingPluginsInAnOrganizationsStack(t *testing.T) {
	stack, err := cluster.Open(topology.Outputs{
		Stack: "prod", Organization: "acme", ManagementURL: "http://127.0.0.1:15671",
		Nodes: []topology.NodeOutput{{Name: "rabbit1", Container: "warren-prod-rabbit1"}},
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, stack.Close()) })

	err = (&Migration{Stack: stack}).checkPlugins(definitions.Target{}, nil)
	assert.ErrorContains(t, err, "Add them in Pulumi.prod.yaml, and run `warren up --stack acme/prod`")
}
