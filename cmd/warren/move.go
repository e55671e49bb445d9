package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/operate/cluster"
	"warren/operate/movequeue"
	"warren/topology"
)

type moveFlags struct {
	vhost, queueType string
	arguments        map[string]string
	acceptChanges    bool
}

func newMoveQueue(opts *options) *cobra.Command {
	var flags moveFlags
	command := &cobra.Command{
		Use:   "move-queue OLD NEW",
		Short: "Move a queue's messages and bindings to a new queue, while messages flow",
		Long: "Move a queue's messages and bindings to a new queue, while messages flow. This is the way to " +
			"change the\ntype or the arguments of a queue.\n\nIf NEW does not exist, it is declared as the " +
			"application's files describe it, or as a copy of OLD with\n--type and --argument. NEW gets the " +
			"bindings of OLD, then OLD loses them, and then the messages are moved\nwith their routing keys and " +
			"properties. The command refuses if they would not fit, or if NEW would treat\nthem differently.\n\n" +
			"No message is lost, but some can arrive twice. You can interrupt the command and run it again.",
		Example: "  warren move-queue orders orders-2 --type quorum",
		Args:    cobra.ExactArgs(2),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, names []string) error {
			return opts.moveQueue(cmd, c, flags, names[0], names[1])
		}),
	}
	command.Flags().StringVar(&flags.vhost, "vhost", topology.DefaultVirtualHost, "virtual host of both queues")
	command.Flags().StringVar(&flags.queueType, "type", "", "type of NEW: classic, quorum or stream")
	command.Flags().StringToStringVar(&flags.arguments, "argument", nil,
		"an argument of NEW, as `NAME=VALUE`; without a value, NEW does not copy this argument from OLD")
	command.Flags().BoolVar(&flags.acceptChanges, "accept-changes", false,
		"move even if messages will expire, be dead-lettered or be routed differently")
	complete(command, "type", cobra.FixedCompletions(
		[]string{cluster.Classic, cluster.Quorum, cluster.Stream}, cobra.ShellCompDirectiveNoFileComp))
	return command
}

func (o *options) moveQueue(cmd *cobra.Command, c *cluster.Cluster, flags moveFlags, from, to string) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	move := movequeue.Move{
		VHost: flags.vhost, From: from, To: to, Progress: progressLines(cmd),
		Requested: slices.Collect(maps.Keys(flags.arguments)), AcceptChanges: flags.acceptChanges,
	}
	if flags.queueType != "" || len(flags.arguments) > 0 {
		target, err := state.Target()
		if err != nil {
			return err
		}
		old, _ := state.Actual.Find(move.ID(from)) // If it is missing, the move says so.
		queue, dropped := movequeue.Successor(old, to, flags.queueType, flags.arguments, target.Series)
		if len(dropped) > 0 {
			cmd.PrintErrf("%s does not get these arguments of %s: %s\n", to, from, strings.Join(dropped, ", "))
		}
		move.New = &queue
	} else {
		move.New, err = missingQueue(state, move.ID(to), applicationFiles(c.Outputs()))
		if err != nil {
			return err
		}
	}
	result, err := move.Run(cmd.Context(), c, state)
	out := cmd.OutOrStdout()
	return errors.Join(o.print(out, result, func() error { return printMove(out, result) }), err)
}

// printMove shows what a move has changed, and what is left to do.
func printMove(w io.Writer, result movequeue.Result) error {
	if err := printDeclared(w, result.Changes); err != nil {
		return err
	}
	if len(result.NextSteps) == 0 && result.Messages == 0 {
		return nil
	}
	fmt.Fprintf(w, "Moved %s.\n", topology.Plural(result.Messages, "message"))
	if len(result.NextSteps) == 0 {
		return nil
	}
	_, err := fmt.Fprintf(w, "\nThe old queue is empty. Next, in this order:\n  %s\n",
		strings.Join(result.NextSteps, "\n  "))
	return err
}
