package fault

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// Target is the queue that carries the traffic: "the leader" is its leader.
type Target struct {
	VHost, Queue string
	// Seed is what a fault draws from if something about it is random.
	Seed uint64
	// Node is the node that a plan has drawn, for a fault whose Overlap is OnNode.
	Node topology.NodeOutput
}

// Injection is a fault that is in effect.
type Injection struct {
	// What says what was done to whom, such as "killed rabbit2, which led ha_queue".
	What string
	// Undo is what Heal does.
	Undo func(context.Context) error
	// Aftermath is what healing has found that a reader of the report must know; empty if nothing.
	Aftermath string
}

func (i *Injection) String() string { return i.What }

// Heal undoes the fault and returns when that is seen to have taken effect, which is before the cluster has
// recovered. It may be called again. Give it a context that outlives an interrupt.
func (i *Injection) Heal(ctx context.Context) error {
	if err := i.Undo(ctx); err != nil {
		return fmt.Errorf("heal (%s): %w", i.What, err)
	}
	return nil
}

// ErrNotHealed says that an injection has failed, and that what it had done could not be undone.
var ErrNotHealed = errors.New("it may still be in effect")

// ErrUnknown says that nobody knows whether a cluster can have a fault, because its engine has not answered.
var ErrUnknown = errors.New("the Docker engine did not answer, so it is not known whether the fault is " +
	"possible")

// unanswered is err, an error of the engine's. It also matches ErrUnknown, unless it is nil or says that
// something does not exist, which is an answer.
func unanswered(err error) error {
	if err == nil || errdefs.IsNotFound(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnknown, err)
}

// errNoImage says that an engine does not have the image with the tools of a fault.
var errNoImage = errors.New("there is no image")

// haveImage returns nil if an engine has one of Warren's images. An error that matches errNoImage says how to
// build it.
func haveImage(ctx context.Context, docker *engine.Client, image string) error {
	_, err := docker.ImageInspect(ctx, image)
	if errdefs.IsNotFound(err) {
		return fmt.Errorf("%w %s: run `warren images --fault-tools`", errNoImage, image)
	}
	return unanswered(err)
}

// Inject runs do, and heals if it fails. If that fails as well, the error matches ErrNotHealed.
func Inject(ctx context.Context, what string, do, heal func(context.Context) error) (*Injection, error) {
	return (&Injection{What: what, Undo: heal}).by(ctx, do)
}

// by is Inject for those who add to what the injection says.
func (i *Injection) by(ctx context.Context, do func(context.Context) error) (*Injection, error) {
	err := do(ctx)
	if err == nil {
		return i, nil
	}
	err = fmt.Errorf("inject (%s): %w", i.What, err)
	healCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stretched(ctx, healTimeout))
	defer cancel()
	if failure := i.Heal(healCtx); failure != nil {
		err = errors.Join(err, fmt.Errorf("%w: %w", ErrNotHealed, failure))
	}
	return nil, err
}

func doNothing(context.Context, *cluster.Cluster, Target) (*Injection, error) {
	return &Injection{What: "did nothing", Undo: func(context.Context) error { return nil }}, nil
}

// checkServing returns nil if a node serves AMQP clients.
func checkServing(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if !c.Serves(ctx, node) {
		return fmt.Errorf("%s does not serve AMQP clients", node.Name)
	}
	return nil
}

// awaitState waits until a container is in a state.
func awaitState(
	ctx context.Context, c *cluster.Cluster, containerName string, want container.ContainerState,
) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		state, err := c.State(ctx, containerName)
		if err == nil && state != want {
			err = fmt.Errorf("container %s is %s and should be %s", containerName, state, want)
		}
		return err
	})
}

// startAll starts containers that do not run, all at once: nodes that were killed together may wait for each
// other.
func startAll(ctx context.Context, c *cluster.Cluster, names ...string) error {
	return parallel.Each(names, func(name string) error {
		if err := c.Start(ctx, name); err != nil {
			return err
		}
		return awaitState(ctx, c, name, container.StateRunning)
	})
}

// Bounds on injecting and healing. They are for a cluster that is slow, not for one that hangs. Bound
// stretches them on a slow machine.
const (
	// effectTimeout is how long a fault may take to be seen. One look may start a command-line tool of RabbitMQ,
	// which took 48 s on an overloaded machine.
	effectTimeout = 2 * time.Minute
	// stopGrace is how long a node may take to drain and stop by itself, as long as its container gives it.
	stopGrace = 3 * time.Minute
	// bootTimeout is how long a node may take to come back and serve.
	bootTimeout = 5 * time.Minute
	// healTimeout bounds healing what a failed injection had done.
	healTimeout = 5 * time.Minute
)

// speedKey is the key of a history.Speed in a context.
type speedKey struct{}

// OnMachine returns a context for faults on a machine of the given speed. Like a deadline, the speed reaches
// every wait under that context. Unlike one, it also reaches the healing after an interrupt.
func OnMachine(ctx context.Context, speed history.Speed) context.Context {
	return context.WithValue(ctx, speedKey{}, speed)
}

// stretched is how long something may take on the machine of ctx. If that was not measured, it is the usual
// time.
func stretched(ctx context.Context, usual time.Duration) time.Duration {
	speed, _ := ctx.Value(speedKey{}).(history.Speed)
	return checker.Limit(usual, speed)
}

// pollEvery is short, because what is measured begins when a fault takes effect.
const pollEvery = 100 * time.Millisecond

// await polls until check returns nil. It gives up after the Bound of the usual time.
func await(ctx context.Context, usual time.Duration, check func(context.Context) error) error {
	return wait.Within(ctx, stretched(ctx, usual), pollEvery, "the effect", check)
}
