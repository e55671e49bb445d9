package needs

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
)

// recorder records how a test would have been stopped.
type recorder struct {
	testing.TB
	outcomes []string
}

func (r *recorder) Skipf(string, ...any)  { r.outcomes = append(r.outcomes, "skipped") }
func (r *recorder) Fatalf(string, ...any) { r.outcomes = append(r.outcomes, "failed") }

func TestAMissingPrerequisiteFailsOnlyAStrictRun(t *testing.T) {
	for strict, want := range map[string]string{"": "skipped", "1": "failed"} {
		t.Setenv(strictVariable, strict)
		r := &recorder{TB: t}
		File(r, Program(r, "sh"))
		assert.Empty(t, r.outcomes)

		Program(r, "no-such-program")
		File(r, filepath.Join(t.TempDir(), "no-such-file"))
		assert.Equal(t, []string{want, want}, r.outcomes)
	}
}
