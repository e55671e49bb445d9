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

// These errors make `warren status` and `warren doctor` exit with status 1 after they have printed a failure.
var (
	errUnhealthy  = errors.New("the cluster is not healthy")
	errNotChecked = errors.New("some checks could not be made, so the health of the cluster is unknown")
)

// healthError returns the error that sums up the kinds of the failures that a command has printed, or nil if
// there are none. A check that could not be made fails the command, but does not make the cluster unhealthy.
func healthError(failures []doctor.Kind) error {
	switch {
	case len(failures) == 0:
		return nil
	case slices.ContainsFunc(failures, func(kind doctor.Kind) bool { return kind != doctor.NotChecked }):
		return errUnhealthy
	default:
		return errNotChecked
	}
}

// exitStatusHelp explains the exit status that `warren status` and `warren doctor` have in common.
const exitStatusHelp = `The exit status is 1 if clients are not served, if redundancy is lost,
if messages are stuck without a dead-letter route or were recently dropped at RabbitMQ's default
delivery limit, or if that could not be checked. Warnings, such as advice or a limit that has been
reached, do not affect it. Neither do the drops that an application has asked for.`

func newStatus(opts *options) *cobra.Command {
	var watch, measureSpread, listAllQueues bool
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the nodes, queues and load balancers",
		Long: `Show the state of the nodes, queues, load balancers and sidecars (the monitoring and keepalived
containers), followed by RabbitMQ's counts of dropped messages, any problems and firing alerts.

The command uses what the agents and RabbitMQ already know, so it is cheap on a large cluster. It also
logs in as the administrator, to check that a client is served. With --watch, that check and the
counts of dropped and stuck messages are repeated every 30 seconds.

Run "warren doctor" to look inside the nodes, and for an explanation of the problems.

Queues are summarized by type. If there are more than ten, only the queues with a problem are listed,
unless you pass --queues. That also shows the rates of the queues with traffic, starting with the queue
that grows fastest. The rates are RabbitMQ's estimates for the last few seconds, and include exclusive queues.

With --json, the key "health" is "healthy", "unhealthy", or "unknown" if a check could not be made.

` + exitStatusHelp,
		Example: `  # Check the health of a cluster
  warren status --stack prod

  # Follow a rolling restart or an outage
  warren status --watch

  # List every queue
  warren status --queues`,
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			out := cmd.OutOrStdout()
			format := statusFormat{json: opts.json, allQueues: listAllQueues}
			if watch {
				return watchStatus(cmd.Context(), out, cmd.ErrOrStderr(), c, interval, format)
			}

			stopNotice := printNoticeIfSlow(cmd.ErrOrStderr())
			status, err := doctor.Check(cmd.Context(), c)
			stopNotice()
			if err != nil {
				return err
			}
			if measureSpread {
				status.Spread, err = doctor.MeasureSpread(cmd.Context(), c)
				if err != nil {
					return err
				}
			}

			alerts := fetchAlerts(cmd.Context(), c.Outputs())
			format = format.withRates(cmd.Context(), c, cmd.ErrOrStderr())
			if err := format.print(out, status, alerts); err != nil {
				return err
			}
			return statusError(status)
		}),
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh the status until interrupted")
	cmd.Flags().BoolVar(&listAllQueues, "queues", false, "list all queues, and their rates")
	cmd.Flags().BoolVar(&measureSpread, "check-balancing", false,
		"open test connections through the load balancer, and show which nodes they reach")
	cmd.MarkFlagsMutuallyExclusive("watch", "check-balancing")
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "refresh interval for --watch")
	return cmd
}

// printNoticeIfSlow prints a notice if the nodes are slow to respond and out is a terminal. Call stop once
// they have responded.
func printNoticeIfSlow(out io.Writer) (stop func() bool) {
	return time.AfterFunc(cluster.RequestTimeout, func() {
		if terminal.Is(out) {
			fmt.Fprintln(out, "Waiting for the nodes to respond. If they are busy, this can take a minute.")
		}
	}).Stop
}

// watchStatus prints the status repeatedly until ctx is done. It clears a terminal before each refresh.
// With --json, it prints a sequence of JSON documents.
func watchStatus(
	ctx context.Context, out, errOut io.Writer, c *cluster.Cluster, interval time.Duration,
	format statusFormat,
) error {
	if err := checkPositive("interval", interval); err != nil {
		return err
	}
	clearScreen := ""
	if !format.json && terminal.Is(out) {
		clearScreen = "\x1b[H\x1b[2J" // cursor home, erase display
	}
	watcher := doctor.Watcher{Cluster: c}
	for {
		status, err := watcher.Check(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // An interrupt is the normal way to stop watching.
		}
		if err != nil {
			return err
		}
		var screen strings.Builder
		screen.WriteString(clearScreen)
		format = format.withRates(ctx, c, errOut)
		if err := format.print(&screen, status, fetchAlerts(ctx, c.Outputs())); err != nil {
			return err
		}
		if _, err := io.WriteString(out, screen.String()); err != nil {
			return err
		}
		// The pause begins after the refresh, so that a large cluster is not observed without a break.
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		}
	}
}

// statusFormat selects how a status is printed.
type statusFormat struct {
	json bool
	// allQueues lists every queue and every problem. Otherwise, a long list of queues is reduced to those with
	// a problem.
	allQueues bool
	// rates contains the rates of the queues that have traffic.
	rates []cluster.QueueRates
}

func (d statusFormat) print(out io.Writer, status doctor.Status, alerts firingAlerts) error {
	if !d.json {
		if err := printStatus(out, status, d.allQueues); err != nil {
			return err
		}
		return errors.Join(printRates(out, d.rates), alerts.Print(out, status.Time))
	}
	// The problems are appended to an empty slice, so that "no problems" is encoded as [] instead of null.
	problems := append([]doctor.Problem{}, status.Problems()...)
	health := map[error]string{nil: "healthy", errUnhealthy: "unhealthy", errNotChecked: "unknown"}
	return printJSON(out, struct {
		doctor.Status
		Healthy  bool                 `json:"healthy"`
		Health   string               `json:"health"`
		Problems []doctor.Problem     `json:"problems"`
		Rates    []cluster.QueueRates `json:"rates,omitempty"`
		Support  string               `json:"supportNote,omitempty"`
		firingAlerts
	}{status, status.Healthy(), health[statusError(status)], problems, d.rates, status.SupportNote(), alerts})
}

// statusError returns the [healthError] of a status.
func statusError(status doctor.Status) error {
	var failures []doctor.Kind
	for _, problem := range status.Problems() {
		if problem.Severity == doctor.Failure {
			failures = append(failures, problem.Kind)
		}
	}
	return healthError(failures)
}

// withRates returns the format with the queues' current rates, if it lists all queues. They only add detail,
// so a failure to read them is a warning.
func (d statusFormat) withRates(ctx context.Context, c *cluster.Cluster, warnings io.Writer) statusFormat {
	if d.allQueues {
		var err error
		if d.rates, err = c.QueueRates(ctx); err != nil {
			fmt.Fprintln(warnings, "warning: the rates could not be read:", terminal.Escape(err.Error()))
		}
	}
	return d
}
