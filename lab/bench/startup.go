package bench

import (
	"context"
	"time"
)

// startup compares how long it takes from nothing to a cluster of three running nodes, with toolchain and
// images present.
func startup() []Comparison {
	return []Comparison{{
		Name: "startup",
		Shows: "From nothing to a healthy cluster: `tools/stack up`; the same containers with the same files, " +
			"made and started all at once through the engine's API, until all are healthy; of these the nodes " +
			"and the load balancer only, until three nodes run; the tutorial's procedure with its half " +
			"minute's sleep and its join commands.",
		Metrics: []Metric{{Name: "time", Unit: Seconds}},
		Sides: []Side{
			{Name: "Warren (pulumi up)", Measure: startWithPulumi},
		},
	}}
}

func startWithPulumi(ctx context.Context, cs *Clusters) ([]Sample, error) {
	s, err := emptyStack(ctx, cs)
	if err != nil {
		return nil, err
	}
	defer cs.CleanUp(ctx, s.down)
	took, err := s.up(ctx)
	if err != nil {
		return nil, err
	}
	return timed(took), nil
}

func timed(took time.Duration) []Sample {
	return []Sample{{Values: map[string]float64{"time": took.Seconds()}}}
}
