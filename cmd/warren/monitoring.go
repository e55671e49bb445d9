package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"warren/internal/atomicfile"
	"warren/topology/monitoring"
)

func newMonitoring(opts *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "monitoring",
		Short: "Integrate the stack with your own Prometheus and Grafana",
		Long: `Integrate the stack with a Prometheus and a Grafana that you already run. To have Warren deploy the
monitoring instead, use the warren:monitoring setting.`,
		Example: `  # Write the configuration files for your Prometheus and Grafana
  warren monitoring export --stack prod`,
	}
	cmd.AddCommand(newMonitoringExport(opts))
	return cmd
}

func newMonitoringExport(opts *options) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Write scrape jobs, alert rules and dashboards to files",
		Long: `Write configuration files for your own Prometheus and Grafana:

  warren-STACK.scrape.yml   scrape jobs, for scrape_config_files
  warren-STACK.rules.yml    alert rules, for rule_files
  warren-STACK.ca.pem       the CA certificate, if the stack uses TLS
  warren-STACK.*.json       dashboards to import into Grafana

If the stack runs on a single Docker engine, attach the Prometheus container to the stack's network,
because the metrics are only reachable there. If it runs on several hosts, Prometheus scrapes the
hosts' addresses.`,
		Example: `  # Write the files to ./monitoring
  warren monitoring export --stack prod

  # Write them to the configuration directory of Prometheus
  warren monitoring export --stack prod --dir /etc/prometheus/warren`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			outputs, err := opts.readOutputs(cmd.Context())
			if err != nil {
				return err
			}
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return err
			}
			files := monitoring.ExportFiles(outputs)
			for _, name := range slices.Sorted(maps.Keys(files)) {
				path := filepath.Join(dir, name)
				if err := atomicfile.Write(path, []byte(files[name]), 0o644); err != nil {
					return err
				}
				fmt.Fprintln(cmd.OutOrStdout(), path)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "monitoring", "`DIRECTORY` to write the files to")
	return cmd
}
