package main

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/operate/cluster"
	"warren/operate/movequeue"
	"warren/topology"
)

func newMoveQueue(opts *options) *cobra.Command {
	var move movequeue.Move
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
			move.From = names[0]
			move.To = names[1]
			return opts.moveQueue(cmd, c, move)
		}),
	}
	command.Flags().StringVar(&move.VHost, "vhost", topology.DefaultVirtualHost, "virtual host of both queues")
	command.Flags().StringVar(&move.Type, "type", "", "`TYPE` of the new queue: classic, quorum or stream")
	command.Flags().StringToStringVar(&move.Arguments, "argument", nil,
		"set an argument of the new queue, as `NAME=VALUE` (use NAME= to leave out an argument that the old "+
			"queue has)")
	command.Flags().BoolVar(&move.AcceptChanges, "accept-changes", false,
		"move even if messages will expire, be dead-lettered or be routed differently")
	registerCompletion(command, "type", cobra.FixedCompletions(
		[]string{topology.ClassicQueue, topology.QuorumQueue, topology.StreamQueue},
		cobra.ShellCompDirectiveNoFileComp))
	return command
}

func (o *options) moveQueue(cmd *cobra.Command, c *cluster.Cluster, move movequeue.Move) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	move.Progress = progress.To(cmd.ErrOrStderr())
	move.ReadFiles = func() (*definitions.Application, error) {
		return readApplication(state, live.StackFiles(c.Outputs()))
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
	printLines(w, "\nThe old queue is empty. Next, in this order:", result.NextSteps)
	return nil
}
