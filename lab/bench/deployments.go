package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/traffic"
)

// The rows of the deployments.
const (
	rowNothingToDo = "pulumi up, nothing to do"
	rowOneRestart  = "docker restart of one node"
	rowRoll        = "pulumi up, a roll of three nodes"
)

const (
	// rollOverhead is what a roll may take in addition to the restarts of its nodes, in seconds: Pulumi and its
	// program start, and look at what is there.
	rollOverhead = 10
	// rollRestarts is how many restarts of one node a roll of three may take.
	rollRestarts = 2.5
	// deploymentRate is how many messages a second each producer publishes meanwhile.
	deploymentRate = 25
)

// deployments measures what a deployment of a running cluster takes, under traffic. A restart of one node
// ends when all of its replicas are online again, as a node's turn in a roll does.
func deployments() Comparison {
	return Comparison{
		Name: "deployments",
		Shows: "Deployments of a running cluster under traffic: one that has nothing to do, and one that changes " +
			"a setting of all nodes. Compared with the restart of one node until its replicas are back.",
		Metrics: []Metric{
			{Name: "time", Unit: Seconds}, {Name: "longest gap in confirms", Unit: Seconds},
		},
		Sides: []Side{{Name: sideWarren, Measure: measureDeployments}},
		Claims: []Claim{
			{Row: rowRoll, Metric: "time", Against: rowOneRestart, AtMost: rollRestarts, Plus: rollOverhead},
		},
	}
}

func measureDeployments(ctx context.Context, b *Bench) error {
	s, err := b.scratchWith(ctx)
	if err != nil {
		return err
	}
	c := s.cluster
	restart := func(ctx context.Context) error {
		return errors.Join(c.Restart(ctx, c.Nodes()[0].Container, time.Minute), waitRecovered(ctx, c))
	}
	for _, d := range []struct {
		row string
		do  func(context.Context) error
	}{{rowNothingToDo, s.up}, {rowOneRestart, restart}, {rowRoll, s.roll}} {
		values, err := underTraffic(ctx, c, d.do)
		if err != nil {
			return fmt.Errorf("%s: %w", d.row, err)
		}
		b.record(Sample{Row: d.row, Values: values})
	}
	return nil
}

// underTraffic measures how long something takes that is done to a healthy cluster, and the longest gap in
// confirms on all paths meanwhile.
func underTraffic(
	ctx context.Context, c *cluster.Cluster, do func(context.Context) error,
) (map[string]float64, error) {
	if err := waitRecovered(ctx, c); err != nil {
		return nil, err
	}
	queue := traffic.Queue{Name: queuePrefix + "deployment", Type: topology.QuorumQueue,
		Replicas: len(c.Nodes())}
	if err := queue.Declare(ctx, c); err != nil {
		return nil, err
	}
	var took time.Duration
	h, _, err := traffic.Around{
		Config: traffic.Config{
			Queue: queue.Name, Paths: traffic.Paths(c.Outputs()), Rate: deploymentRate, Size: 256,
		},
		Name: "deployment", Timeout: stallTimeout, Drain: drainTimeout,
	}.Do(ctx, func() error {
		began := time.Now()
		err := do(ctx)
		took = time.Since(began)
		return err
	})
	err = errors.Join(err, queue.Delete(ctx, c))
	gap := checker.Check(h, nil).Overall.Confirms.Longest.Length()
	return map[string]float64{"time": took.Seconds(), "longest gap in confirms": gap.Seconds()}, err
}
