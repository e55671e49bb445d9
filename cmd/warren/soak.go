package main

import (
	"time"

	"github.com/spf13/cobra"

	"warren/topology"
	"warren/verify"
	"warren/verify/report"
)

func newSoak(opts *options) *cobra.Command {
	v := &verifyFlags{options: opts}
	var total time.Duration
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Inject random faults for hours, and watch for lost messages and leaks",
		Long: `Inject random, overlapping faults into the running cluster while messages flow, and check each round as
"warren verify" does. The run also fails if the memory usage of a node or of the clients keeps growing.

Never run it against a cluster in use, because the faults disrupt all clients. If you press Ctrl-C, the
command heals the cluster before it exits.`,
		Example: `  # Run overnight
  warren soak --duration 8h

  # Repeat the faults of an earlier run by reusing its seed
  warren soak --duration 1h --seed 7`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			v.settings.Overlap = &v.overlap // Unlike in `warren verify`, -1 is not valid.
			settings, err := v.verifyOptions(cmd)
			if err != nil {
				return err
			}
			return v.runAndPrint(cmd, func(outputs topology.Outputs) (report.Run, error) {
				return verify.Soak(cmd.Context(), outputs, total, settings)
			})
		},
	}
	flags := cmd.Flags()
	flags.DurationVar(&total, "duration", time.Hour, "total duration of the run")
	flags.DurationVar(&v.settings.Duration, "round-duration", verify.DefaultOverlapDuration,
		"duration of each round")
	flags.IntVar(&v.overlap, "overlap", 1, "maximum number of nodes that are impaired at the same time")
	flags.Uint64Var(&v.settings.Seed, "seed", 0,
		"random seed for the first round (default: a new seed, which is printed)")
	v.addTrafficFlags(cmd, "")
	flags.Lookup("workload").Usage += " (default: a different workload in each round)"
	return cmd
}
