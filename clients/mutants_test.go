package clients

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// mutant is a deliberate bug in the producer, expressed as a text replacement in a source file.
type mutant struct{ file, old, new string }

// mutants maps a description of each bug to the replacement that introduces it.
var mutants = map[string]mutant{
	"confirms on a nack": {"tracker.go",
		"case acked:\n\t\tt.settle(m, nil, nil)\n",
		"case acked, m.nacks >= 0:\n\t\tt.settle(m, nil, nil)\n"},
	"leaks a slot in the window": {"producer.go",
		"if hook == nil {\n\t\tp.window.release()\n",
		"if hook == nil {\n\t\tif outcomeErr != ErrNacked {\n\t\t\tp.window.release()\n\t\t}\n"},
	"treats a lost connection as a nack": {"sender.go",
		"if !acked && s.IsClosed() {",
		"if !acked && s.IsClosed() && m.attempts > 1000 {"},
	"does not republish lost messages": {"tracker.go",
		"if m.phase != phaseDelayed {\n\t\t\tm.leaveStage()",
		"if m.phase != phaseDelayed && m.attempts == 0 {\n\t\t\tm.leaveStage()"},
	"forgets that an outcome is unknown": {"tracker.go",
		"\t\t\tm.maybeStored = true\n\t\t\tif messageAtFault",
		"\t\t\tif messageAtFault"},
	"treats a returned message as confirmed": {"tracker.go",
		"case acked && returnErr != nil:",
		"case acked && returnErr != nil && m.nacks > 0:"},
	"sends more than the window": {"tracker.go",
		"t.nacks.recovery != keepChannel || t.sent.length >= t.cfg.maxUnconfirmed() {",
		"t.nacks.recovery != keepChannel {"},
	"ignores overdue confirms": {"tracker_recovery.go",
		"if silent || overdue {",
		"if overdue && silent {"},
	"blames a message that was not alone": {"tracker.go",
		"if messageAtFault && alone && !logsInAgain && (causedByUs || m.suspect) {",
		"if messageAtFault && (alone || m.attempts > 0) && !logsInAgain && (causedByUs || m.suspect) {"},
	"never increases the first-confirm timeout": {"tracker_probation.go",
		"attempts = max(attempts, t.firstAttempts[d])",
		"attempts = min(attempts, t.firstAttempts[d])"},
}

// TestMutantsAreFound checks that each mutant makes TestSchedules, TestSlowBroker or
// TestOverdueConfirmsAreDetected fail. Every mutant has to be compiled, so this test runs only as part of
// `make test-faults`, which sets WARREN_SCHEDULES.
func TestMutantsAreFound(t *testing.T) {
	if os.Getenv(schedulesEnvVar) == "" {
		t.Skip(schedulesEnvVar + " is not set; run make test-faults to test the mutants")
	}
	for name, m := range mutants {
		t.Run(name, func(t *testing.T) {
			output, err := m.check(t)
			require.Error(t, err, "the tests did not detect the mutant:\n%s", output)
			require.True(t, strings.Contains(output, "--- FAIL: Test"), output)
		})
	}
}

// check applies the mutant with a build overlay and runs the tests that should detect it. It returns their
// output, and an error if they failed.
func (m mutant) check(t *testing.T) (output string, err error) {
	t.Helper()
	originalPath, err := filepath.Abs(m.file)
	require.NoError(t, err)
	source, err := os.ReadFile(originalPath)
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(source), m.old),
		"the text to replace must occur exactly once in %s", m.file)
	dir := t.TempDir()
	mutatedPath := filepath.Join(dir, m.file)
	require.NoError(t,
		os.WriteFile(mutatedPath, []byte(strings.Replace(string(source), m.old, m.new, 1)), 0o600))
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{originalPath: mutatedPath}})
	require.NoError(t, err)
	overlayPath := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlayPath, overlay, 0o600))
	command := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlayPath, "-count=1", "-vet=off",
		"-timeout=3m", "-run", "^(TestSchedules|TestSlowBroker|TestOverdueConfirmsAreDetected)$",
		".", "-rapid.nofailfile", "-rapid.shrinktime=1s")
	// Make TestSchedules run 3000 random schedules.
	command.Env = append(os.Environ(), schedulesEnvVar+"=3000")
	combined, err := command.CombinedOutput()
	return string(combined), err
}
