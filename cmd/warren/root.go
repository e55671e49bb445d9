package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"warren/internal/project"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
)

// options are the flags that all commands share.
type options struct {
	stack   string
	cluster string
	outputs string
	json    bool
}

// newCommand builds a subcommand.
type newCommand = func(*options) *cobra.Command

// commandGroups are the subcommands by task, in the order in which the help lists them.
var commandGroups = []struct {
	title    string
	commands []newCommand
}{
	{"Deploy a cluster:", []newCommand{newInit, newPreview, newUp, newDown, newOutput, newImages}},
	{"Inspect a cluster:", []newCommand{newStatus, newDoctor, newLogs, newDashboard, newMonitoring, newCA}},
	{"Maintain a cluster:", []newCommand{newStop, newStart, newRenew, newTimers}},
	{"Work with queues and messages:", []newCommand{
		newProduce, newConsume, newDeclare, newDeadLetters, newMoveQueue,
	}},
	{"Back up and restore:", []newCommand{newBackup, newRestore, newRecover, newExport}},
	{"Move in from another cluster:", []newCommand{newImport, newMigrate}},
	{"Test with faults:", []newCommand{newVerify, newSoak, newJudge}},
	{"Other commands:", []newCommand{newPulumi, newEnv, newVersion, newLanguagePlugin}},
}

func init() { cobra.EnableCommandSorting = false }

func newRoot() *cobra.Command {
	opts := &options{}
	root := &cobra.Command{
		Use:           "warren",
		Short:         "Operate a highly available RabbitMQ cluster, and test that it loses no confirmed message",
		SilenceErrors: true, // main prints them
	}
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		cmd.SilenceUsage = true // from here on an error is not a matter of usage
		if !cmd.Flags().Changed("stack") {
			opts.stack = defaultStack()
		}
	}
	flags := root.PersistentFlags()
	flags.StringVarP(&opts.stack, "stack", "s", "", "name of the Pulumi stack (default: the only one, else dev)")
	flags.StringVar(&opts.cluster, "cluster", "", "name of the component, in a stack of your own with several")
	flags.StringVar(&opts.outputs, "outputs", "",
		"read the stack's outputs from `FILE` (- for standard input) instead of from Pulumi")
	flags.BoolVar(&opts.json, "json", false, "print JSON, for programs")
	complete(root, "stack", completeStacks)
	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, build := range group.commands {
			command := build(opts)
			command.GroupID = group.title
			root.AddCommand(command)
		}
	}
	other := commandGroups[len(commandGroups)-1].title
	root.SetHelpCommandGroupID(other)
	root.SetCompletionCommandGroupID(other)
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 100"))
	return root
}

// defaultStack returns the only stack that has a file in the project, or else dev.
func defaultStack() string {
	root, err := project.Find(".")
	if stacks := project.Stacks(root); err == nil && len(stacks) == 1 {
		return stacks[0]
	}
	return "dev"
}

// read returns the outputs of the stack the flags name.
func (o *options) read(ctx context.Context) (topology.Outputs, error) {
	switch o.outputs {
	case "":
		return cluster.StackOutputs(ctx, ".", o.stack, o.cluster)
	case "-":
		return cluster.DecodeOutputs(os.Stdin)
	default:
		return cluster.ReadOutputs(o.outputs)
	}
}

// open returns the running cluster of the stack the flags name. The caller closes it.
func (o *options) open(ctx context.Context) (*cluster.Cluster, error) {
	outputs, err := o.read(ctx)
	if err != nil {
		return nil, err
	}
	return cluster.Open(outputs)
}

// clusterFunc is what a command does with a running cluster.
type clusterFunc = func(cmd *cobra.Command, c *cluster.Cluster, args []string) error

// withCluster returns the RunE of a command that works with the cluster of the stack.
func (o *options) withCluster(run clusterFunc) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := o.open(cmd.Context())
		if err != nil {
			return err
		}
		defer c.Close()
		return run(cmd, c, args)
	}
}

// openToBreak is open for commands that inject faults: one at a time may, and none into a protected stack.
// Call done at the end.
func (o *options) openToBreak(ctx context.Context) (c *cluster.Cluster, done func(), err error) {
	if c, err = o.open(ctx); err != nil {
		return nil, nil, err
	}
	if c.Outputs().Protected {
		defer c.Close()
		return nil, nil, fmt.Errorf("stack %s is protected, and was left alone. This command breaks it on "+
			"purpose, which hits all clients and puts %s at stake. To allow that, write `warren:protect: false` "+
			"into Pulumi.%[1]s.yaml, and run `warren up --stack %[1]s`", c.Stack(), c.AtStake(ctx))
	}
	release, err := fault.Claim(ctx, c)
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, func() { c.Close(); release() }, nil
}

// print writes a value as JSON if the flags say so, and else has text write it for people.
func (o *options) print(w io.Writer, value any, text func() error) error {
	if o.json {
		return printJSON(w, value)
	}
	return text()
}

// printJSON writes a value for programs.
func printJSON(w io.Writer, value any) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false) // it is for programs and terminals
	if err := encoder.Encode(value); err != nil {
		return fmt.Errorf("write JSON: %w", err)
	}
	return nil
}
