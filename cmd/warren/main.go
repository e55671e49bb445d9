// Command warren deploys a stack and works with it: it shows the cluster's state, declares the application's
// queues, sends and receives messages, injects faults and judges what became of the messages.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"warren/internal/interrupt"
)

// Exit statuses: 0 all is well, 1 something is wrong or failed, 130 interrupted by a signal, as a shell
// counts it.
const (
	exitFailure     = 1
	exitInterrupted = 130
)

func main() {
	os.Exit(run())
}

// run keeps os.Exit out of the way of deferred calls.
func run() int {
	ctx, stop := interrupt.Context(context.Background())
	defer stop()

	err := newRoot().ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "warren:", err)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return exitInterrupted
	}
	return exitFailure
}
