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

// mutant is a mistake in the producer that the schedules must find.
type mutant struct{ file, old, new string }

var mutants = map[string]mutant{
	"confirms on a nack": {"tracker.go",
		"case acked:\n\t\tt.settle(m, nil, nil)\n",
		"case acked, m.nacks >= 0:\n\t\tt.settle(m, nil, nil)\n"},
	"loses a place of the window": {"producer.go",
		"if hook == nil {\n\t\tp.window.release()\n",
		"if hook == nil {\n\t\tif outcome != ErrNacked {\n\t\t\tp.window.release()\n\t\t}\n"},
	"takes a lost connection for a nack": {"sender.go",
		"if !acked && s.IsClosed() {",
		"if !acked && s.IsClosed() && m.attempts > 1000 {"},
	"does not send again what was lost": {"tracker.go",
		"if m.phase != phaseDelayed {\n\t\t\tm.leaveStage()",
		"if m.phase != phaseDelayed && m.attempts == 0 {\n\t\t\tm.leaveStage()"},
	"forgets that an outcome is unknown": {"tracker.go",
		"\t\t\tm.unknown = true\n\t\t\tif blame",
		"\t\t\tif blame"},
	"takes a returned message for confirmed": {"tracker.go",
		"case acked && returned != nil:",
		"case acked && returned != nil && m.nacks > 0:"},
	"sends more than the window": {"tracker.go",
		"t.nacks.recovery != keepChannel || t.sent.length >= t.cfg.maxUnconfirmed() {",
		"t.nacks.recovery != keepChannel {"},
	"never leaves a broker that owes confirms": {"tracker_recovery.go",
		"if silent || overdue {",
		"if overdue && silent {"},
	"blames a message that was not alone": {"tracker.go",
		"if blame && alone && !old && (certain || m.suspect) {",
		"if blame && (alone || m.attempts > 0) && !old && (certain || m.suspect) {"},
	"repeats at short intervals forever": {"tracker_probation.go",
		"asked = max(asked, t.firstAttempts[d])",
		"asked = min(asked, t.firstAttempts[d])"},
}

// Each of these mistakes, made in a copy of the producer, is found by the schedules, or by the test of
// overdue confirms. Each has to be built, so that this belongs to the long tests, `make test-faults`, which
// set WARREN_SCHEDULES.
func TestMutantsAreFound(t *testing.T) {
	if os.Getenv(schedulesVariable) == "" {
		t.Skip(schedulesVariable + " is not set: the long tests build the mutants")
	}
	for name, m := range mutants {
		t.Run(name, func(t *testing.T) {
			output, err := m.check(t)
			require.Error(t, err, "the schedules have not found it:\n%s", output)
			require.True(t, strings.Contains(output, "--- FAIL: Test"), output)
		})
	}
}

// check runs the schedules against the mutant.
func (m mutant) check(t *testing.T) (output string, err error) {
	t.Helper()
	original, err := filepath.Abs(m.file)
	require.NoError(t, err)
	source, err := os.ReadFile(original)
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(source), m.old), "the place to change in %s", m.file)
	folder := t.TempDir()
	changed := filepath.Join(folder, m.file)
	require.NoError(t, os.WriteFile(changed, []byte(strings.Replace(string(source), m.old, m.new, 1)), 0o600))
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{original: changed}})
	require.NoError(t, err)
	path := filepath.Join(folder, "overlay.json")
	require.NoError(t, os.WriteFile(path, overlay, 0o600))
	command := exec.CommandContext(t.Context(), "go", "test", "-overlay", path, "-count=1", "-vet=off",
		"-timeout=3m", "-run", "^(TestSchedules|TestSlowBroker|TestOverdueConfirmsAreDetected)$",
		".", "-rapid.nofailfile", "-rapid.shrinktime=1s")
	command.Env = append(os.Environ(), schedulesVariable+"=3000")
	all, err := command.CombinedOutput()
	return string(all), err
}
