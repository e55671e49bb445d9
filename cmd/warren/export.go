package main

import (
	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/operate/cluster"
)

func newExport(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "export",
		Short: "Print the cluster's definitions, without passwords",
		Long: `Print the definitions of the running cluster: its virtual hosts, users, permissions, limits, exchanges,
queues, bindings, parameters and policies. "warren declare" and "warren restore" can read the output.

The output does not include messages, passwords or Warren's own users. A password inside a URI is
replaced with a ${NAME} placeholder.`,
		Example: `  # Save the definitions to a file
  warren export --stack prod >definitions.yaml`,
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
