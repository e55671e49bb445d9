package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// warrenInvocation matches a call of warren in a shell command line, and captures its arguments up to the
	// next pipe, redirection, comment or closing parenthesis.
	warrenInvocation = regexp.MustCompile(`(?:^|[\s(])warren\s+([^|<>#;&)]*)`)
	// shellWord matches a quoted or unquoted word.
	shellWord = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)
)

// exampleInvocations returns the arguments of each call of warren in the Example text of a command.
func exampleInvocations(example string) [][]string {
	var invocations [][]string
	for line := range strings.Lines(strings.ReplaceAll(example, "\\\n", " ")) {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		for _, match := range warrenInvocation.FindAllStringSubmatch(line, -1) {
			var args []string
			for _, word := range shellWord.FindAllString(match[1], -1) {
				args = append(args, strings.Trim(word, `"'`))
			}
			invocations = append(invocations, args)
		}
	}
	return invocations
}

// parseCommandLine validates args as cobra does before it runs a command, and returns that command.
func parseCommandLine(args []string) (*cobra.Command, error) {
	cmd, cmdArgs, err := newRoot().Find(args)
	if err != nil {
		return nil, err
	}
	if cmd.DisableFlagParsing {
		return cmd, nil
	}
	if err := cmd.ParseFlags(cmdArgs); err != nil {
		return nil, err
	}
	positional := cmd.Flags().Args()
	if !cmd.Runnable() {
		// A command that only groups subcommands would print its help instead of rejecting an unknown one.
		return cmd, cobra.NoArgs(cmd, positional)
	}
	if err := cmd.ValidateArgs(positional); err != nil {
		return nil, err
	}
	return cmd, cmd.ValidateFlagGroups()
}

func TestEveryCommandHasValidExamples(t *testing.T) {
	eachCommand(newRoot(), func(cmd *cobra.Command) {
		if cmd.Hidden {
			return
		}
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			showsCommand := false
			for _, args := range exampleInvocations(cmd.Example) {
				invoked, err := parseCommandLine(args)
				require.NoError(t, err, "warren %s", strings.Join(args, " "))
				if strings.HasPrefix(invoked.CommandPath(), cmd.CommandPath()) {
					showsCommand = true
				}
			}
			assert.True(t, showsCommand, "no example runs the command or one of its subcommands")
		})
	})
}

func TestInvalidExamplesAreDetected(t *testing.T) {
	for example, wantErr := range map[string]string{
		"warren stats":                      "unknown command",
		"warren migrate begin":              "unknown command",
		"warren status \\\n  --all":         "unknown flag",
		"warren logs --since yesterday":     "invalid argument",
		"warren move-queue orders >out.txt": "accepts 2 arg(s)",
		"warren declare --check --prune":    "none of the others can be",
	} {
		invocations := exampleInvocations(example)
		require.Len(t, invocations, 1, example)
		_, err := parseCommandLine(invocations[0])
		assert.ErrorContains(t, err, wantErr, example)
	}
}
