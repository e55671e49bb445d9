//go:build cluster

package daytwo

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// TestFaultsDuringDeployments breaks one node after the other, and networks and the load balancer, while all
// nodes roll, while one is added and removed, while certificates are renewed, and during an upgrade. A
// deployment may fail then, and the next one completes it. No fault hits the node that comes and goes: there
// would be nothing to heal.
func TestFaultsDuringDeployments(t *testing.T) {
	draw := moments(t)
	s := livestack.New(t, map[string]any{
		"warren:image": imageWithoutFlags(t), "warren:series": "4.3", "warren:tls": "optional",
	})
	c := open(t, s.MustUp())
	for _, change := range []map[string]any{
		{"warren:heartbeatSeconds": 30}, {"warren:nodes": 4}, {"warren:nodes": 3},
		{"warren:tlsRenew": "a second time"},
		{"warren:image": nil, "warren:series": nil},
	} {
		s.Configure(change)
		t.Log(change)
		underFaults(t, c, draw.Uint64(), func() {
			_, err := s.Up(t.Context())
			t.Logf("the deployment failed: %t", err != nil)
		})
		open(t, s.MustUp())
	}
	s.Destroy()
}

// TestFaultsDuringReplacements gives one node after the other a new volume, under the same faults. A fault of
// another node then leaves a single one with data. The new node is hit as well, while it joins.
func TestFaultsDuringReplacements(t *testing.T) {
	const attempts = 10 // more than a plan has faults that can make a deployment fail
	draw := moments(t)
	s := livestack.New(t, nil)
	c := open(t, s.MustUp())
	declare(t, c, "replaced", 3)
	publishMany(t, c, "replaced", 1000, 1024)
	for _, node := range c.Nodes() {
		t.Logf("%s is replaced", node.Name)
		underFaults(t, c, draw.Uint64(), func() {
			if !assert.NoError(t, removeWithData(t.Context(), c, node)) {
				return
			}
			for range attempts { // as an operator does: faults of this node wait until it is back
				_, err := s.Up(t.Context())
				t.Logf("the deployment failed: %t", err != nil)
				if err == nil {
					return
				}
			}
		})
		open(t, s.MustUp())
		requireReplicas(t, c, 3, "replaced")
		requireMessages(t, c, "replaced", 1000)
	}
	s.Destroy()
}

// underFaults deploys while a plan of faults is played under traffic. Nothing may be lost, and the deployment
// may not stop a node while another one is down.
func underFaults(t *testing.T, c *cluster.Cluster, seed uint64, deploy func()) {
	t.Helper()
	rig := &deploying{ClusterRig: scenario.ClusterRig{
		Cluster: c, Queue: traffic.Queue{Type: topology.QuorumQueue},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: rate, Size: 256},
	}}
	plan, err := scenario.Overlapping(t.Context(), rig.ClusterRig, 1, 90*time.Second, seed)
	require.NoError(t, err)
	t.Log(plan.Description)
	plan.Plan.Find = healedPatiently
	runner := scenario.Runner{Cluster: c, Rig: rig, Limits: scenario.DefaultLimits()}
	runner.Progress = func(p scenario.Progress) {
		if p.Phase == "overlap" && p.Changed {
			rig.deployment.Go(deploy)
		}
	}
	told := toldToStop(t, c)
	result, h := runner.Play(t.Context(), plan)
	for _, what := range result.Injected {
		t.Log(what)
	}
	t.Logf("%d confirmed, %d lost", result.Verdict.Acknowledged, result.Verdict.Lost.Count)
	assert.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
	assert.Empty(t, rash(told(), h))
}

// deploying is a cluster that is deployed while it is broken.
type deploying struct {
	scenario.ClusterRig
	deployment sync.WaitGroup
}

// WaitHealthy waits for the end of the deployment. The cluster may be another one then, so the test looks at
// its health.
func (d *deploying) WaitHealthy(context.Context) error { d.deployment.Wait(); return nil }

// healedPatiently is fault.Find for containers that a deployment may be replacing: for a moment,
// there is nothing to heal.
func healedPatiently(name string) (fault.Fault, error) {
	f, err := fault.Find(name)
	inject := f.Inject
	f.Inject = func(ctx context.Context, c *cluster.Cluster, target fault.Target) (*fault.Injection, error) {
		injection, err := inject(ctx, c, target)
		if errors.Is(err, fault.ErrNotHealed) {
			return nil, errors.New(err.Error()) // no failure: the fault has gone with the container
		}
		if err != nil {
			return nil, err
		}
		return &fault.Injection{What: injection.String(), Undo: func(ctx context.Context) error {
			return wait.Until(ctx, time.Second, "a container to heal", injection.Heal)
		}}, nil
	}
	return f, err
}

// toldToStop collects, until the returned function is called, which nodes are told to stop. No fault here
// does that.
func toldToStop(t *testing.T, c *cluster.Cluster) func() []stopped {
	t.Helper()
	ctx, end := context.WithCancel(t.Context())
	stream := c.Docker().Events(ctx, client.EventsListOptions{
		Filters: client.Filters{}.Add("type", "container").Add("event", "kill"),
	})
	answer := make(chan []stopped, 1)
	go func() {
		var stops []stopped
		for {
			select {
			case e := <-stream.Messages:
				for _, node := range c.Nodes() {
					if e.Actor.Attributes["name"] == node.Container && e.Actor.Attributes["signal"] == "15" {
						stops = append(stops, stopped{node.Name, time.Unix(0, e.TimeNano)})
					}
				}
			case err := <-stream.Err:
				if ctx.Err() == nil {
					t.Errorf("the engine does not say who is told to stop: %v", err)
				}
				answer <- stops
				return
			}
		}
	}()
	return func() []stopped { end(); return <-answer }
}
