package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "regenerate docs/commands.md from the help texts")

const referenceHeader = `# Command reference

<!-- Generated from the help texts in cmd/warren. To update it, run: go test ./cmd/warren -update -->

This page lists every ` + "`warren`" + ` command with its flags and examples. The same text is available in the
terminal with ` + "`warren COMMAND --help`" + `. Every command also has the [global flags](#global-flags).

`

func TestCommandReferenceIsUpToDate(t *testing.T) {
	path, err := filepath.Abs("../../docs/commands.md")
	require.NoError(t, err)

	// Some flag defaults depend on the project in the working directory, or could contain the home directory.
	// Use an empty directory for both, so that the page is the same on every machine.
	emptyDir := t.TempDir()
	t.Chdir(emptyDir)
	t.Setenv("HOME", emptyDir)
	generated := renderReference(newRoot())
	require.NotContains(t, generated, emptyDir, "a flag has a default that depends on the machine")

	if *update {
		require.NoError(t, os.WriteFile(path, []byte(generated), 0o644))
	}
	committed, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.Equal(t, generated, string(committed),
		"docs/commands.md is stale: run `go test ./cmd/warren -update`")
}

// renderReference returns the Markdown reference of all commands, grouped as in the help.
func renderReference(root *cobra.Command) string {
	var index, sections strings.Builder
	for _, group := range root.Groups() {
		title := strings.TrimSuffix(group.Title, ":")
		fmt.Fprintf(&index, "| **%s** | |\n", title)
		fmt.Fprintf(&sections, "## %s\n\n", title)
		for _, cmd := range root.Commands() {
			if cmd.GroupID != group.ID || cmd.Hidden {
				continue
			}
			fmt.Fprintf(&index, "| %s | %s |\n", commandLink(cmd), toMarkdown(cmd.Short))
			eachCommand(cmd, func(cmd *cobra.Command) { writeCommandSection(&sections, cmd) })
		}
	}

	var page strings.Builder
	page.WriteString(referenceHeader)
	fmt.Fprintf(&page, "| Command | Description |\n|---|---|\n%s\n", &index)
	page.WriteString("## Global flags\n\n")
	writeFlagTable(&page, root.PersistentFlags())
	page.WriteString(
		"In the JSON output of `verify`, `soak`, `produce` and `warren-lab bench`, a duration is a number of\n" +
			"nanoseconds unless its key names a unit, as `durationSeconds` does. Benchmark metrics have a `unit`.\n\n")
	page.WriteString("## Exit statuses\n\n| Status | Meaning |\n|---|---|\n| 0 | Success |\n" +
		"| 1 | The command has failed or refused, or has found what it checks for, such as drift |\n" +
		"| 2 | The command line is invalid |\n| 130 | The command was interrupted |\n\n" +
		"With `--json`, a command that fails before it has a result prints an object with the keys `error` and\n" +
		"`exitStatus`.\n\n")
	page.WriteString(sections.String())
	return strings.TrimSuffix(page.String(), "\n")
}

func commandLink(cmd *cobra.Command) string {
	return fmt.Sprintf("[`%s`](#%s)", cmd.CommandPath(), strings.ReplaceAll(cmd.CommandPath(), " ", "-"))
}

func writeCommandSection(page *strings.Builder, cmd *cobra.Command) {
	isSubcommand := cmd.Parent().HasParent()
	heading := "###"
	if isSubcommand {
		heading = "####"
	}
	fmt.Fprintf(page, "%s %s\n\n", heading, cmd.CommandPath())

	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short), "\n\n") {
		if strings.HasPrefix(paragraph, "  ") {
			fmt.Fprintf(page, "```text\n%s\n```\n\n", unindent(paragraph))
		} else {
			fmt.Fprintf(page, "%s\n\n", toMarkdown(paragraph))
		}
	}

	if cmd.Runnable() {
		fmt.Fprintf(page, "Usage: `%s`\n\n", cmd.UseLine())
	}
	for _, subcommand := range cmd.Commands() {
		fmt.Fprintf(page, "- %s: %s\n", commandLink(subcommand), toMarkdown(subcommand.Short))
	}
	if cmd.HasSubCommands() {
		page.WriteString("\n")
	}

	fmt.Fprintf(page, "```sh\n%s\n```\n\n", unindent(cmd.Example))
	writeFlagTable(page, cmd.LocalFlags())
	if isSubcommand && cmd.Parent().HasPersistentFlags() {
		fmt.Fprintf(page, "The flags of %s also apply.\n\n", commandLink(cmd.Parent()))
	}
}

func writeFlagTable(page *strings.Builder, flags *pflag.FlagSet) {
	if !flags.HasAvailableFlags() {
		return
	}
	page.WriteString("| Flag | Description |\n|---|---|\n")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		placeholder, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + placeholder)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		description := strings.ReplaceAll(toMarkdown(usage), "|", `\|`)
		zeroValues := []string{"", "0", "0s", "false", "[]"}
		if !slices.Contains(zeroValues, f.DefValue) {
			description += fmt.Sprintf(" (default: `%s`)", f.DefValue)
		}
		fmt.Fprintf(page, "| `%s` | %s |\n", name, description)
	})
	page.WriteString("\n")
}

// codeInHelp matches the parts of a help text that are formatted as code in Markdown.
var codeInHelp = regexp.MustCompile(strings.Join([]string{
	"`[^`]+`",                         // text that is already in backquotes
	`"(?:warren|pulumi|--)[^"]*"`,     // a quoted command
	`--[a-z][a-z-]*`,                  // a flag
	`warren:\w+`,                      // a setting
	`Pulumi\.<stack>\.yaml|\$\{\w+\}`, // a placeholder
	`https?://[^\s,]+`,                // a sample URL
}, "|"))

// toMarkdown converts a paragraph of help text to Markdown.
func toMarkdown(text string) string {
	return codeInHelp.ReplaceAllStringFunc(text, func(code string) string {
		return "`" + strings.Trim(code, "`\"") + "`"
	})
}

// unindent removes the two spaces by which the help indents examples and lists.
func unindent(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, "  "), "\n  ", "\n")
}
