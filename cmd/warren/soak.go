package main

import (
	"cmp"
	"os"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

func newSoak(opts *options) *cobra.Command {
	v := &verifyFlags{options: opts}
	var cfg scenario.SoakConfig
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Inject random faults for hours, and watch for lost messages and leaks",
		Long: `Inject random, overlapping faults into the running cluster while messages flow, and check each round as
"warren verify" does. The run also fails if the memory usage of a node or of the clients keeps growing.

Never run it against a cluster in use, because the faults disrupt all clients. If you press Ctrl-C, the
command heals the cluster before it exits.`,
		Example: `  # Run overnight
  warren soak --for 8h

  # Repeat the faults of an earlier run by reusing its seed
  warren soak --for 1h --seed 7`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			workload, err := v.selectWorkload()
			if err != nil {
				return err
			}
			if v.workload != "" {
				cfg.Workloads = []traffic.Workload{workload}
			}

			stopNotice := interrupt.PrintNoticeOnCancel(cmd.Context(), os.Stderr)
			defer stopNotice()
			c, err := v.openHealed(cmd.Context())
			if err != nil {
				return err
			}
			defer c.Close()

			v.seed = cmp.Or(v.seed, newSeed())
			cfg.Rig = v.newRig(c, workload)
			cfg.Seed = v.seed
			// The total of 0 means that the number of scenarios is not known in advance.
			cfg.Suite, err = v.suite(cfg.Rig, 0)
			if err != nil {
				return err
			}
			run, err := scenario.Soak(cmd.Context(), cfg)
			return v.finish(cmd.Context(), cmd.OutOrStdout(), run, err)
		},
	}
	flags := cmd.Flags()
	flags.DurationVar(&cfg.Duration, "for", time.Hour, "total duration of the run")
	flags.DurationVar(&cfg.Round, "round", 2*time.Minute, "duration of each round")
	flags.IntVar(&cfg.MaxImpaired, "overlap", 1, "maximum number of nodes that are impaired at the same time")
	flags.Uint64Var(&v.seed, "seed", 0,
		"random seed for the first round (default: a new seed, which is printed)")
	v.addTrafficFlags(cmd, "")
	flags.Lookup("workload").Usage += " (default: a different workload in each round)"
	return cmd
}
