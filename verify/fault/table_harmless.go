package fault

import (
	"context"
	"time"

	"warren/operate/cluster"
	"warren/verify/history"
)

// Harmless returns what is no failure: no alert may fire.
func Harmless() []Fault {
	return []Fault{
		{
			Name:        history.Nothing,
			Description: "Nothing is done for ten minutes.",
			Hold:        10 * time.Minute,
			Expect:      expectWithin(5*time.Second, 10*time.Second),
			Available:   anyCluster,
			Inject: func(context.Context, *cluster.Cluster, Target) (Injection, error) {
				return &Injected{What: "did nothing", Undo: func(context.Context) error { return nil }}, nil
			},
		},
		{
			Name:        "short-pause",
			Description: "All processes of the leader freeze for two seconds, which is no failure.",
			Hold:        30 * time.Second,
			Expect:      expectWithin(5*time.Second, 10*time.Second),
			Available:   anyCluster,
			Inject:      PauseFor(2*time.Second, Leader),
		},
	}
}

// Restart is no failure either, and measures the machine: injecting it takes as long as one node needs to
// come back with all its replicas.
func Restart() Fault {
	return Fault{
		Name:        "node-restarted",
		Description: "The leader is restarted as an operator would. That measures how fast the machine is.",
		Available:   anyCluster,
		Inject:      restart(Leader),
	}
}
