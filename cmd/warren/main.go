// Command warren deploys and operates a highly available RabbitMQ cluster. It shows the cluster's status,
// applies definitions, sends and receives messages, makes backups, and injects faults to verify that no
// confirmed message is lost.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"warren/infra/program"
	"warren/internal/interrupt"
	"warren/internal/terminal"
)

// The exit statuses other than 0. By shell convention, 130 means that the command was interrupted.
const (
	exitFailure     = 1
	exitInterrupted = 130
)

func main() {
	os.Exit(run())
}

// run runs the command and returns the exit status. It is separate from main because os.Exit does not run
// deferred calls.
func run() int {
	// When this binary is installed under the name of Warren's Pulumi provider plugin, it acts as that plugin
	// instead of as the command-line tool.
	if filepath.Base(os.Args[0]) == program.ProviderFile {
		return exitStatus(context.Background(), program.ServeProvider())
	}
	ctx, stop := interrupt.Context(context.Background())
	defer stop()
	return exitStatus(ctx, newRoot().ExecuteContext(ctx))
}

// exitStatus prints err, if it is not nil, and returns the corresponding exit status.
func exitStatus(ctx context.Context, err error) int {
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "warren:", terminal.EscapeLines(err.Error())) // It can quote names from clients.
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return exitInterrupted
	}
	return exitFailure
}
