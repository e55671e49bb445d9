package main

import (
	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/operate/cluster"
)

func newExport(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "export",
		Short: "Print the cluster's queues, users and policies as a file, without passwords",
		Long: "Print what the running cluster has, as a file that `warren declare` and `warren restore` read: " +
			"virtual hosts,\nusers, rights, limits, exchanges, queues, bindings, parameters and " +
			"policies.\n\nMessages and passwords are not in it. Passwords in addresses are written as ${NAME}. " +
			"Warren's own users\nare left out.",
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			state, err := live.Read(cmd.Context(), c)
			if err != nil {
				return err
			}
			text, err := state.Export()
			if err != nil {
				return err
			}
			_, err = cmd.OutOrStdout().Write(text)
			return err
		}),
	}
}
