package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "regenerate docs/commands.md from the help texts")

// referenceHeader has ' in place of each backquote.
const referenceHeader = `# Commands

<!-- Generated from the help texts in cmd/warren. To update it, run: go test ./cmd/warren -update -->

Run 'warren COMMAND --help' for the details of a command and of its flags. Every command also has these flags:

%s
In the JSON output of 'verify', 'soak', 'produce' and 'warren-lab bench', a duration is a number of
nanoseconds unless its key names a unit, as 'durationSeconds' does.

## Exit statuses

| Status | Meaning |
|---|---|
| 0 | Success |
| 1 | The command has failed or refused, or has found what it checks for, such as drift |
| 2 | The command line is invalid |
| 130 | The command was interrupted |

With '--json', a command that fails before it has a result prints an object with the keys 'error' and
'exitStatus'.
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

// renderReference returns a Markdown page with the usage and the examples of all commands, grouped as in the
// help. It leaves the long descriptions to the help.
func renderReference(root *cobra.Command) string {
	var page strings.Builder
	fmt.Fprintf(&page, strings.ReplaceAll(referenceHeader, "'", "`"), flagTable(root.PersistentFlags()))
	for _, group := range root.Groups() {
		fmt.Fprintf(&page, "\n## %s\n", strings.TrimSuffix(group.Title, ":"))
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID && !cmd.Hidden {
				eachCommand(cmd, func(cmd *cobra.Command) { writeCommandSection(&page, cmd) })
			}
		}
	}
	return page.String()
}

func writeCommandSection(page *strings.Builder, cmd *cobra.Command) {
	usage, _, _ := strings.Cut(cmd.UseLine(), " [flags]")
	fmt.Fprintf(page, "\n### `%s`\n\n%s.\n", usage, toMarkdown(cmd.Short))

	var flags []string
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			flags = append(flags, "`--"+f.Name+"`")
		}
	})
	if len(flags) > 0 {
		fmt.Fprintf(page, "Flags: %s.\n", strings.Join(flags, ", "))
	}
	// The examples of a command with subcommands repeat those of its subcommands.
	if !cmd.HasSubCommands() {
		fmt.Fprintf(page, "\n```sh\n%s\n```\n", unindent(cmd.Example))
	}
}

func flagTable(flags *pflag.FlagSet) string {
	var table strings.Builder
	table.WriteString("| Flag | Description |\n|---|---|\n")
	flags.VisitAll(func(f *pflag.Flag) {
		placeholder, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + placeholder)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		fmt.Fprintf(&table, "| `%s` | %s |\n", name, toMarkdown(usage))
	})
	return table.String()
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

// unindent removes the two spaces by which the help indents examples.
func unindent(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, "  "), "\n  ", "\n")
}
