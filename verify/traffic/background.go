package traffic

import (
	"context"
	"errors"
	"time"

	"warren/internal/wait"
	"warren/verify/history"
)

// Background describes traffic that runs in the background while an operation is performed on a cluster.
type Background struct {
	Config
	// Name is the scenario name that is recorded in the history.
	Name string
	// Before and After are how long the traffic runs before and after the operation. They ensure that a pause
	// in the traffic is detected even at the very start or end of the operation.
	Before, After time.Duration
	// Timeout limits the wait for the clients to become ready and, separately, the wait for the producers to
	// stop. It does not limit the operation.
	Timeout time.Duration
	// Drain limits the final wait for confirmed messages that have not been delivered yet. That wait ends once
	// no message has arrived for this long.
	Drain time.Duration
}

// Do runs operation while messages are flowing. It returns the history of the traffic, and the number of
// confirmed messages that were not delivered. The error includes the error from operation and any errors
// from the clients.
func (b Background) Do(
	ctx context.Context, operation func() error,
) (h history.History, missing int, err error) {
	recorder := history.NewRecorder(b.Name, PathNames(b.Paths)...)
	flow, err := Start(b.Config, recorder)
	if err != nil {
		return h, 0, err
	}
	defer func() { err = errors.Join(err, flow.Close(context.WithoutCancel(ctx))) }()
	if err := wait.WithTimeout(ctx, b.Timeout, flow.Ready); err != nil {
		return h, 0, err
	}
	recorder.TrafficStarts()
	if err := wait.Sleep(ctx, b.Before); err != nil {
		return h, 0, err
	}
	if err := operation(); err != nil {
		return h, 0, err
	}
	if err := wait.Sleep(ctx, b.After); err != nil {
		return h, 0, err
	}
	recorder.TrafficStops()
	if err := wait.WithTimeout(ctx, b.Timeout, flow.StopProducers); err != nil {
		return h, 0, err
	}
	if missing, err = flow.Drain(ctx, b.Drain); err != nil {
		return h, missing, err
	}
	recorder.Drained()
	return recorder.History(), missing, nil
}
