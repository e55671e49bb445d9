package reconcile

import (
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Reaper.Start registers the process, so the reaper must leave its exit status for Reaper.Wait to collect.
func TestRegisteredProcessIsNotReaped(t *testing.T) {
	var reaper Reaper
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "exit 3")
	require.NoError(t, reaper.Start(cmd))
	require.Eventually(t, func() bool { return peekExitedChild() == cmd.Process.Pid }, 10*time.Second,
		time.Millisecond)
	assert.False(t, reaper.reapOne())
	err := reaper.Wait(cmd)
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit)
	assert.Equal(t, 3, exit.ExitCode())
}

func TestAnInheritedProcessIsReaped(t *testing.T) {
	var reaper Reaper
	cmd := exec.CommandContext(t.Context(), "true")
	// Start the process without the reaper, so that the reaper treats it as an inherited orphan.
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { return peekExitedChild() == cmd.Process.Pid }, 10*time.Second,
		time.Millisecond)
	assert.True(t, reaper.reapOne())
	// Wait fails, because the reaper has already collected the exit status.
	assert.Error(t, cmd.Wait())
}
