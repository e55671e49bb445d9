// Package clusters brings up the clusters that are compared: the stack under test, a copy of it with stock
// settings, and the tutorial's cluster.
package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// Settings are what a user may choose.
type Settings struct {
	// LoadTime is how long a load is measured, AlarmTime how long clusters are watched for false alarms.
	LoadTime, AlarmTime time.Duration
	// Cut is how long a leader is cut off from its peers, or a fault lasts among many queues.
	Cut time.Duration
	// Progress is called with a line that says what is being measured and what was found. It may be nil.
	Progress func(line string)
	// Warn is called with what went wrong while cleaning up. It may be nil.
	Warn func(error)
}

// Say reports progress.
func (s Settings) Say(format string, args ...any) {
	if s.Progress != nil {
		s.Progress(fmt.Sprintf(format, args...))
	}
}

// Clusters are those that are compared: the stack under test, and the others, which come up when they are
// first asked for and stay until Close.
type Clusters struct {
	Settings
	// Warren is the running stack.
	Warren *cluster.Cluster
}

// New returns the clusters to compare with a running stack.
func New(warren *cluster.Cluster, s Settings) *Clusters {
	return &Clusters{Settings: s, Warren: warren}
}

// Recover heals the faults and deletes the queues that an earlier run left in the running stack when it was
// killed. They would be measured as well. It returns when the stack is healthy.
func (cs *Clusters) Recover(ctx context.Context) error {
	rig := scenario.ClusterRig{Cluster: cs.Warren}
	if err := scenario.Heal(ctx, rig, scenario.DefaultLimits().Heal); err != nil {
		return fmt.Errorf("heal what an earlier run left behind: %w", err)
	}
	sweep := func(ctx context.Context) error { return traffic.Sweep(ctx, cs.Warren, QueuePrefix) }
	if err := Patiently(ctx, sweep); err != nil {
		return err
	}
	return rig.WaitHealthy(ctx)
}

// UnderTest is the running stack.
func (cs *Clusters) UnderTest(context.Context) (*cluster.Cluster, error) { return cs.Warren, nil }

// HaveImage returns nil if an image of the project's own is there. If the engine says that it is not, the
// error is an UnavailableError.
func (cs *Clusters) HaveImage(ctx context.Context, image string) error {
	_, err := cs.Warren.Docker().ImageInspect(ctx, image)
	switch {
	case errdefs.IsNotFound(err):
		return &UnavailableError{"there is no image " + image + ": " + topology.BuildHint(image)}
	case err != nil:
		return fmt.Errorf("look for image %s: %w", image, err)
	}
	return nil
}

// cleanUpTimeout bounds taking one thing away.
const cleanUpTimeout = time.Minute

// CleanUp takes something away, also when ctx has ended.
func (cs *Clusters) CleanUp(ctx context.Context, remove func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
	defer cancel()
	if err := remove(ctx); err != nil && cs.Warn != nil {
		cs.Warn(err)
	}
}

// BootTimeout is how long a cluster may take to come up.
const BootTimeout = 4 * time.Minute
