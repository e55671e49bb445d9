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

// shell runs a script in a folder, without what make and tools/env have put into the environment.
func shell(t *testing.T, dir, script string) (string, error) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "bash", "-euc", script)
	command.Dir, command.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestMakeRefusesSlipsBeforeItDoesAnything(t *testing.T) {
	for slip, says := range map[string]string{
		"make -n down staging":       "there is no goal staging",
		"make -n down stack=staging": "there is no setting stack",
		"make -n down STACK=":        "the name of one stack",
		"STACK=prod make -n down":    "STACK is set in the environment",
		"YES=1 make -n up":           "YES is set in the environment",
	} {
		output, err := shell(t, "..", slip)
		require.Error(t, err, slip)
		assert.Contains(t, output, says)
		assert.NotContains(t, output, "bin/warren", slip)
	}
	output, err := shell(t, "..", "STACK=prod make -n down STACK=staging")
	require.NoError(t, err, output)
	assert.Contains(t, output, "warren down --stack staging")
}

func TestMakePassesItsSettingsOn(t *testing.T) {
	for line, flag := range map[string]string{
		"up LOST": "--lost", "down LOST": "--lost", "up YES": "--yes", "up UPGRADE": "--upgrade",
	} {
		for value, want := range map[string]bool{"1": true, "0": false, "": false} {
			output, err := shell(t, "..", "make -n "+line+"="+value)
			require.NoError(t, err, output)
			assert.Equal(t, want, strings.Contains(output, flag), line+"="+value)
		}
	}
}

func TestGitIgnoresWhatTheDocumentationHasPeopleWrite(t *testing.T) {
	files := []string{
		"prod-outputs.json", "prod-state.json", "key.pem", "receivers.yaml", "prod.warren", "backup.key",
	}
	ignore, err := filepath.Abs("../.gitignore")
	require.NoError(t, err)
	output, err := shell(t, t.TempDir(),
		"git init -q; cp '"+ignore+"' .; git check-ignore "+strings.Join(files, " "))
	require.NoError(t, err, output)
	assert.Equal(t, files, strings.Fields(output))
}
