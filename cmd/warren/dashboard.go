package main

import (
	"context"
	"fmt"
	"net"

	"github.com/spf13/cobra"

	"warren/internal/httpserver"
	"warren/operate/cluster"
	"warren/operate/dashboard"
	"warren/operate/doctor"
	"warren/operate/prometheus"
	"warren/topology/monitoring"
)

func newDashboard(opts *options) *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Serve a web dashboard with the cluster's topology, alerts and live charts",
		Long: `Serve a web dashboard that shows the cluster's topology, its alerts and live charts. The command runs
until you interrupt it. It requires the warren:monitoring setting.

The dashboard has no login, so anyone who can reach the --listen address can see it.`,
		Example: `  # Serve the dashboard at http://127.0.0.1:8900
  warren dashboard

  # Use another port
  warren dashboard --stack prod --listen 127.0.0.1:9000`,
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			ctx := cmd.Context()
			prometheusClient, err := prometheus.NewClient(c.Outputs())
			if err != nil {
				return err
			}
			watcher := doctor.Watcher{Cluster: c}
			server := dashboard.Server{
				Stack: monitoring.FromOutputs(c.Outputs()), Source: prometheusClient,
				Observe: func(ctx context.Context) (dashboard.Diagram, error) {
					status, err := watcher.Check(ctx)
					return dashboard.NewDiagram(status), err
				},
			}
			listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen: %w", err)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "The dashboard of stack %s is at http://%s\n", c.Stack(), listener.Addr())
			return httpserver.Serve(ctx, listener, server.Handler())
		}),
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8900", "`ADDRESS` to serve the dashboard on")
	return cmd
}
