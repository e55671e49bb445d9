//go:build cluster

package fault_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

// Inject and Heal verify their own effect. In addition, this test checks that the cluster becomes unhealthy
// during each fault and recovers afterwards.
//
//cluster:long
//cluster:shared
func TestEveryFaultTakesEffectAndIsHealed(t *testing.T) {
	injectAndHealEach(t, livetest.Open(t), slices.DeleteFunc(fault.Standard(), livetest.NeedsFiveNodes))
}

// This test covers the faults that the shared stack is too small for.
//
//cluster:long
func TestFaultsOfFiveNodesTakeEffectAndAreHealed(t *testing.T) {
	c := livetest.Connect(t, livestack.New(t, map[string]any{"warren:nodes": 5}).MustUp())
	livetest.WaitHealthy(t, c)
	worksOnThreeNodes := func(f fault.Fault) bool { return !livetest.NeedsFiveNodes(f) }
	injectAndHealEach(t, c, slices.DeleteFunc(fault.Standard(), worksOnThreeNodes))
}

func injectAndHealEach(t *testing.T, c *cluster.Cluster, faults []fault.Fault) {
	require.NotEmpty(t, faults)
	target := livetest.DeclareQuorumQueue(t, c)
	for _, f := range faults {
		t.Run(f.Name, func(t *testing.T) {
			if err := f.Available(c); err != nil {
				t.Skip(err)
			}
			livetest.WaitHealthy(t, c)
			injection, err := f.Inject(t.Context(), c, target)
			require.NoError(t, err)
			t.Log(injection)
			// An agent may repair the damage before the doctor has seen it.
			if !f.StaysHealthy && f.Expect.RepairedWithin == 0 {
				assert.NoError(t, awaitProblem(t.Context(), c))
			}
			require.NoError(t, injection.Heal(t.Context()))
			assert.NoError(t, injection.Heal(t.Context()), "healing must be idempotent")
			livetest.WaitHealthy(t, c)
			leftovers, err := fault.Leftovers(t.Context(), c)
			require.NoError(t, err)
			assert.Empty(t, leftovers)
		})
	}
}

// awaitProblem waits until the cluster is unhealthy.
func awaitProblem(ctx context.Context, c *cluster.Cluster) error {
	return wait.Within(ctx, time.Minute, time.Second, "a problem", func(ctx context.Context) error {
		status, err := doctor.Observe(ctx, c)
		if err != nil {
			return err
		}
		if status.Healthy() {
			return errors.New("the cluster is healthy")
		}
		return nil
	})
}

//cluster:long
//cluster:shared
func TestFaultWithoutEffectIsAnError(t *testing.T) {
	c := livetest.Open(t)
	// Both helpers, from export_test.go, inject a fault that deliberately has no effect. They run at the same
	// time, because each of them waits for the effect until its timeout expires.
	var injections sync.WaitGroup
	injections.Go(func() {
		_, err := fault.CutNothing(t.Context(), c)
		assert.ErrorContains(t, err, "rabbit1 still reaches")
	})
	injections.Go(func() {
		_, err := fault.RaiseNoAlarm(t.Context(), c)
		assert.ErrorContains(t, err, "expected a memory alarm, found none")
	})
	injections.Wait()
	leftovers, err := fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, leftovers, "a fault that had no effect must still be healed")
}

// This test injects faults of every kind and discards the injections, so that only HealAll can heal them.
//
//cluster:long
//cluster:shared
func TestHealAllHealsAbandonedFaults(t *testing.T) {
	c := livetest.Open(t)
	target := livetest.DeclareQuorumQueue(t, c)
	for _, name := range []string{
		"leader-paused", "all-nodes-killed", "packets-delayed", "leader-cpu-throttled", "memory-alarm",
		"cookie-changed", "volume-lost", "raft-chaos", "clock-skewed", "vhost-crashed", "vm-frozen",
	} {
		t.Run(name, func(t *testing.T) {
			f, err := fault.Find(name)
			require.NoError(t, err)
			if err := f.Available(c); err != nil {
				t.Skip(err)
			}
			_, err = f.Inject(t.Context(), c, target)
			require.NoError(t, err)
			require.NoError(t, fault.HealAll(t.Context(), c))
			livetest.WaitHealthy(t, c)
			leftovers, err := fault.Leftovers(t.Context(), c)
			require.NoError(t, err)
			assert.Empty(t, leftovers)
		})
	}
}

// This test leaves the nodes on faulty disks (FUSE file systems that inject disk faults), as a `warren
// verify` process would if it were killed. It also removes the container that serves one of the disks, so
// that one node cannot access any files. HealAll must unmount all the disks.
//
//cluster:long
//cluster:shared
func TestFaultyDisksAreUnmounted(t *testing.T) {
	c := livetest.Open(t)
	if err := fault.CanMountDisks(t.Context(), c); err != nil {
		t.Skip(err)
	}
	require.NoError(t, fault.UseFaultyDisks(t.Context(), c))
	leftovers, err := fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Len(t, leftovers, len(c.Nodes()), "%v", leftovers)

	disks, err := fault.ContainersByRole(t.Context(), c, topology.RoleFaultyDisk, "")
	require.NoError(t, err)
	require.Len(t, disks, len(c.Nodes()))
	require.NoError(t, c.Docker().Remove(t.Context(), disks[0].ID))
	leftovers, err = fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Len(t, leftovers, len(c.Nodes()), "a disk without a process is still mounted: %v", leftovers)

	require.NoError(t, fault.HealAll(t.Context(), c))
	livetest.WaitHealthy(t, c)
	leftovers, err = fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, leftovers)
}

// injectVariable is the environment variable that names the fault for TestInject to inject.
const injectVariable = "WARREN_TEST_INJECT"

// TestInject is not a real test. TestKilledRunIsHealed runs it as a subprocess, which injects a fault and
// waits to be killed.
//
//cluster:manual
//cluster:shared
func TestInject(t *testing.T) {
	name, set := os.LookupEnv(injectVariable)
	if !set {
		t.Skip("only for TestKilledRunIsHealed")
	}
	c := livetest.Open(t)
	// The parent process has declared the queue "warren-test" with livetest.DeclareQuorumQueue.
	f, err := fault.Find(name)
	require.NoError(t, err)
	_, err = f.Inject(t.Context(), c, fault.Target{VHost: "/", Queue: "warren-test"})
	require.NoError(t, err)
	fmt.Println("injected")
	<-t.Context().Done()
}

//cluster:long
//cluster:shared
func TestKilledRunIsHealed(t *testing.T) {
	if _, set := os.LookupEnv(injectVariable); set {
		t.Skip("this is the process to be killed")
	}
	c := livetest.Open(t)
	livetest.DeclareQuorumQueue(t, c)

	subprocess := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestInject$")
	subprocess.Env = append(os.Environ(), injectVariable+"=pair-partitioned")
	subprocess.Stderr = os.Stderr
	output, err := subprocess.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, subprocess.Start())
	lines := bufio.NewScanner(output)
	for lines.Scan() && lines.Text() != "injected" {
		t.Log(lines.Text())
	}
	require.NoError(t, subprocess.Process.Kill(), "killing the subprocess during the partition")
	require.Error(t, subprocess.Wait())

	leftovers, err := fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Contains(t, strings.Join(leftovers, "\n"), "rabbit1: packet filters")
	require.NoError(t, awaitProblem(t.Context(), c))

	require.NoError(t, fault.HealAll(t.Context(), c))
	livetest.WaitHealthy(t, c)
	leftovers, err = fault.Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, leftovers)
}
