package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
)

// pflag uses a backquoted word in a flag's description as the placeholder for its value. A boolean flag
// must therefore have no backquotes, and a placeholder must be a single word.
func TestFlagPlaceholdersAreValid(t *testing.T) {
	eachCommand(newRoot(), func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			assert.Empty(t, placeholderProblem(f), "%s --%s", cmd.CommandPath(), f.Name)
		})
	})
	// Check that placeholderProblem detects a bad description.
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.Bool("heal", false, "undo what `warren verify` has left")
	assert.NotEmpty(t, placeholderProblem(flags.Lookup("heal")))
}

func TestHelpFitsATerminal(t *testing.T) {
	eachCommand(newRoot(), func(cmd *cobra.Command) {
		for _, line := range strings.Split(cmd.Long+"\n"+cmd.UsageString(), "\n") {
			// No line of the help may be wider than 110 columns.
			assert.LessOrEqual(t, len(line), 110, "%s: %s", cmd.CommandPath(), line)
		}
	})
}

// The help of a command that disrupts the cluster must warn about that.
func TestHelpWarnsOfCommandsThatBreakTheStack(t *testing.T) {
	for _, command := range []func(*options) *cobra.Command{newVerify, newSoak} {
		cmd := command(&options{})
		assert.Contains(t, strings.Join(strings.Fields(cmd.Long), " "), "Never run it against a cluster in use",
			cmd.Name())
	}
}

// placeholderProblem describes what is wrong with a flag's value placeholder, or returns "" if it is valid.
func placeholderProblem(f *pflag.Flag) string {
	name, _ := pflag.UnquoteUsage(f)
	switch {
	case f.Value.Type() == "bool" && name != "":
		return "a boolean flag has the placeholder " + name
	case strings.Contains(name, " "):
		return "the placeholder has more than one word: " + name
	}
	return ""
}

// eachCommand calls visit for cmd and all its subcommands, recursively.
func eachCommand(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		eachCommand(sub, visit)
	}
}

// A script must notice a mistyped subcommand, such as `warren migrate finsh`.
func TestMissingOrUnknownSubcommandIsAnError(t *testing.T) {
	for _, name := range []string{"dead-letters", "export", "migrate"} {
		_, err := execute(t, name)
		assert.ErrorContains(t, err, "requires a subcommand")
		_, err = execute(t, name, "typo")
		assert.ErrorContains(t, err, "unknown command")
	}
}
