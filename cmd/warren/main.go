// Command warren deploys and operates a highly available RabbitMQ cluster. It shows the cluster's status,
// applies definitions, sends and receives messages, makes backups, and injects faults to verify that no
// confirmed message is lost.
package main

import (
	"context"
	"os"
	"path/filepath"

	"warren/infra/program"
	"warren/internal/interrupt"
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
		return reportError(context.Background(), os.Stderr, program.ServeProvider())
	}
	ctx, stop := interrupt.Context(context.Background())
	defer stop()
	return runCommandLine(ctx, os.Args[1:], os.Stdout, os.Stderr)
}
