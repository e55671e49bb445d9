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

// rollGap is the longest time in which nothing may be confirmed on any path while `pulumi up` is at work, on
// a machine that does nothing else; see checker.Slack.
const rollGap = time.Second

// violations are what a deployment may not do to messages.
func violations(v checker.Result, maxGap time.Duration) []string {
	var problems []string
	for _, violation := range v.Violations {
		problems = append(problems, fmt.Sprintf("%s: %s %v", violation.Kind, violation.Text,
			violation.Messages.IDs))
	}
	if gap := v.Overall.Confirms.Longest; gap.Length() > maxGap {
		problems = append(problems, fmt.Sprintf("nothing was confirmed on any path for %v, from %v on",
			gap.Length(), gap.From))
	}
	return problems
}

// fewestServing asks, until ctx ends, whether nodes take clients, all at the same time, and returns the
// fewest that did at any one time.
func fewestServing(
	ctx context.Context, nodes []topology.NodeOutput, serves func(context.Context, topology.NodeOutput) bool,
	interval time.Duration,
) int {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	fewest := len(nodes)
	for {
		var up atomic.Int64
		var asking sync.WaitGroup
		for _, node := range nodes {
			asking.Go(func() {
				if serves(ctx, node) {
					up.Add(1)
				}
			})
		}
		asking.Wait()
		if ctx.Err() == nil { // otherwise they were not really asked
			fewest = min(fewest, int(up.Load()))
		}
		select {
		case <-ctx.Done():
			return fewest
		case <-tick.C:
		}
	}
}

// stopped is a node that a deployment has told to stop.
type stopped struct {
	node string
	at   time.Time
}

// noticed is how long a node may be down until a deployment must know.
const noticed = 10 * time.Second

// rash are the nodes that were told to stop while a fault kept another one down, and had for long enough to
// be noticed.
func rash(stops []stopped, h history.History) []string {
	var found []string
	for _, s := range stops {
		at := s.at.Sub(h.Started)
		for _, f := range h.Faults {
			kind, node, _ := strings.Cut(f.Fault, " ")
			down := slices.Contains([]string{"node-killed", "node-paused", "node-isolated"}, kind) && f.Injected > 0
			if down && node != s.node && at > f.Injected+noticed && at < f.Healing {
				found = append(found, fmt.Sprintf("%s was told to stop under %s", s.node, f.Fault))
			}
		}
	}
	return found
}

// traces are the names, by what they are names of, in which hosts are mentioned that left.
func traces(hosts []string, names map[string][]string) []string {
	var found []string
	for _, what := range slices.Sorted(maps.Keys(names)) {
		for _, name := range names[what] {
			if slices.ContainsFunc(hosts, func(host string) bool { return strings.Contains(name, host) }) {
				found = append(found, what+" "+name)
			}
		}
	}
	return found
}

// Two nodes that are down at once are seen, however soon one of them is back.
func TestTwoNodesDownAreSeen(t *testing.T) {
	nodes := []topology.NodeOutput{{Name: "rabbit1"}, {Name: "rabbit2"}, {Name: "rabbit3"}}
	for _, test := range []struct {
		down   []string // in each round
		fewest int
	}{
		{[]string{"", "rabbit1", "", "rabbit2", ""}, 2},
		{[]string{"", "rabbit1", "rabbit1 rabbit2", "rabbit2", ""}, 1},
	} {
		ctx, stop := context.WithCancel(t.Context())
		var asked atomic.Int64
		serves := func(_ context.Context, node topology.NodeOutput) bool {
			round := int(asked.Add(1)-1) / len(nodes)
			if round >= len(test.down) { // a tick may win against the end of ctx
				stop()
				return false
			}
			return !strings.Contains(test.down[round], node.Name)
		}
		assert.Equal(t, test.fewest, fewestServing(ctx, nodes, serves, time.Millisecond))
	}
}

// A deployment that takes a second node down is seen. It need not know what has only just happened.
func TestRashStopsAreSeen(t *testing.T) {
	began := time.Now()
	h := history.History{Started: began, Faults: []history.FaultWindow{
		{Fault: "node-killed rabbit2", Injected: 20 * time.Second, Healing: 40 * time.Second},
		{Fault: "node-starved rabbit3", Injected: time.Second, Healing: time.Minute},
	}}
	for second, want := range map[int][]string{
		19: nil, 25: nil, 35: {"rabbit1 was told to stop under node-killed rabbit2"}, 41: nil,
	} {
		at := began.Add(time.Duration(second) * time.Second)
		assert.Equal(t, want, rash([]stopped{{"rabbit1", at}, {"rabbit2", at}}, h), "after %d s", second)
	}
}

// What is left of a node that left is found wherever it is.
func TestTracesAreSeen(t *testing.T) {
	names := map[string][]string{
		"member": {"rabbit@rabbit1"}, "HAProxy's server": {"rabbit1", "rabbit4-minority"},
		"volume": {"warren-test-rabbit4-data"},
	}
	assert.Equal(t, []string{"HAProxy's server rabbit4-minority", "volume warren-test-rabbit4-data"},
		traces([]string{"rabbit4", "rabbit5"}, names))
	assert.Empty(t, traces([]string{"rabbit5"}, names))
}

// A deployment during which nothing is confirmed for too long does not pass, whatever else is well.
func TestGapIsAViolation(t *testing.T) {
	served := func(moments ...time.Duration) history.History {
		h := history.History{Paths: []string{history.AnyNode}, Drained: true,
			Traffic: history.Span{To: moments[len(moments)-1]}}
		for _, at := range moments {
			id := at.String()
			h.Publishes = append(h.Publishes,
				history.Publish{ID: id, Path: history.AnyNode, At: at, Done: at, Outcome: history.Confirmed})
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: id, Path: history.AnyNode, At: at})
		}
		return h
	}
	assert.Empty(t, violations(checker.Check(served(0, time.Second, 2*time.Second), nil), rollGap))
	assert.Len(t, violations(checker.Check(served(0, time.Second, 3*time.Second), nil), rollGap), 1)
}
