package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/progress"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/history"
)

// openFakeCluster opens a single-node cluster whose Docker engine is simulated by handler.
func openFakeCluster(t *testing.T, handler http.HandlerFunc) *cluster.Cluster {
	t.Helper()
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("API-Version", "1.47")
		if path.Base(r.URL.Path) != "_ping" {
			handler(w, r)
		}
	}))
	t.Cleanup(engine.Close)
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: engine.URL,
		Hosts:         []topology.Host{{Name: "h1", Engine: "tcp://" + engine.Listener.Addr().String()}},
		Nodes:         []topology.NodeOutput{{Name: "rabbit1", Container: "warren-rabbit1", Host: "h1"}},
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// The container that keeps the CPUs busy must exit and be removed on its own, because a benchmark run that
// is killed cannot stop it.
func TestCPUBurnerStopsOnItsOwn(t *testing.T) {
	var created struct {
		Cmd        []string
		HostConfig container.HostConfig
	}
	c := openFakeCluster(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case path.Base(r.URL.Path) == "create":
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&created))
			w.WriteHeader(http.StatusCreated)
			fmt.Fprint(w, `{"Id":"burn"}`)
		case r.Method == http.MethodDelete: // The container has already exited.
			w.WriteHeader(http.StatusNotFound)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	})
	var log strings.Builder
	b := &Bench{
		Options: Options{StressDuration: 10 * time.Minute}, Progress: progress.To(&log), testedCluster: c,
	}
	stop, err := burnCPU(t.Context(), b)
	require.NoError(t, err)
	stop()
	assert.Empty(t, log.String())
	// The container exits after StressDuration plus one minute, which is 660 seconds.
	assert.Equal(t, []string{"timeout", "660"}, created.Cmd[:2])
	assert.True(t, created.HostConfig.AutoRemove)
}

// Docker pauses a container even if the request to pause it is cancelled midway. freeze must therefore
// unpause the node even if it is interrupted during that request.
func TestInterruptedFreezeLeavesNoNodeFrozen(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var frozen atomic.Bool
	c := openFakeCluster(t, func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "pause":
			frozen.Store(true)
			interrupt()
			<-r.Context().Done()
		case "unpause":
			frozen.Store(false)
			w.WriteHeader(http.StatusNoContent)
		case "json":
			state := "running"
			if frozen.Load() {
				state = "paused"
			}
			fmt.Fprintf(w, `{"State":{"Status":%q}}`, state)
		}
	})
	require.NoError(t, freeze(ctx, nil, []*alarmCounter{{cluster: c}}))
	assert.False(t, frozen.Load())
}

// The benchmark counts false alarms by searching logs. A log can contain several lines about the same
// event, and the patterns linkLostPattern and serverDownPattern must each match only one of those lines.
func TestAlarmsInLogs(t *testing.T) {
	//nolint:lll // test data
	nodeLog := `2026-11-23T03:04:40Z 2026-11-23 03:04:40.630761+00:00 [info] <0.886.0> rabbit on node rabbit@rabbit2 down
2026-11-23T03:04:40Z 2026-11-23 03:04:40.796795+00:00 [info] <0.886.0> node rabbit@rabbit2 down: connection_closed
`
	assert.Len(t, linkLostPattern.FindAllString(nodeLog, -1), 1)
	balancerLog := `2026-11-23T03:04:40Z [WARNING]  (9) : Server amqp/rabbit2 is DOWN, reason: Layer4 timeout, check duration: 501ms.
2026-11-23T03:04:40Z Server amqp/rabbit2 is DOWN, reason: Layer4 timeout, check duration: 501ms.
2026-11-23T03:04:40Z Server accepting/rabbit2 is DOWN, reason: Layer4 timeout, check duration: 501ms.
2026-11-23T03:04:50Z Server amqp/rabbit2 is UP, reason: Layer4 check passed.
`
	assert.Len(t, serverDownPattern.FindAllString(balancerLog, -1), 1)
}

func TestTermsInMetrics(t *testing.T) {
	metrics := `# TYPE rabbitmq_raft_term gauge
rabbitmq_raft_term{module="rabbit_khepri",ra_system="coordination"} 2.0
rabbitmq_raft_term{queue="a",vhost="/"} 3.0
rabbitmq_raft_term_and_voted_for_updates{module="rabbit_khepri",ra_system="coordination"} 9.0
`
	matches := raftTermPattern.FindAllStringSubmatch(metrics, -1)
	assert.Len(t, matches, 2)
	// The second submatch of raftTermPattern is the value of the metric.
	assert.Equal(t, "3.0", matches[1][2])
}

func TestDisconnectionsAreCounted(t *testing.T) {
	h := history.History{Events: []history.Event{
		{Kind: history.Client, Text: "connecting"}, {Kind: history.Client, Text: "connected"},
		{Kind: history.Client, Text: "disconnected: connection lost: EOF"},
		{Kind: history.Note, Text: "disconnected"}}}
	assert.Equal(t, 1, countDisconnected(h))
}

// Each stressor lasts 10 s. One of two paths pauses for 3 s under the second, and for 2 s under the last.
func TestPausesAreAttributedToTheirStressors(t *testing.T) {
	const s = time.Second
	h := history.History{Paths: []string{"steady", "pausing"}, Traffic: history.Span{To: 40 * s}}
	for i, stressor := range stressors {
		h.Faults = append(h.Faults, history.FaultWindow{Fault: stressor.name, Started: time.Duration(i) * 10 * s})
	}
	for at := s; at < 40*s; at += s {
		h.Publishes = append(h.Publishes, history.Publish{Path: "steady", Done: at, Outcome: history.Confirmed})
		if at != 13*s && at != 14*s && at != 35*s {
			h.Publishes = append(h.Publishes, history.Publish{Path: "pausing", Done: at, Outcome: history.Confirmed})
		}
	}
	assert.Equal(t, map[string]float64{pauseOverloaded.Name: 3, pauseShortFreezes.Name: 2}, longestPauses(h))
}

func TestFalseAlarmsCountHarmButNotElections(t *testing.T) {
	for _, c := range []struct {
		metric        string
		warren, stock []float64
		missed        int
	}{
		{elections.Name, []float64{9}, []float64{0}, 0},
		{alarmQueuesDeleted, []float64{1}, []float64{0}, 1},
		{pauseShortFreezes.Name, []float64{2.1, 2.3, 2.4}, []float64{2, 2, 2.2}, 0},
		{pauseShortFreezes.Name, []float64{2.3, 2.3, 2.4}, []float64{2, 2, 2.2}, 1},
	} {
		r := Result{targets: falseAlarms().Targets}
		for i := range c.warren {
			r.add(Sample{Row: rowWarren, Values: map[string]float64{c.metric: c.warren[i]}})
			r.add(Sample{Row: rowStock, Values: map[string]float64{c.metric: c.stock[i]}})
		}
		r.checkTargets()
		assert.Len(t, missedTargets(r), c.missed, "%+v", c)
	}
}
