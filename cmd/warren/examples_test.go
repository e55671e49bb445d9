package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// warrenInvocation matches a call of warren in a shell command line, and captures its arguments up to the
	// next pipe, redirection, comment, ";", "&" or closing parenthesis. The call must be at the start of the
	// line, or follow "|", "(", "&", "--" or a variable assignment.
	warrenInvocation = regexp.MustCompile(`(?:^|[|(&]|--|\w=\S+)\s*warren\s+([^|<>#;&)]*)`)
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

// This test parses every warren command line in the Markdown pages. A code block must contain complete
// commands. A command in running text may omit its arguments and the value of its last flag.
func TestCommandsInTheDocumentationAreValid(t *testing.T) {
	shellBlock := regexp.MustCompile("(?ms)^ *```sh\n(.*?)^ *```")
	inlineCommand := regexp.MustCompile("`(warren [^`]+)`")
	omittedArgument := regexp.MustCompile(`accepts .*arg|requires at least|needs an argument|specify one node`)

	pages, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	pages = append(pages, "../../README.md", "../../CONTRIBUTING.md", "../../verify/README.md")

	checked := 0
	for _, page := range pages {
		if filepath.Base(page) == "commands.md" {
			// That page is generated from the help texts, whose examples the other tests check.
			continue
		}
		text, err := os.ReadFile(page)
		require.NoError(t, err)

		for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
			for _, args := range exampleInvocations(block[1]) {
				checked++
				_, err := parseCommandLine(args)
				assert.NoError(t, err, "%s: warren %s", page, strings.Join(args, " "))
			}
		}
		for _, span := range inlineCommand.FindAllStringSubmatch(string(text), -1) {
			for _, args := range exampleInvocations(span[1]) {
				checked++
				if _, err := parseCommandLine(args); err != nil {
					assert.Regexp(t, omittedArgument, err.Error(), "%s: %s", page, span[0])
				}
			}
		}
	}
	// Guard against patterns that no longer match anything.
	assert.Greater(t, checked, 200)
}
