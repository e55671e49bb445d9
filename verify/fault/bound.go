package fault

import (
	"context"
	"time"

	"warren/internal/wait"
	"warren/verify/checker"
	"warren/verify/history"
)

// Bounds on injecting and healing. They are for a cluster that is slow, not for one that hangs. Bound
// stretches them on a slow machine.
const (
	// Timeout is how long a fault may take to be seen. One look may start a command-line tool of RabbitMQ,
	// which took 48 s on an overloaded machine.
	Timeout = 2 * time.Minute
	// StopGrace is how long a node may take to drain and stop by itself, as long as its container gives it.
	StopGrace = 3 * time.Minute
	// BootTimeout is how long a node may take to come back and serve.
	BootTimeout = 5 * time.Minute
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

// Bound is how long something may take on the machine of ctx. If that was not measured, it is the usual time.
func Bound(ctx context.Context, usual time.Duration) time.Duration {
	speed, _ := ctx.Value(speedKey{}).(history.Speed)
	return checker.Limit(usual, speed)
}

// pollEvery is short, because what is measured begins when a fault takes effect.
const pollEvery = 100 * time.Millisecond

// Await polls until check returns nil. It gives up after the Bound of the usual time.
func Await(ctx context.Context, usual time.Duration, check func(context.Context) error) error {
	return wait.Within(ctx, Bound(ctx, usual), pollEvery, "the effect", check)
}
