package daytwo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// maxRestartGap is the longest acceptable time without a confirm during a rolling restart, on an otherwise
// idle machine. A confirm on any path (a way to connect, such as through the load balancer or to one node)
// ends the gap. The tests add checker.Slack to allow for a busy machine.
const maxRestartGap = time.Second

// violations describes each violation in the checker's result, and any gap in confirms that is longer than
// maxGap.
func violations(result checker.Result, maxGap time.Duration) []string {
	var problems []string
	for _, violation := range result.Violations {
		problems = append(problems, fmt.Sprintf("%s: %s %v", violation.Kind, violation.Text,
			violation.Messages.IDs))
	}
	if gap := result.Overall.Confirms.Longest; gap.Length() > maxGap {
		problems = append(problems, fmt.Sprintf("nothing was confirmed on any path for %v, from %v on",
			gap.Length(), gap.From))
	}
	return problems
}

// fewestServing probes all nodes concurrently at each interval until ctx is done. It returns the lowest
// number of nodes that accepted clients in any round.
func fewestServing(
	ctx context.Context, nodes []topology.NodeOutput, serves func(context.Context, topology.NodeOutput) bool,
	interval time.Duration,
) int {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	fewest := len(nodes)
	for {
		var up atomic.Int64
		var probes sync.WaitGroup
		for _, node := range nodes {
			probes.Go(func() {
				if serves(ctx, node) {
					up.Add(1)
				}
			})
		}
		probes.Wait()
		// Ignore a round that was interrupted, because its probes may have failed only due to the cancellation.
		if ctx.Err() == nil {
			fewest = min(fewest, int(up.Load()))
		}
		select {
		case <-ctx.Done():
			return fewest
		case <-tick.C:
		}
	}
}

// stopEvent records that a deployment sent SIGTERM to a node.
type stopEvent struct {
	node string
	time time.Time
}

// detectionTime is how long a deployment may take to detect that a node is down.
const detectionTime = 10 * time.Second

// unsafeStops describes the stops that happened while a fault had kept another node down for longer than
// detectionTime.
func unsafeStops(stops []stopEvent, h history.History) []string {
	var problems []string
	for _, s := range stops {
		offset := s.time.Sub(h.Started)
		for _, f := range h.Faults {
			kind, node, _ := strings.Cut(f.Fault, " ")
			down := slices.Contains([]string{"node-killed", "node-paused", "node-partitioned"}, kind) && f.Injected > 0
			if down && node != s.node && offset > f.Injected+detectionTime && offset < f.Healing {
				problems = append(problems, fmt.Sprintf("%s was stopped during %s", s.node, f.Fault))
			}
		}
	}
	return problems
}

// leftovers returns the names that mention one of the removed nodes, each prefixed with its kind. names is
// keyed by kind, such as "volume".
func leftovers(removedNodes []string, names map[string][]string) []string {
	var matches []string
	for _, kind := range slices.Sorted(maps.Keys(names)) {
		for _, name := range names[kind] {
			if slices.ContainsFunc(removedNodes, func(host string) bool { return strings.Contains(name, host) }) {
				matches = append(matches, kind+" "+name)
			}
		}
	}
	return matches
}

// Two nodes that are down at the same time must be detected, even if one of them comes back quickly.
func TestTwoNodesDownAreDetected(t *testing.T) {
	nodes := []topology.NodeOutput{{Name: "rabbit1"}, {Name: "rabbit2"}, {Name: "rabbit3"}}
	for _, test := range []struct {
		// down has one entry for each round of probes, with the names of the nodes that are down, separated by
		// spaces.
		down   []string
		fewest int
	}{
		{[]string{"", "rabbit1", "", "rabbit2", ""}, 2},
		{[]string{"", "rabbit1", "rabbit1 rabbit2", "rabbit2", ""}, 1},
	} {
		ctx, stop := context.WithCancel(t.Context())
		var probes atomic.Int64
		serves := func(_ context.Context, node topology.NodeOutput) bool {
			round := int(probes.Add(1)-1) / len(nodes)
			// End the test case after the last round. The condition is >=, because the ticker may start another
			// round after ctx is canceled.
			if round >= len(test.down) {
				stop()
				return false
			}
			return !strings.Contains(test.down[round], node.Name)
		}
		assert.Equal(t, test.fewest, fewestServing(ctx, nodes, serves, time.Millisecond))
	}
}

// Stopping a second node is unsafe, unless the first node went down too recently for the deployment to
// detect it.
func TestUnsafeStopsAreDetected(t *testing.T) {
	began := time.Now()
	h := history.History{Started: began, Faults: []history.FaultWindow{
		{Fault: "node-killed rabbit2", Injected: 20 * time.Second, Healing: 40 * time.Second},
		{Fault: "node-cpu-throttled rabbit3", Injected: time.Second, Healing: time.Minute},
	}}
	// The keys are the times of the stops, in seconds. rabbit2 is down from 20 s to 40 s, and the deployment
	// has until 30 s to detect that. The fault of rabbit3 does not count, because a starved node is not down.
	for second, want := range map[int][]string{
		19: nil, 25: nil, 35: {"rabbit1 was stopped during node-killed rabbit2"}, 41: nil,
	} {
		stopTime := began.Add(time.Duration(second) * time.Second)
		assert.Equal(t, want, unsafeStops([]stopEvent{{"rabbit1", stopTime}, {"rabbit2", stopTime}}, h),
			"after %d s", second)
	}
}

func TestLeftoversOfRemovedNodesAreDetected(t *testing.T) {
	names := map[string][]string{
		"member": {"rabbit@rabbit1"}, "HAProxy's server": {"rabbit1", "rabbit4-minority"},
		"volume": {"warren-test-rabbit4-data"},
	}
	assert.Equal(t, []string{"HAProxy's server rabbit4-minority", "volume warren-test-rabbit4-data"},
		leftovers([]string{"rabbit4", "rabbit5"}, names))
	assert.Empty(t, leftovers([]string{"rabbit5"}, names))
}

// A gap in confirms that is longer than the limit counts as a violation, even if no message is lost.
func TestGapIsAViolation(t *testing.T) {
	confirmedAt := func(times ...time.Duration) history.History {
		h := history.History{Paths: []string{history.AnyNode}, Drained: true,
			Traffic: history.Span{To: times[len(times)-1]}}
		for _, at := range times {
			id := at.String()
			h.Publishes = append(h.Publishes,
				history.Publish{ID: id, Path: history.AnyNode, At: at, Done: at, Outcome: history.Confirmed})
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: id, Path: history.AnyNode, At: at})
		}
		return h
	}
	assert.Empty(t, violations(checker.Check(confirmedAt(0, time.Second, 2*time.Second), nil), maxRestartGap))
	assert.Len(t, violations(checker.Check(confirmedAt(0, time.Second, 3*time.Second), nil), maxRestartGap), 1)
}
