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
	"warren/internal/english"
	"warren/internal/progress"
	"warren/operate/cluster"
	"warren/operate/movequeue"
	"warren/topology"
)

// moveFlags contains the flags of `warren move-queue`.
type moveFlags struct {
	vhost, queueType string
	// arguments contains the queue arguments to set on the new queue. An empty value means that the new queue
	// does not inherit that argument from the old queue.
	arguments map[string]string
	// acceptChanges allows the move even if messages will expire, be dead-lettered or be routed differently.
	acceptChanges bool
}

func newMoveQueue(opts *options) *cobra.Command {
	var flags moveFlags
	command := &cobra.Command{
		Use:   "move-queue OLD NEW",
		Short: "Move a queue's messages and bindings to a new queue",
		Long: `Move a queue's messages and bindings to a new queue while messages keep flowing. Use this command to
change the type or the arguments of a queue.

If NEW does not exist, the command declares it. If you pass --type or --argument, NEW is a copy of OLD with
those changes. Otherwise, NEW is declared from the stack's definitions files. The command adds the bindings
of OLD to NEW, removes them from OLD, and then moves the messages with their routing keys and properties.
It refuses if the messages would not fit in NEW, or if NEW would treat them differently.

No message is lost, but some may be delivered twice. You can interrupt the command and run it again.`,
		Example: `  # Replace a classic queue with a quorum queue
  warren move-queue orders orders-v2 --type quorum

  # Replace a queue with a copy that has a length limit
  warren move-queue events events-v2 --vhost shop --argument x-max-length=100000`,
		Args: cobra.ExactArgs(2),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, names []string) error {
			return opts.moveQueue(cmd, c, flags, names[0], names[1])
		}),
	}
	command.Flags().StringVar(&flags.vhost, "vhost", topology.DefaultVirtualHost, "virtual host of both queues")
	command.Flags().StringVar(&flags.queueType, "type", "", "`TYPE` of the new queue: classic, quorum or stream")
	command.Flags().StringToStringVar(&flags.arguments, "argument", nil,
		"set an argument of the new queue, as `NAME=VALUE` (use NAME= to leave out an argument that the old "+
			"queue has)")
	command.Flags().BoolVar(&flags.acceptChanges, "accept-changes", false,
		"move even if messages will expire, be dead-lettered or be routed differently")
	registerCompletion(command, "type", cobra.FixedCompletions(
		[]string{topology.ClassicQueue, topology.QuorumQueue, topology.StreamQueue},
		cobra.ShellCompDirectiveNoFileComp))
	return command
}

func (o *options) moveQueue(cmd *cobra.Command, c *cluster.Cluster, flags moveFlags, from, to string) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	move := movequeue.Move{
		VHost: flags.vhost, From: from, To: to, Progress: progress.To(cmd.ErrOrStderr()),
		Requested: slices.Collect(maps.Keys(flags.arguments)), AcceptChanges: flags.acceptChanges,
	}
	if flags.queueType != "" || len(flags.arguments) > 0 {
		target, err := state.Target()
		if err != nil {
			return err
		}
		old, _ := state.Actual.Find(move.ID(from)) // If the queue is missing, move.Run reports that.
		queue, dropped := movequeue.Successor(old, to, flags.queueType, flags.arguments, target.Series)
		if len(dropped) > 0 {
			cmd.PrintErrf("%s will not inherit these arguments from %s: %s\n", to, from, strings.Join(dropped, ", "))
		}
		move.New = &queue
	} else {
		// If the new queue does not exist yet but is in the definitions files, it is declared from them.
		move.New, err = missingQueue(state, move.ID(to), live.StackFiles(c.Outputs()))
		if err != nil {
			return err
		}
	}

	result, err := move.Run(cmd.Context(), c, state)
	// A move can fail halfway, so its result is printed even after an error.
	out := cmd.OutOrStdout()
	printErr := o.print(out, result, func() error { return printMove(out, result) })
	return errors.Join(printErr, err)
}

// printMove prints the changes that a move has made, and the remaining steps.
func printMove(w io.Writer, result movequeue.Result) error {
	if err := printDeclared(w, result.Changes); err != nil {
		return err
	}
	if len(result.NextSteps) == 0 && result.Messages == 0 {
		return nil
	}
	fmt.Fprintf(w, "Moved %s.\n", english.Plural(result.Messages, "message"))
	if len(result.NextSteps) == 0 {
		return nil
	}
	_, err := fmt.Fprintf(w, "\nThe old queue is empty. Next, in this order:\n  %s\n",
		strings.Join(result.NextSteps, "\n  "))
	return err
}
