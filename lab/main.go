// Command warren-lab is for those who work on Warren: it runs the benchmarks, and simulates several hosts on
// one machine. `make bin/warren-lab` builds it.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
)

func main() {
	ctx, stop := interrupt.Context(context.Background())
	err := newRoot().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "warren-lab:", err)
		os.Exit(1)
	}
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "warren-lab",
		Short:         "Benchmarks and simulated hosts, for those who work on Warren",
		SilenceErrors: true, // main prints them
		PersistentPreRun: func(cmd *cobra.Command, _ []string) {
			cmd.SilenceUsage = true // from here on an error is not a matter of usage
		},
	}
	root.AddCommand(newBench(), newHosts())
	return root
}
