package main

import (
	"io"
	"os"
	"strings"
	"testing"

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
			if command == "down" && strings.HasPrefix(args, "-- ") {
				wantErr = "use `warren pulumi destroy`"
			}
			assert.ErrorContains(t, run(command+" "+args), wantErr, command+" "+args)
		}
	}
	t.Setenv("STACK", "prod")
	assert.ErrorContains(t, run("down"), "STACK is set in the environment")
	// An explicit --stack overrides the variable, so the command gets as far as looking for the project.
	assert.ErrorContains(t, run("down --stack staging"), "no Pulumi.yaml")
}

func TestDefaultStackFollowsPulumisSelection(t *testing.T) {
	pulumienv.Isolate(t)
	t.Chdir(t.TempDir())
	for _, name := range []string{"Pulumi.yaml", "Pulumi.dev.yaml", "Pulumi.staging.yaml"} {
		require.NoError(t, os.WriteFile(name, nil, 0o600))
	}
	assert.Equal(t, "dev", defaultStack())
	t.Setenv("PULUMI_STACK", "staging")
	assert.Equal(t, "staging", defaultStack())
}

func TestTheStackOfAPulumiCommand(t *testing.T) {
	for line, want := range map[string]string{
		"config set --secret key --stack prod": "prod", "config set --secret --stack=prod key": "prod",
		"up --yes -s prod": "prod", "stack ls": "dev", "config set key -- --stack": "dev", "up --help": "dev",
	} {
		assert.Equal(t, want, stackInPulumiArgs(strings.Fields(line), "dev"), line)
	}
}
