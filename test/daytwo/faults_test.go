//go:build cluster

package daytwo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// TestFaultsDuringDeployments injects faults into the nodes (one at a time), the network and the load
// balancer during a rolling restart, a scale-out, a scale-in, a certificate renewal and an upgrade. A
// deployment may fail because of a fault, but the next deployment must complete it. The node that is added
// and removed is never a target, because its fault could not be healed after the removal.
//
//cluster:long
func TestFaultsDuringDeployments(t *testing.T) {
	random := newRandom(t)
	// The stack starts with an image that enables only the required feature flags. The last change below
	// removes the image and the series from the settings, and so upgrades the stack to the default image.
	s := livestack.New(t, map[string]any{
		"warren:image": imageWithoutFlags(t), "warren:series": testimage.Series().String(),
		"warren:tls": "optional",
	})
	c := openHealthy(t, s.MustUp())
	for _, change := range []map[string]any{
		{"warren:heartbeatSeconds": 30}, {"warren:nodes": 4}, {"warren:nodes": 3},
		{"warren:tlsRenew": "a second time"},
		{"warren:image": nil, "warren:series": nil},
	} {
		s.Configure(change)
		t.Log(change)
		underFaults(t, c, random.Uint64(), func() {
			_, err := s.Up(t.Context())
			t.Logf("the deployment failed: %t", err != nil)
		})
		openHealthy(t, s.MustUp())
	}
	s.Destroy()
}

// TestFaultsDuringReplacements gives each node in turn a new volume, under the same kinds of faults as
// TestFaultsDuringDeployments. A fault on another node then leaves only one running node with data. The new
// node is also a target while it joins.
//
//cluster:long
func TestFaultsDuringReplacements(t *testing.T) {
	// maxAttempts is more than the number of deployments that one round of faults can make fail.
	const maxAttempts = 10
	random := newRandom(t)
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	// The queue has three replicas, and holds 1000 messages of 1024 bytes each.
	declareQuorumQueue(t, c, "replaced", 3)
	publishMany(t, c, "replaced", 1000, 1024)
	for _, node := range c.Nodes() {
		t.Logf("%s is replaced", node.Name)
		underFaults(t, c, random.Uint64(), func() {
			if !assert.NoError(t, removeWithData(t.Context(), c, node)) {
				return
			}
			// Retry the deployment as an operator would. Faults that target the removed node wait until that node is
			// back.
			for range maxAttempts {
				_, err := s.Up(t.Context())
				t.Logf("the deployment failed: %t", err != nil)
				if err == nil {
					return
				}
			}
		})
		openHealthy(t, s.MustUp())
		requireReplicas(t, c, 3, "replaced")
		requireMessages(t, c, "replaced", 1000)
	}
	s.Destroy()
}

// underFaults calls deploy while a random plan of faults runs under traffic. It asserts that no message is
// lost, and that the deployment does not stop a node while another node is down.
func underFaults(t *testing.T, c *cluster.Cluster, seed uint64, deploy func()) {
	t.Helper()
	env := &deployingEnv{StackEnv: scenario.StackEnv{
		Cluster: c, Queue: traffic.Queue{Type: topology.QuorumQueue},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: publishRate, Size: 256},
	}}
	// Plan 90 seconds of overlapping faults that impair at most one node at a time.
	faultScenario, err := scenario.Overlapping(t.Context(), env.StackEnv, 1, 90*time.Second, seed)
	require.NoError(t, err)
	t.Log(faultScenario.Description)
	faultScenario.Plan.Find = findFaultWithHealRetry
	runner := scenario.Runner{Cluster: c, Env: env, Limits: scenario.DefaultLimits()}
	// Start the deployment when the scenario enters the phase in which the faults are injected.
	runner.Progress = func(p scenario.Progress) {
		if p.Phase == "overlap" && p.PhaseChanged {
			env.deployment.Go(deploy)
		}
	}
	finishWatching := watchStops(t, c)
	result, h := runner.Run(t.Context(), faultScenario)
	for _, injected := range result.Injected {
		t.Log(injected)
	}
	t.Logf("%d confirmed, %d lost", result.Verdict.Confirmed, result.Verdict.Lost.Count)
	assert.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
	assert.Empty(t, unsafeStops(finishWatching(), h))
}

// deployingEnv extends scenario.StackEnv, which runs fault scenarios on a stack, with a deployment that
// runs while the faults are injected.
type deployingEnv struct {
	scenario.StackEnv
	deployment sync.WaitGroup
}

// WaitHealthy waits until the deployment has finished. The cluster may have different nodes by then, so the
// test checks its health separately.
func (d *deployingEnv) WaitHealthy(context.Context) error {
	d.deployment.Wait()
	return nil
}

// findFaultWithHealRetry is like [fault.Find], but the returned fault retries healing until it succeeds.
// Healing can fail while a deployment replaces the target container, because the container briefly does not
// exist.
func findFaultWithHealRetry(name string) (fault.Fault, error) {
	f, err := fault.Find(name)
	inject := f.Inject
	f.Inject = func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		injection, err := inject(ctx, c, target)
		if errors.Is(err, fault.ErrNotHealed) {
			// Drop ErrNotHealed, which would fail the test: the fault disappeared together with the container.
			return nil, errors.New(err.Error())
		}
		if err != nil {
			return nil, err
		}
		return &fault.Injection{Description: injection.String(), Undo: func(ctx context.Context) error {
			return wait.Until(ctx, time.Second, "a container to heal", func(ctx context.Context) error {
				if err := checkNoContainerIsBeingCreated(ctx, c); err != nil {
					return err
				}
				return injection.Heal(ctx)
			})
		}}, nil
	}
	return f, err
}

// checkNoContainerIsBeingCreated returns an error while the deployment has created the container of a node or
// of the load balancer, but has not started it yet. Healing must not start such a container. The Docker
// provider may still be copying files into it, and would then wait for it to exit.
func checkNoContainerIsBeingCreated(ctx context.Context, c *cluster.Cluster) error {
	names := []string{c.Outputs().LoadBalancer.Container}
	for _, node := range c.Nodes() {
		names = append(names, node.Container)
	}
	for _, name := range names {
		state, err := c.State(ctx, name)
		if err != nil {
			return err
		}
		if state == container.StateCreated {
			return fmt.Errorf("the deployment has not started %s yet", name)
		}
	}
	return nil
}

// watchStops records which nodes receive SIGTERM, until the returned function is called. None of the
// injected faults sends that signal, so each stop comes from the deployment.
func watchStops(t *testing.T, c *cluster.Cluster) func() []stopEvent {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	stream := c.Docker().Events(ctx, client.EventsListOptions{
		Filters: client.Filters{}.Add("type", "container").Add("event", "kill"),
	})
	result := make(chan []stopEvent, 1)
	go func() {
		var stops []stopEvent
		for {
			select {
			case e := <-stream.Messages:
				for _, node := range c.Nodes() {
					if e.Actor.Attributes["name"] == node.Container && e.Actor.Attributes["signal"] == "15" { // SIGTERM
						stops = append(stops, stopEvent{node.Name, time.Unix(0, e.TimeNano)})
					}
				}
			case err := <-stream.Err:
				if ctx.Err() == nil {
					t.Errorf("reading the engine's events: %v", err)
				}
				result <- stops
				return
			}
		}
	}()
	return func() []stopEvent {
		cancel()
		return <-result
	}
}
