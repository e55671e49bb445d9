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

// These are the row names of the deployments comparison.
const (
	rowNothingToDo    = "pulumi up, nothing to do"
	rowOneRestart     = "docker restart of one node"
	rowRollingRestart = "pulumi up, rolling restart of three nodes"
)

const (
	// rollingRestartOverhead is the time, in seconds, that a rolling restart may take in addition to the node
	// restarts. It covers starting Pulumi and the Pulumi program, and inspecting the existing resources.
	rollingRestartOverhead = 10
	// rollingRestartFactor is how long a rolling restart of three nodes may take, as a multiple of the time to
	// restart one node.
	rollingRestartFactor = 2.5
	// deploymentRate is the number of messages per second that each producer publishes during a deployment.
	deploymentRate = 25
)

// deployments measures how long it takes to redeploy a running cluster under traffic. The baseline, a
// restart of a single node, counts as complete when all the node's replicas are online again. A rolling
// restart waits for the same condition.
func deployments() Comparison {
	return Comparison{
		Name: "deployments",
		Description: "Duration of two deployments of a running cluster under traffic: one without changes, and " +
			"one that changes a setting on all nodes. The baseline is the time to restart one node and bring its " +
			"replicas back online.",
		Metrics: []Metric{
			{Name: "time", Unit: Seconds}, {Name: "longest gap in confirms", Unit: Seconds},
		},
		Sides: []Side{{Name: sideWarren, Measure: measureDeployments}},
		Claims: []Claim{
			{Row: rowRollingRestart, Metric: "time", Against: rowOneRestart, AtMost: rollingRestartFactor,
				Plus: rollingRestartOverhead},
		},
	}
}

func measureDeployments(ctx context.Context, b *Bench) error {
	s, err := b.ensureScratch(ctx)
	if err != nil {
		return err
	}
	c := s.cluster
	restart := func(ctx context.Context) error {
		if err := c.Restart(ctx, c.Nodes()[0].Container, time.Minute); err != nil {
			return err
		}
		return waitRecovered(ctx, c)
	}
	for _, d := range []struct {
		row string
		do  func(context.Context) error
	}{{rowNothingToDo, s.up}, {rowOneRestart, restart}, {rowRollingRestart, s.rollingRestart}} {
		values, err := measureUnderTraffic(ctx, c, d.do)
		if err != nil {
			return fmt.Errorf("%s: %w", d.row, err)
		}
		b.record(Sample{Row: d.row, Values: values})
	}
	return nil
}

// measureUnderTraffic runs operation on a healthy cluster under traffic. It returns the duration of the
// operation, and the longest time during which no producer on any path received a confirm.
func measureUnderTraffic(
	ctx context.Context, c *cluster.Cluster, operation func(context.Context) error,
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
	h, _, err := traffic.Background{
		Config: traffic.Config{
			Queue: queue.Name, Paths: traffic.Paths(c.Outputs()), Rate: deploymentRate, Size: 256,
		},
		Name: "deployment", Timeout: stallTimeout, Drain: drainTimeout,
	}.Do(ctx, func() error {
		began := time.Now()
		err := operation(ctx)
		took = time.Since(began)
		return err
	})
	err = errors.Join(err, queue.Delete(ctx, c))
	gap := checker.Check(h, nil).Overall.Confirms.Longest.Length()
	return map[string]float64{"time": took.Seconds(), "longest gap in confirms": gap.Seconds()}, err
}
