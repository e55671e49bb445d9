package main

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/operate/cluster"
	"warren/topology"
)

type moveFlags struct {
	vhost, queueType string
	arguments        map[string]string
}

func newMoveQueue(opts *options) *cobra.Command {
	var flags moveFlags
	command := &cobra.Command{
		Use:   "move-queue OLD NEW",
		Short: "Move a queue's messages and bindings to a new queue, while messages flow",
		Long: "Move a queue's messages and bindings to a new queue, while messages flow. So you can change " +
			"what RabbitMQ\ncan't: a queue's type and its arguments.\n\nNEW is declared if it does not exist: " +
			"as the application's files describe it, or like OLD with --type and\n--argument. It gets OLD's " +
			"bindings, and then OLD loses them. A shovel moves the messages, until no more arrive\nin OLD.\n\n" +
			"No message is lost, but some may arrive twice. You can interrupt the command at any time, and run " +
			"it again.",
		Args: cobra.ExactArgs(2),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, names []string) error {
			return opts.moveQueue(cmd, c, flags, live.Move{VHost: flags.vhost, From: names[0], To: names[1]})
		}),
	}
	command.Flags().StringVar(&flags.vhost, "vhost", topology.DefaultVirtualHost, "virtual host of both queues")
	command.Flags().StringVar(&flags.queueType, "type", "", "type of NEW: classic, quorum or stream")
	command.Flags().StringToStringVar(&flags.arguments, "argument", nil,
		"an argument of NEW, as `NAME=VALUE`; without a value, NEW does not copy this argument from OLD")
	complete(command, "type", cobra.FixedCompletions(
		[]string{cluster.Classic, cluster.Quorum, cluster.Stream}, cobra.ShellCompDirectiveNoFileComp))
	return command
}

func (o *options) moveQueue(cmd *cobra.Command, c *cluster.Cluster, flags moveFlags, move live.Move) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	if flags.queueType != "" || len(flags.arguments) > 0 {
		queue, dropped, err := state.Successor(move, flags.queueType, flags.arguments)
		if err != nil {
			return err
		}
		if len(dropped) > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s does not get these arguments of %s: %s\n", move.To, move.From,
				strings.Join(dropped, ", "))
		}
		move.New = &queue
	} else if move.New, err = missingQueue(state, move.ID(move.To), applicationFiles(c.Outputs())); err != nil {
		return err
	}
	var waiting atomic.Value
	waiting.Store("begins")
	stop := everySecond(cmd.ErrOrStderr(), func() string { return waiting.Load().(string) })
	moved, err := state.Move(cmd.Context(), move, func(what string) { waiting.Store(what) })
	stop()
	out := cmd.OutOrStdout()
	return errors.Join(o.print(out, moved, func() error { return printMoved(out, moved) }), err)
}
