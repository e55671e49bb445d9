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

// outageLimits contains the longest acceptable time without a confirm for the faults that a multi-host
// stack is designed to survive. There is one limit for clients that know several endpoints, and one for
// clients that use the virtual address. All other faults have the limits that `warren verify` applies.
var outageLimits = map[string]struct{ severalEndpoints, virtualAddress time.Duration }{
	"host-power-lost":                 {3 * time.Second, 4 * time.Second},
	"load-balancer-killed":            {time.Second, 4 * time.Second},
	"virtual-address-host-power-lost": {3 * time.Second, 4 * time.Second},
}

// recoverySteps is the number of steps that must happen after a fault before a client receives confirms
// again: detecting the failure, electing a leader, opening a connection, opening a channel, and the confirm
// itself. On a busy machine, each step is delayed by roughly the longest gap between confirms that was
// measured before the fault. The test therefore extends each limit by recoverySteps times that gap.
const recoverySteps = 5

// TestFaultsOfHosts injects each host fault into a stack that has a virtual address and a load balancer on
// every host. It sends traffic over all paths (the ways to connect, such as through the virtual address or
// directly to a node) and checks the result. Set WARREN_TEST_FAULTS to a comma-separated list of names to
// run only those faults.
//
//cluster:long
func TestFaultsOfHosts(t *testing.T) {
	balancerKilled, err := fault.Find("load-balancer-killed")
	require.NoError(t, err)
	faults := append([]fault.Fault{balancerKilled}, fault.HostFaults()...)
	if only := os.Getenv("WARREN_TEST_FAULTS"); only != "" {
		faults, err = scenario.Select(faults, strings.Split(only, ","))
		require.NoError(t, err)
	}
	livestack.InstallLab(t)
	l, hosts := newLab(t, "faults", 3)
	require.NoError(t, l.Load(t.Context(), topology.KeepalivedImage, topology.NetworkToolsImage))
	// Use the address that ends in .100 in the hosts' subnet as the virtual address.
	octets := l.Hosts[0].Address.As4()
	octets[3] = 100
	address := netip.AddrFrom4(octets).String()
	s := livestack.New(t, map[string]any{
		"warren:hosts": hosts, "warren:ports": nil, "warren:virtualAddress": address,
		"warren:loadBalancers": len(hosts),
	})
	c := livetest.Connect(t, s.MustUp())
	assert.Contains(t, c.Outputs().AMQPURL, "@"+address+":")
	require.NoError(t, publishConfirmed(t.Context(), c.Outputs().AMQPURL))
	for _, f := range faults {
		t.Run(f.Name, func(t *testing.T) { injectAndCheckOutages(t, c, f) })
	}
	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// TestALostHostLosesNoMessage deploys a stack that requires TLS on three hosts, and powers off the host of a
// queue's leader under traffic. TestFaultsOfHosts also checks how long the outage lasts.
func TestALostHostLosesNoMessage(t *testing.T) {
	hostLost, err := fault.Find("host-power-lost")
	require.NoError(t, err)
	livestack.InstallLab(t)
	l, hosts := newLab(t, "lost", 3)
	require.NoError(t, l.Load(t.Context(), topology.NetworkToolsImage))
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil, "warren:tls": "required"})
	c := livetest.Connect(t, s.MustUp())

	injectWithoutLoss(t, c, hostLost)
	const allowsPlainText = false
	requireTLS(t, c, allowsPlainText)
}

// injectWithoutLoss injects a fault under traffic on all paths, and requires that no message is lost.
func injectWithoutLoss(t *testing.T, c *cluster.Cluster, f fault.Fault) (report.Scenario, history.History) {
	t.Helper()
	require.NoError(t, f.Available(c))
	// Sweep deletes the queues of earlier scenarios.
	env := scenario.StackEnv{
		Cluster: c, Queue: traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 100, Size: 256},
	}
	require.NoError(t, env.Sweep(t.Context()))
	runner := scenario.Runner{Cluster: c, Env: env, Limits: scenario.DefaultLimits()}
	runner.Limits.Healthy = 8 * time.Minute
	runner.Limits.Flow = 2 * time.Minute
	runner.Limits.WarmUp = 10 * time.Second
	// The 0 keeps the fault in effect for its default time.
	result, h := runner.Run(t.Context(), scenario.Single(f, 0))
	t.Logf("%v; recovered after %.1f s; %d confirmed, %d lost", result.Injected, result.Recovery.Seconds(),
		result.Verdict.Confirmed, result.Verdict.Lost.Count)
	if dir := os.Getenv("WARREN_TEST_REPORT"); dir != "" {
		dir = filepath.Join(dir, f.Name)
		run := scenario.NewRun(env, 0)
		run.Scenarios = []report.Scenario{result}
		run.Duration = result.Duration
		require.NoError(t, report.Write(dir, run))
		require.NoError(t, h.Save(filepath.Join(dir, "history.jsonl.gz")))
	}
	require.Empty(t, result.Error)
	for _, v := range result.Verdict.Violations {
		if v.Kind != checker.OutageTooLong { // See injectAndCheckOutages.
			assert.Fail(t, v.Text)
		}
	}
	assert.Zero(t, result.Verdict.Lost.Count)
	// The warm-up alone publishes for 10 s at 100 messages per second, so fewer confirms would mean that the
	// traffic hardly ran.
	assert.Greater(t, result.Verdict.Confirmed, 500)
	return result, h
}

// injectAndCheckOutages is like injectWithoutLoss, but also requires that the time without a confirm stays
// within a limit, which is extended on a busy machine (see recoverySteps).
func injectAndCheckOutages(t *testing.T, c *cluster.Cluster, f fault.Fault) {
	t.Helper()
	result, h := injectWithoutLoss(t, c, f)
	require.Len(t, result.Verdict.Faults, 1)
	for _, path := range []string{history.AnyNode, history.LoadBalancer, history.VirtualAddress} {
		if path == history.VirtualAddress && c.Outputs().VirtualAddress == "" {
			continue
		}
		baseline, during := longestConfirmGaps(h, path)
		total := result.Verdict.Faults[0].Confirms[path]
		t.Logf("longest time without a confirm on path %q: %.2f s during the fault, %.2f s before it, %.2f s "+
			"including recovery", path,
			during.Seconds(), baseline.Seconds(), total.Seconds())

		limit, hasLimit := f.Expect.MaxOutage[path]
		if hasLimit {
			assert.LessOrEqual(t, total, limit+recoverySteps*baseline, "%s, including recovery", path)
		}
		if limits, ok := outageLimits[f.Name]; ok {
			hasLimit = true
			limit = limits.severalEndpoints
			if path == history.VirtualAddress {
				limit = limits.virtualAddress
			}
		}
		if hasLimit {
			assert.LessOrEqual(t, during, limit+recoverySteps*baseline, path)
		}
	}
}

// longestConfirmGaps returns the longest time without a confirm on a path before the history's fault, and
// between the injection of the fault and its healing. A gap that overlaps the fault counts in full.
func longestConfirmGaps(h history.History, path string) (before, during time.Duration) {
	moments := []time.Duration{h.Traffic.From, h.Traffic.To}
	for _, p := range h.Publishes {
		if p.Path == path && p.Outcome == history.Confirmed && p.Done > h.Traffic.From && p.Done < h.Traffic.To {
			moments = append(moments, p.Done)
		}
	}
	slices.Sort(moments)
	for i, to := range moments[1:] {
		from := moments[i]
		switch {
		case to <= h.Faults[0].Started:
			before = max(before, to-from)
		case from < h.Faults[0].Healing:
			during = max(during, to-from)
		}
	}
	return before, during
}
