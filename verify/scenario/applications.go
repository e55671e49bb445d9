package scenario

import (
	"context"
	"time"

	"warren/internal/wait"
	"warren/verify/checker"
	"warren/verify/history"
)

// recentService is how lately a client of the applications must have been served to count as working. It
// spans several messages, so that a scenario does not wait for clients that work.
const recentService = time.Second

// awaitApplications waits until a healthy cluster serves every client of the applications, or until the limit
// for that has passed. Exceeding the limit is not an error here, because the checker finds it in the history.
func (e *execution) awaitApplications(ctx context.Context) error {
	deadline := e.recorder.Now() + checker.ApplicationLimit(e.Speed)
	return e.awaitClients(ctx, func(_ history.Application, lastServed, now time.Duration) bool {
		if lastServed == 0 { // A client that was refused before the first fault is not waited for again.
			return e.faultsBegan || now > deadline
		}
		return now-lastServed < recentService || now > deadline
	})
}

// awaitApplicationsDuringFault does for the applications what awaitConfirms does for the producers.
func (e *execution) awaitApplicationsDuringFault(
	ctx context.Context, expect checker.Expectation, injected time.Duration,
) error {
	if !expect.ServesApplications {
		return nil
	}
	limit := expect.ScaledTo(e.Speed).MaxOutage[history.LoadBalancer]
	return e.awaitClients(ctx, func(a history.Application, lastServed, now time.Duration) bool {
		isWorking := lastServed > max(injected, now-recentService)
		return a.Path != history.LoadBalancer || lastServed == 0 || isWorking || now-lastServed > limit
	})
}

// awaitClients waits until isSettled is true for all clients of the applications at once. lastServed is 0 for
// a client that has never been served.
func (e *execution) awaitClients(
	ctx context.Context, isSettled func(a history.Application, lastServed, now time.Duration) bool,
) error {
	for {
		now := e.recorder.Now()
		allSettled := true
		for a, lastServed := range e.recorder.LastServed() {
			allSettled = allSettled && isSettled(a, lastServed, now)
		}
		if allSettled {
			return nil
		}
		if err := wait.Sleep(ctx, confirmPollInterval); err != nil {
			return err
		}
	}
}
