package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/progress"
	"warren/operate/cluster"
	"warren/operate/maintenance"
	"warren/topology"
)

// nodeOrAll accepts the name of one node, or no argument together with --all.
func nodeOrAll(all *bool) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if *all && len(args) == 0 || !*all && len(args) == 1 {
			return nil
		}
		return errors.New("name one node, such as rabbit1, or pass --all")
	}
}

func newStop(opts *options) *cobra.Command {
	var all, yes bool
	var silence time.Duration
	cmd := &cobra.Command{
		Use:   "stop NODE | --all",
		Short: "Stop a node, or the whole cluster, for maintenance",
		Long: "Wait until the cluster can spare a node, silence its alerts, transfer its leaders and stop it. " +
			"The node\nstays stopped, even across a reboot, until `warren start` or `warren up`.\n\n" +
			"The stop is refused if another node is down, or if a queue would lose its majority. If the node has\n" +
			"classic queues, they are listed and you are asked first.\n\n" +
			"With --all, all nodes stop at once and clients have to wait. The messages are kept.",
		Example: "  warren stop rabbit2\n  warren stop --all --yes",
		Args:    nodeOrAll(&all),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, args []string) error {
			if err := notNegative("silence", silence); err != nil {
				return err
			}
			stopped, err := stop(cmd, c, args, maintenance.StopOptions{
				Silence: silence, Confirm: func(question string) error { return confirm(cmd, yes, question) },
			})
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			return opts.print(out, stopped, func() error {
				what := "--all"
				if !all {
					what = stopped.Nodes[0]
				}
				fmt.Fprintf(out, "Stopped %s. Run `warren start %s%s` after the maintenance.\n",
					strings.Join(stopped.Nodes, ", "), what, stackFlag(opts.stack))
				if !stopped.SilencedUntil.IsZero() {
					fmt.Fprintf(out, "Alerts are silenced until then, or until %s.\n",
						stopped.SilencedUntil.Format(timeLayout))
				}
				return nil
			})
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "stop all nodes")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before queues become unavailable")
	cmd.Flags().DurationVar(&silence, "silence", 4*time.Hour, "silence the alerts for at most this time")
	return cmd
}

// stop stops the node that args name, or all nodes if there is none.
func stop(
	cmd *cobra.Command, c *cluster.Cluster, args []string, how maintenance.StopOptions,
) (maintenance.Stopped, error) {
	m := maintenance.Maintenance{Cluster: c, Progress: progress.To(cmd.ErrOrStderr())}
	if len(args) == 0 {
		err := how.Confirm(fmt.Sprintf("All queues of stack %s will be unavailable. Classic queues lose their "+
			"transient messages,\nand queues that are not durable are deleted.", c.Stack()))
		if err != nil {
			return maintenance.Stopped{}, err
		}
		return m.StopAll(cmd.Context(), how.Silence)
	}
	node, err := c.Node(args[0])
	if err != nil {
		return maintenance.Stopped{}, err
	}
	return m.Stop(cmd.Context(), node, how)
}

func newStart(opts *options) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "start NODE | --all",
		Short: "Start a node, or the whole cluster, after maintenance",
		Long: "Start a node, wait until its replicas have caught up, balance the leaders of all quorum queues, " +
			"and end\nthe silences of `warren stop`. Nodes that already run are not restarted.",
		Example: "  warren start rabbit2\n  warren start --all",
		Args:    nodeOrAll(&all),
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

// endMaintenance ends the silences of the stopped nodes that a deployment has started again.
func (o *options) endMaintenance(cmd *cobra.Command) error {
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	serving := slices.DeleteFunc(slices.Clone(c.Nodes()), func(node topology.NodeOutput) bool {
		return !c.Serves(cmd.Context(), node)
	})
	return maintenance.Maintenance{Cluster: c,
		Progress: progress.To(cmd.ErrOrStderr())}.EndSilences(cmd.Context(), serving)
}
