package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/doctor"
)

// errUnhealthy makes the exit status say what the table has said already.
var errUnhealthy = errors.New("the cluster is not healthy")

func newStatus(opts *options) *cobra.Command {
	var watch, spread, queues bool
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show nodes, queues, load balancer and sidecars, and what is wrong",
		Long: "Show nodes, queues, load balancers and sidecars, and what is wrong.\n\n" +
			"Queues are counted by type. Those with a problem are listed, and all with --queues.\n" +
			"The exit status is 1 if there is a failure. Warnings do not count.",
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			out := cmd.OutOrStdout()
			shown := display{json: opts.json, queues: queues}
			if watch {
				return watchStatus(cmd.Context(), out, c, every, shown)
			}
			answered := explainDelay(cmd.ErrOrStderr())
			status, err := doctor.Observe(cmd.Context(), c)
			answered()
			if err != nil {
				return err
			}
			if spread {
				if status.Spread, err = doctor.MeasureSpread(cmd.Context(), c); err != nil {
					return err
				}
			}
			if err := shown.status(out, status, fetchAlerts(cmd.Context(), c.Outputs())); err != nil {
				return err
			}
			if !status.Healthy() {
				return errUnhealthy
			}
			return nil
		}),
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh the status until interrupted")
	cmd.Flags().BoolVar(&queues, "queues", false, "list all queues")
	cmd.Flags().BoolVar(&spread, "spread", false, "open connections through the load balancer, and show where "+
		"they land")
	cmd.MarkFlagsMutuallyExclusive("watch", "spread")
	cmd.Flags().DurationVar(&every, "every", 2*time.Second, "time between two refreshes, with --watch")
	return cmd
}

// explainDelay tells a person at a terminal why nothing is shown yet, unless stop is called soon.
func explainDelay(out io.Writer) (stop func() bool) {
	return time.AfterFunc(cluster.RequestTimeout, func() {
		if terminal.Is(out) {
			fmt.Fprintln(out, "Waiting for the nodes to answer. If they are busy, this can take a minute.")
		}
	}).Stop
}

// watchStatus shows the status until ctx ends. A terminal is cleared before each; JSON is one document
// after another.
func watchStatus(
	ctx context.Context, out io.Writer, c *cluster.Cluster, every time.Duration, shown display,
) error {
	if err := positive("every", every); err != nil {
		return err
	}
	clear := ""
	if !shown.json && terminal.Is(out) {
		clear = "\x1b[H\x1b[2J" // cursor home, erase display
	}
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		status, err := doctor.Observe(ctx, c)
		if ctx.Err() != nil {
			return nil // being interrupted is how watching ends
		}
		if err != nil {
			return err
		}
		var screen strings.Builder
		screen.WriteString(clear)
		if err := shown.status(&screen, status, fetchAlerts(ctx, c.Outputs())); err != nil {
			return err
		}
		if _, err := io.WriteString(out, screen.String()); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// display says how a status is shown.
type display struct {
	json bool
	// queues lists all queues, whatever is wrong with them and however many they are.
	queues bool
}

func (d display) status(out io.Writer, status doctor.Status, alerts firingAlerts) error {
	if !d.json {
		if err := PrintStatus(out, status, d.queues); err != nil {
			return err
		}
		return alerts.Print(out, status.Time)
	}
	return printJSON(out, struct {
		doctor.Status
		Healthy  bool             `json:"healthy"`
		Problems []doctor.Problem `json:"problems"`
		firingAlerts
	}{status, status.Healthy(), slices.Concat([]doctor.Problem{}, status.Problems()), alerts})
}
