package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// completions returns the output of Cobra's hidden __complete command for a command line whose last
// argument is the word to complete. Each suggestion is on its own line, with any description after a tab.
func completions(t *testing.T, args ...string) string {
	t.Helper()
	var out bytes.Buffer
	root := newRoot()
	root.SetOut(&out)
	root.SetErr(&bytes.Buffer{})
	root.SetArgs(append([]string{"__complete"}, args...))
	require.NoError(t, root.Execute())
	return out.String()
}

func TestCompletionSuggestsStacksFaultsAndWorkloads(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.mine.yaml"), nil, 0o600))
	t.Chdir(dir)
	assert.Contains(t, completions(t, "status", "--stack", ""), "mine\n")
	assert.Contains(t, completions(t, "verify", "--fault", "leader-k"), "leader-killed\tThe queue's leader")
	assert.Contains(t, completions(t, "verify", "--workload", "str"), "stream\tConsumers read a stream")
}
