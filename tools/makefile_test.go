package tools_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// runShell runs a script in a directory, without the environment variables that make and tools/env set.
func runShell(t *testing.T, dir, script string) (string, error) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "bash", "-euc", script)
	command.Dir = dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestMakeRejectsMistakesBeforeRunningAnything(t *testing.T) {
	for command, want := range map[string]string{
		"make -n down staging":       "unknown target staging",
		"make -n down stack=staging": "unknown variable stack",
		"make -n down STACK=":        "the name of one stack",
		"STACK=prod make -n down":    "STACK is set in the environment",
		"YES=1 make -n up":           "YES is set in the environment",
	} {
		output, err := runShell(t, "..", command)
		require.Error(t, err, command)
		assert.Contains(t, output, want)
		assert.NotContains(t, output, "bin/warren", command)
	}
	// STACK may be set in the environment if the command line overrides it.
	output, err := runShell(t, "..", "STACK=prod make -n down STACK=staging")
	require.NoError(t, err, output)
	assert.Contains(t, output, "warren down --stack staging")
}

func TestMakePassesVariablesAsFlags(t *testing.T) {
	// Each key is a make target and a variable. The flag must be passed only if the variable is 1.
	for line, flag := range map[string]string{
		"up LOST": "--lost", "down LOST": "--lost", "up YES": "--yes", "up UPGRADE": "--upgrade",
	} {
		for value, want := range map[string]bool{"1": true, "0": false, "": false} {
			output, err := runShell(t, "..", "make -n "+line+"="+value)
			require.NoError(t, err, output)
			assert.Equal(t, want, strings.Contains(output, flag), line+"="+value)
		}
	}
}

func TestGitIgnoresFilesWithSecrets(t *testing.T) {
	files := []string{
		"prod-outputs.json", "prod-state.json", "key.pem", "receivers.yaml", "prod.warren", "backup.key",
	}
	ignore, err := filepath.Abs("../.gitignore")
	require.NoError(t, err)
	output, err := runShell(t, t.TempDir(),
		"git init -q; cp '"+ignore+"' .; git check-ignore "+strings.Join(files, " "))
	require.NoError(t, err, output)
	assert.Equal(t, files, strings.Fields(output))
}

func TestMakeFollowsTheSelectedStack(t *testing.T) {
	output, err := runShell(t, "..", "make -n images up verify soak bench down")
	require.NoError(t, err, output)
	assert.NotContains(t, output, "--stack")
	assert.NotContains(t, output, "--yes")
}
