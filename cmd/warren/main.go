// Command warren deploys a stack and works with it: it shows the cluster's state, declares the application's
// queues, sends and receives messages, injects faults and judges what became of the messages.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"warren/infra/program"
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
	if filepath.Base(os.Args[0]) == program.ProviderFile {
		return exitStatus(context.Background(), program.ServeProvider())
	}
	ctx, stop := interrupt.Context(context.Background())
	defer stop()
	return exitStatus(ctx, newRoot().ExecuteContext(ctx))
}

// exitStatus prints an error, if there is one, and returns the status to end with.
func exitStatus(ctx context.Context, err error) int {
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "warren:", err)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return exitInterrupted
	}
	return exitFailure
}
