package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/observe"
	"warren/internal/progress"
	"warren/operate/cluster"
	"warren/operate/maintenance"
	"warren/topology"
)

// nodeOrAll returns an argument validator that accepts either the name of one node, or --all without any
// arguments.
func nodeOrAll(all *bool) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if *all && len(args) == 0 || !*all && len(args) == 1 {
			return nil
		}
		return errors.New("specify one node, such as rabbit1, or pass --all")
	}
}

func newStop(opts *options) *cobra.Command {
	var all, yes, acceptLoss bool
	var silence time.Duration
	cmd := &cobra.Command{
		Use:   "stop NODE | --all",
		Short: "Stop a node, or the whole cluster, for maintenance",
		Long: `Stop a node safely. The command waits until the cluster can spare the node, silences its alerts,
transfers its queue leaders to other nodes, and stops it. The node stays stopped, even after a reboot,
until you run "warren start" or "warren up".

The command refuses to stop a node if another node is down, or if a queue would lose its majority. If
the node hosts classic queues, the command lists them and asks for confirmation. If the stop would discard
messages, the command waits for their consumers, or refuses unless you pass --accept-loss.

With --all, all nodes stop at once. Clients must wait until the cluster is started again.`,
		Example: `  # Stop one node before you reboot its host
  warren stop rabbit2

  # Stop the whole cluster without a prompt, and silence its alerts for up to eight hours
  warren stop --all --yes --silence 8h`,
		Args: nodeOrAll(&all),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, args []string) error {
			if err := checkNotNegative("silence", silence); err != nil {
				return err
			}
			stopOptions := maintenance.StopOptions{Silence: silence, AcceptLoss: acceptLoss}
			if !yes {
				stopOptions.Confirm = func(question string) error { return confirm(cmd, false, question) }
			}
			stopped, err := stopNodes(cmd, c, args, stopOptions)
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			return opts.print(out, stopped, func() error {
				startArg := "--all"
				if !all {
					startArg = stopped.Nodes[0]
				}
				fmt.Fprintf(out, "Stopped %s. Run `warren start %s%s` after the maintenance.\n",
					strings.Join(stopped.Nodes, ", "), startArg, stackFlag(opts.stack))
				if !stopped.SilencedUntil.IsZero() {
					fmt.Fprintf(out, "Alerts are silenced until you do, or until %s at the latest.\n",
						stopped.SilencedUntil.Format(timeLayout))
				}
				return nil
			})
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "stop all nodes")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation before making queues unavailable")
	addAcceptLossFlag(cmd, &acceptLoss)
	cmd.Flags().DurationVar(&silence, "silence", 4*time.Hour, "maximum time to silence the alerts for")
	return cmd
}

// addAcceptLossFlag adds the flag that overrules an [observe.LossError] to a command.
func addAcceptLossFlag(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, observe.AcceptLossFlag, false,
		"continue even if that discards messages, such as transient messages when their node restarts")
}

// stopNodes stops the node named in args, or all nodes if args is empty.
func stopNodes(
	cmd *cobra.Command, c *cluster.Cluster, args []string, stopOptions maintenance.StopOptions,
) (maintenance.StopResult, error) {
	m := maintenance.Maintenance{Cluster: c, Progress: progress.To(cmd.ErrOrStderr())}
	if len(args) == 0 {
		return m.StopAll(cmd.Context(), stopOptions)
	}
	node, err := c.Node(args[0])
	if err != nil {
		return maintenance.StopResult{}, err
	}
	return m.Stop(cmd.Context(), node, stopOptions)
}

func newStart(opts *options) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "start NODE | --all",
		Short: "Start a node, or the whole cluster, after maintenance",
		Long: `Start a stopped node and wait until its replicas have caught up. The command then rebalances the
leaders of all quorum queues, and removes the alert silences that "warren stop" created.

Nodes that are already running are not restarted.`,
		Example: `  # Start one node after maintenance
  warren start rabbit2

  # Start all stopped nodes, or just rebalance the leaders if none is stopped
  warren start --all`,
		Args: nodeOrAll(&all),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, args []string) error {
			nodes := c.Nodes()
			if !all {
				node, err := c.Node(args[0])
				if err != nil {
					return err
				}
				nodes = []topology.NodeOutput{node}
			}
			m := maintenance.Maintenance{Cluster: c, Progress: progress.To(cmd.ErrOrStderr())}
			started, err := m.Start(cmd.Context(), nodes)
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			return opts.print(out, started, func() error {
				var leaders []string
				for _, node := range c.Nodes() {
					leaders = append(leaders, fmt.Sprintf("%d on %s", started.Leaders[node.Name], node.Name))
				}
				_, err := fmt.Fprintf(out, "Started %s. Leaders of quorum queues: %s.\n",
					strings.Join(started.Nodes, ", "), strings.Join(leaders, ", "))
				return err
			})
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "start all nodes")
	return cmd
}

// endMaintenance is called after a deployment, which starts any stopped nodes again. It removes the alert
// silences that `warren stop` created for the nodes that are now serving clients.
func (o *options) endMaintenance(cmd *cobra.Command) error {
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	m := maintenance.Maintenance{Cluster: c, Progress: progress.To(cmd.ErrOrStderr())}
	return m.EndSilences(cmd.Context())
}
