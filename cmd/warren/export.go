package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/internal/atomicfile"
	"warren/operate/cluster"
	"warren/topology/monitoring"
)

func newExport(opts *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export (definitions | monitoring)",
		Short: "Export the cluster's definitions or its monitoring configuration",
		Long:  "Export the cluster's definitions, or the configuration for your own Prometheus and Grafana.",
		Example: `  # Save the definitions to a file
  warren export definitions >definitions.yaml`,
	}
	addSubcommands(cmd, newExportDefinitions(opts), newExportMonitoring(opts))
	return cmd
}

func newExportDefinitions(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "definitions",
		Short: "Print the cluster's definitions, without passwords",
		Long: `Print the definitions of the running cluster: its virtual hosts, users, permissions, limits, exchanges,
queues, bindings, parameters and policies. "warren declare" and "warren restore" can read the output.

The output does not include messages, passwords or Warren's own users. A password inside a URI is
replaced with a ${NAME} placeholder.`,
		Example: `  # Save the definitions to a file
  warren export definitions --stack prod >definitions.yaml`,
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

func newExportMonitoring(opts *options) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "monitoring",
		Short: "Write scrape jobs, alert rules and dashboards to files",
		Long: `Write configuration files for your own Prometheus and Grafana:

  warren-STACK.scrape.yml   scrape jobs, for scrape_config_files
  warren-STACK.rules.yml    alert rules, for rule_files
  warren-STACK.ca.pem       the CA certificate, if the stack uses TLS
  warren-STACK.*.json       dashboards to import into Grafana

If the stack runs on a single Docker engine, attach the Prometheus container to the stack's network,
because the metrics are only reachable there. If it runs on several hosts, Prometheus scrapes the
hosts' addresses.

To have Warren deploy the monitoring instead, use the warren:monitoring setting.`,
		Example: `  # Write the files to ./monitoring
  warren export monitoring --stack prod

  # Write them to the configuration directory of Prometheus
  warren export monitoring --stack prod --dir /etc/prometheus/warren`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			outputs, err := opts.readOutputs(cmd.Context())
			if err != nil {
				return err
			}
			paths, err := writeFiles(dir, monitoring.ExportFiles(outputs))
			for _, path := range paths {
				fmt.Fprintln(cmd.OutOrStdout(), path)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "monitoring", "`DIRECTORY` to write the files to")
	return cmd
}

// writeFiles writes world-readable files to dir, which it creates if necessary, and returns their paths.
func writeFiles(dir string, contentByName map[string]string) (paths []string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(contentByName)) {
		path := filepath.Join(dir, name)
		if err := atomicfile.Write(path, []byte(contentByName[name]), 0o644); err != nil {
			return paths, err
		}
		paths = append(paths, path)
	}
	return paths, nil
}
