package main

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/pulumienv"
)

func TestMistakenStackSelectionIsRejected(t *testing.T) {
	t.Chdir(t.TempDir()) // An empty directory has no stack that the commands could damage.
	run := func(line string) error {
		root := newRoot()
		root.SetArgs(strings.Fields(line))
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		return root.ExecuteContext(t.Context())
	}
	for _, command := range []string{"preview", "up", "down"} {
		for args, wantErr := range map[string]string{
			"prod":                "does not accept the argument prod",
			"STACK=prod":          "does not accept the argument STACK=prod",
			"prod -- --diff":      "does not accept the argument prod",
			"-- prod":             "prod is not a Pulumi flag",
			"-- --stack prod":     "cannot be passed to Pulumi",
			"-- --diff -s=prod":   "cannot be passed to Pulumi",
			"--stack=":            "not a valid stack name",
			"--outputs prod.json": "does not accept --outputs",
			// This command line is valid, so it only fails later, because the directory contains no project.
			"-- --diff": "no Pulumi.yaml",
		} {
			assert.ErrorContains(t, run(command+" "+args), wantErr, command+" "+args)
		}
	}
	t.Setenv("STACK", "prod")
	assert.ErrorContains(t, run("down"), "STACK is set in the environment")
	// An explicit --stack overrides the variable, so the command gets as far as looking for the project.
	assert.ErrorContains(t, run("down --stack staging"), "no Pulumi.yaml")
}

func TestDownDoesNotGuessBetweenStacks(t *testing.T) {
	pulumienv.Isolate(t)
	t.Chdir(t.TempDir())
	var others []string
	confirmDown := func(args ...string) error {
		cmd := &cobra.Command{}
		cmd.SetIn(strings.NewReader("y\n"))
		var opts options
		cmd.Flags().StringVar(&opts.stack, "stack", defaultStack(), "")
		require.NoError(t, cmd.ParseFlags(args))
		return opts.confirmStackToDelete(cmd, func(context.Context) ([]string, error) { return others, nil })
	}
	require.NoError(t, os.WriteFile("Pulumi.yaml", nil, 0o600))
	require.NoError(t, os.WriteFile("Pulumi.dev.yaml", nil, 0o600))
	assert.NoError(t, confirmDown(), "there is only one stack")

	require.NoError(t, os.WriteFile("Pulumi.staging.yaml", nil, 0o600))
	assert.NoError(t, confirmDown(), "a stack file alone is not a stack")
	others = []string{"staging"}
	assert.ErrorContains(t, confirmDown(), "`warren down --stack dev`")
	t.Setenv("PULUMI_STACK", "staging")
	assert.ErrorContains(t, confirmDown(), "`warren down --stack staging`")
	assert.NoError(t, confirmDown("--stack", "dev"))
}
