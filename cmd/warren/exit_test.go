package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func executeLine(t *testing.T, line string) (status int, stdout, stderr string) {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	require.NoError(t, err)
	defer out.Close()
	var errOut strings.Builder
	status = runCommandLine(t.Context(), strings.Fields(line), out, &errOut)
	printed, err := os.ReadFile(out.Name())
	require.NoError(t, err)
	return status, string(printed), errOut.String()
}

func TestUsageErrorsHaveTheirOwnExitStatus(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, want := range map[string]int{
		"version": 0, "status --outputs missing.json": exitFailure,
		"stauts": exitUsage, "status --stak x": exitUsage, "status extra": exitUsage, "export": exitUsage,
		"declare --check --prune": exitUsage, "up prod": exitUsage, "produce --count -1": exitUsage,
		"consume --url amqp://127.0.0.1:1 --vhost shop": exitUsage,
	} {
		status, _, stderr := executeLine(t, line)
		assert.Equal(t, want, status, "%s: %s", line, stderr)

		status, stdout, _ := executeLine(t, line+" --json")
		var printed struct {
			Error      string
			ExitStatus int
		}
		require.NoError(t, json.Unmarshal([]byte(stdout), &printed), "%s: %s", line, stdout)
		assert.Equal(t, want, status, line)
		assert.Equal(t, want, printed.ExitStatus, line)
		assert.Equal(t, want != 0, printed.Error != "", line)
	}
}
