package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/internal/project"
	"warren/operate/cluster"
	"warren/topology"
)

// options contains the global flags.
type options struct {
	// stack is the name of the Pulumi stack. It may be qualified, as in "acme/warren/dev".
	stack string
	// isFallbackStack is true if nothing has determined the stack, which is then [project.FallbackStack].
	isFallbackStack bool
	// cluster selects a cluster by name, if a custom Pulumi program deploys several in one stack.
	cluster string
	// outputsFile is a file from which to read the stack outputs instead of from Pulumi. "-" means standard
	// input.
	outputsFile string
	// json makes commands print JSON instead of text.
	json bool
}

// commandConstructor builds a subcommand.
type commandConstructor = func(*options) *cobra.Command

// commandGroups groups the subcommands by task, in the order in which the help and docs/commands.md list
// them.
var commandGroups = []struct {
	title    string
	commands []commandConstructor
}{
	{"Deploy a cluster:", []commandConstructor{newInit, newPreview, newUp, newDown, newOutput, newImages}},
	{"Inspect a cluster:", []commandConstructor{newStatus, newDoctor, newLogs, newDashboard, newExport}},
	{"Maintain a cluster:", []commandConstructor{newStop, newStart, newRenew, newTimers}},
	{"Work with queues and messages:", []commandConstructor{
		newProduce, newConsume, newDeclare, newDeadLetters, newMoveQueue,
	}},
	{"Back up and restore:", []commandConstructor{newBackup, newRestore, newRecover}},
	{"Migrate from another cluster:", []commandConstructor{newImport, newMigrate}},
	{"Test fault tolerance:", []commandConstructor{newVerify, newSoak}},
	{"Other commands:", []commandConstructor{newPulumi, newEnv, newVersion, newLanguagePlugin}},
}

func init() { cobra.EnableCommandSorting = false }

func newRoot() *cobra.Command {
	opts := &options{}
	root := &cobra.Command{
		Use:   "warren",
		Short: "Deploy and operate a highly available RabbitMQ cluster",
		Long: `Warren deploys and operates a highly available RabbitMQ cluster, and verifies that it loses no confirmed
message when nodes, disks or networks fail.

Each cluster is a Pulumi stack. Run the commands in the project directory that "warren init" created,
and select a stack with --stack if the project has several.`,
		Example: `  # Create a cluster on this machine, and check its health
  warren init dev
  warren up
  warren status`,
		SilenceErrors: true, SilenceUsage: true, // runCommandLine prints errors.
	}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		// Cobra would only make these checks after this function.
		if err := errors.Join(cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups()); err != nil {
			return err
		}
		cmd.SetContext(context.WithValue(cmd.Context(), startedKey{}, true))
		if !cmd.Flags().Changed("stack") {
			chosen := chosenStack()
			opts.stack, opts.isFallbackStack = cmp.Or(chosen, project.FallbackStack), chosen == ""
		}
		return nil
	}
	flags := root.PersistentFlags()
	flags.StringVarP(&opts.stack, "stack", "s", "",
		"`NAME` of the Pulumi stack (default: the stack selected in Pulumi, the project's only stack, or dev)")
	flags.StringVar(&opts.cluster, "cluster", "",
		"`NAME` of the cluster, if your own Pulumi program deploys several in one stack")
	flags.StringVar(&opts.outputsFile, "outputs", "",
		"read the stack outputs from `FILE` (- for standard input) instead of from Pulumi")
	flags.BoolVar(&opts.json, "json", false, "print the output as JSON")
	registerCompletion(root, "stack", completeStacks)

	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, build := range group.commands {
			command := build(opts)
			command.GroupID = group.title
			root.AddCommand(command)
		}
	}
	otherCommandsGroup := commandGroups[len(commandGroups)-1].title
	root.SetHelpCommandGroupID(otherCommandsGroup)
	root.SetCompletionCommandGroupID(otherCommandsGroup)

	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 100"))
	return root
}

// startedKey marks the context of a command whose command line has been accepted.
type startedKey struct{}

// hasStarted reports whether Cobra has accepted the command line. Any earlier error is a usage error.
func hasStarted(cmd *cobra.Command) bool {
	return cmd.Context() != nil && cmd.Context().Value(startedKey{}) != nil
}

// addSubcommands adds subcommands to a command that does nothing by itself, and makes a missing or unknown
// subcommand an error. By default, Cobra would print the help and exit with status 0.
func addSubcommands(parent *cobra.Command, subcommands ...*cobra.Command) {
	parent.AddCommand(subcommands...)
	parent.Args = cobra.NoArgs
	parent.RunE = func(cmd *cobra.Command, _ []string) error {
		return usageErrorf("`%s` requires a subcommand: run `%[1]s --help` to list them", cmd.CommandPath())
	}
}

// defaultStack returns the stack that a command without --stack acts on.
func defaultStack() string { return cmp.Or(chosenStack(), project.FallbackStack) }

// chosenStack returns the [project.ChosenStack] of the project in the working directory.
func chosenStack() string {
	root, err := project.Find(".")
	if err != nil {
		return ""
	}
	return project.ChosenStack(context.Background(), root)
}

// outputsReader is [cluster.StackOutputs] or [cluster.PublicOutputs].
type outputsReader func(ctx context.Context, dir, stack, componentName string) (topology.Outputs, error)

// readOutputs returns the outputs of the selected stack, from Pulumi or from the --outputs file.
func (o *options) readOutputs(ctx context.Context) (topology.Outputs, error) {
	return o.readOutputsWith(ctx, cluster.StackOutputs)
}

func (o *options) readOutputsWith(ctx context.Context, fromPulumi outputsReader) (topology.Outputs, error) {
	switch o.outputsFile {
	case "":
		return fromPulumi(ctx, ".", o.stack, o.cluster)
	case "-":
		return cluster.DecodeOutputs(os.Stdin)
	default:
		return cluster.ReadOutputs(o.outputsFile)
	}
}

// open returns the cluster of the selected stack. The caller must close it.
func (o *options) open(ctx context.Context) (*cluster.Cluster, error) {
	return o.openWith(ctx, cluster.StackOutputs)
}

func (o *options) openWith(ctx context.Context, fromPulumi outputsReader) (*cluster.Cluster, error) {
	if o.outputsFile == "" {
		deploy.StartLogins(ctx, ".", o.stack)
	}
	outputs, err := o.readOutputsWith(ctx, fromPulumi)
	if err != nil {
		return nil, err
	}
	return cluster.Open(outputs)
}

// clusterFunc implements a command that needs a running cluster.
type clusterFunc = func(cmd *cobra.Command, c *cluster.Cluster, args []string) error

// withCluster returns a RunE function that opens the selected stack's cluster, calls run, and closes it.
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

// print writes value as JSON if --json is set. Otherwise it calls printText.
func (o *options) print(w io.Writer, value any, printText func() error) error {
	if o.json {
		return printJSON(w, value)
	}
	return printText()
}

// printJSON writes value as indented JSON.
func printJSON(w io.Writer, value any) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false) // The output is never embedded in HTML.
	if err := encoder.Encode(value); err != nil {
		return fmt.Errorf("writing JSON: %w", err)
	}
	return nil
}
