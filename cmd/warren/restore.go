package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/operate/cluster"
)

func newRestore(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "restore FILE...",
		Short: "Create what export has written, in an empty cluster",
		Long: "Create what `warren export` has written, in an empty cluster. If the cluster has queues or users " +
			"of its own,\nnothing is changed. Use `warren declare FILE` there.\n\nUsers get the stack's passwords. " +
			"A user that the stack does not know gets a random password, until you set\none.\n\n" +
			"If it was interrupted, run it again.",
		Args: cobra.MinimumNArgs(1),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
			state, err := live.Read(cmd.Context(), c)
			if err != nil {
				return err
			}
			desired, err := desiredBy(state, files)
			if err != nil {
				return err
			}
			if there := state.Foreign(desired); len(there) > 0 {
				return fmt.Errorf("the cluster is not empty: it has %s; use `warren declare` to add to it",
					strings.Join(there, ", "))
			}
			results, err := state.Apply(cmd.Context(), desired, live.Options{
				Passwords: state.WithRandomPasswords(live.Passwords(c.Outputs()), desired), Trial: trialOf(cmd, c),
			})
			return errors.Join(opts.printResults(cmd.OutOrStdout(), results), err)
		}),
	}
}
