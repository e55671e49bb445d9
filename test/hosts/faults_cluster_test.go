//go:build cluster

package hosts

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// promised is how long clients may go without a confirm under the faults that several hosts are made for:
// those that know several endpoints, and those that know the virtual address. The others promise what `warren
// verify` holds them to.
var promised = map[string]struct{ several, one time.Duration }{
	"host-lost":            {3 * time.Second, 4 * time.Second},
	"load-balancer-killed": {time.Second, 4 * time.Second},
	"virtual-address-lost": {3 * time.Second, 4 * time.Second},
}

// stepsBack is how many times a client waits for others until it has a confirm again: for the failure to be
// noticed, an election, a connection, a channel, and the confirm itself. Each takes longer on a busy machine,
// by about the time that a confirm takes longer there without a fault.
const stepsBack = 5

// TestFaultsOfHosts injects the faults of hosts into a stack with a virtual address and a load balancer on
// every host, under traffic on all paths, and judges them. WARREN_TEST_FAULTS names some of them only.
func TestFaultsOfHosts(t *testing.T) {
	killed, err := fault.Find("load-balancer-killed")
	require.NoError(t, err)
	faults := append([]fault.Fault{killed}, fault.OfHosts()...)
	if only := os.Getenv("WARREN_TEST_FAULTS"); only != "" {
		faults, err = scenario.Select(faults, strings.Split(only, ","))
		require.NoError(t, err)
	}
	livestack.InstallLab(t)
	l, hosts := newLab(t, "faults", 3)
	require.NoError(t, l.Load(t.Context(), topology.KeepalivedImage, topology.NetworkToolsImage))
	bytes := l.Hosts[0].Address.As4()
	bytes[3] = 100
	address := netip.AddrFrom4(bytes).String()
	s := livestack.New(t, map[string]any{
		"warren:hosts": hosts, "warren:ports": nil, "warren:virtualAddress": address,
		"warren:loadBalancers": len(hosts),
	})
	c := livetest.Connect(t, s.MustUp())
	assert.Contains(t, c.Outputs().AMQPURL, "@"+address+":")
	require.NoError(t, confirm(t.Context(), c.Outputs().AMQPURL))
	for _, f := range faults {
		t.Run(f.Name, func(t *testing.T) { judge(t, c, f) })
	}
	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// judge injects a fault under traffic on all paths. Nothing may be lost. How long clients may go without a
// confirm depends on how long they do so without a fault.
func judge(t *testing.T, c *cluster.Cluster, f fault.Fault) {
	t.Helper()
	require.NoError(t, f.Available(c))
	rig := scenario.ClusterRig{
		Cluster: c, Queue: traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 100, Size: 256},
	}
	require.NoError(t, rig.Sweep(t.Context()))
	runner := scenario.Runner{Cluster: c, Rig: rig, Limits: scenario.DefaultLimits()}
	runner.Limits.Healthy, runner.Limits.Flow = 8*time.Minute, 2*time.Minute
	runner.Limits.WarmUp = 10 * time.Second
	result, h := runner.Play(t.Context(), scenario.Single(f, 0))
	t.Logf("%v; recovered after %.1f s; %d confirmed, %d lost", result.Injected, result.Recovery.Seconds(),
		result.Verdict.Acknowledged, result.Verdict.Lost.Count)
	if dir := os.Getenv("WARREN_TEST_REPORT"); dir != "" {
		dir = filepath.Join(dir, f.Name)
		run := scenario.NewRun(rig, 0)
		run.Scenarios, run.Took = []report.Scenario{result}, result.Took
		require.NoError(t, report.Write(dir, run))
		require.NoError(t, h.Save(filepath.Join(dir, "history.jsonl.gz")))
	}
	require.Empty(t, result.Error)
	for _, v := range result.Verdict.Violations {
		if v.Kind != checker.OutageTooLong { // judged below
			assert.Fail(t, v.Text)
		}
	}
	assert.Zero(t, result.Verdict.Lost.Count)
	assert.Greater(t, result.Verdict.Acknowledged, 500)
	require.Len(t, result.Verdict.Faults, 1)
	for _, path := range []string{history.AnyNode, history.LoadBalancer, history.VirtualAddress} {
		if path == history.VirtualAddress && c.Outputs().VirtualAddress == "" {
			continue
		}
		usual, during := pauses(h, path)
		until := result.Verdict.Faults[0].Confirms[path]
		t.Logf("longest time without a confirm, %q: %.2f s with the fault; %.2f s before, %.2f s in all", path,
			during.Seconds(), usual.Seconds(), until.Seconds())
		limit, held := f.Expect.MaxOutage[path]
		if held {
			assert.LessOrEqual(t, until, limit+stepsBack*usual, "%s, with the return of what was lost", path)
		}
		if p, found := promised[f.Name]; found {
			limit, held = p.several, true
			if path == history.VirtualAddress {
				limit = p.one
			}
		}
		if held {
			assert.LessOrEqual(t, during, limit+stepsBack*usual, path)
		}
	}
}

// pauses are the longest times without a confirm over a path before the fault of a history, and from its
// beginning until it was healed. One that reaches into the fault counts whole.
func pauses(h history.History, path string) (before, during time.Duration) {
	moments := []time.Duration{h.Traffic.From, h.Traffic.To}
	for _, p := range h.Publishes {
		if p.Path == path && p.Outcome == history.Confirmed && p.Done > h.Traffic.From && p.Done < h.Traffic.To {
			moments = append(moments, p.Done)
		}
	}
	slices.Sort(moments)
	for i, to := range moments[1:] {
		switch from := moments[i]; {
		case to <= h.Faults[0].Begun:
			before = max(before, to-from)
		case from < h.Faults[0].Healing:
			during = max(during, to-from)
		}
	}
	return before, during
}
