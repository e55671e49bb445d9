// Command warren-lab is a tool for Warren's developers. It runs the benchmarks and simulates several hosts
// on one machine. Build it with `make bin/warren-lab`.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/internal/testimage"
)

func main() {
	// The list of benchmarks depends on the image, so this check cannot wait until a command runs.
	cobra.CheckErr(testimage.Prepare(context.Background()))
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
		Use:   "warren-lab",
		Short: "Run benchmarks and simulate hosts for Warren development",
		Example: "  warren-lab bench --list\n" +
			"  warren-lab hosts up 3 > Pulumi.lab.yaml",
		SilenceErrors: true, // main prints the error.
		PersistentPreRun: func(cmd *cobra.Command, _ []string) {
			cmd.SilenceUsage = true // The arguments are valid, so later errors are not usage errors.
		},
	}
	root.AddCommand(newBench(), newHosts())
	return root
}
