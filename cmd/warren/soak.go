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
		Short: "Break the cluster at random for hours, and watch its memory",
		Long: "Break the running cluster with random, overlapping faults while messages flow, and judge each " +
			"round as\n`warren verify` does. It also fails if the memory of a node or of the clients " +
			"grows.\n\nNever run it against a cluster in use: it hits all clients. Ctrl-C repairs the cluster first.",
		Example: "  warren soak --for 1h --seed 7",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			workload, err := v.checkTraffic()
			if err != nil {
				return err
			}
			if v.workload != "" {
				cfg.Workloads = []traffic.Workload{workload}
			}
			defer interrupt.Explain(cmd.Context(), os.Stderr)()
			c, done, err := v.openHealed(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			v.seed = cmp.Or(v.seed, newSeed())
			cfg.Rig, cfg.Seed = v.rig(c, workload), v.seed
			if cfg.Suite, err = v.suite(cfg.Rig, 0); err != nil {
				return err
			}
			run, err := scenario.Soak(cmd.Context(), cfg)
			return v.finish(cmd.Context(), cmd.OutOrStdout(), run, err)
		},
	}
	flags := cmd.Flags()
	flags.DurationVar(&cfg.For, "for", time.Hour, "how long to go on")
	flags.DurationVar(&cfg.Round, "round", 2*time.Minute, "how long each round takes")
	flags.IntVar(&cfg.MaxImpaired, "overlap", 1, "how many nodes may be impaired at once")
	flags.Uint64Var(&v.seed, "seed", 0, "seed of the first plan (default: a new one, which is printed)")
	v.trafficFlags(cmd, "")
	flags.Lookup("workload").Usage += " (default: each round takes the next one)"
	return cmd
}
