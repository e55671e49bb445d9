package livestack

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// InstallLab builds warren-lab and puts it on PATH until the test ends. Faults of simulated hosts run it.
func InstallLab(t *testing.T) {
	t.Helper()
	bin := t.TempDir()
	program := filepath.Join(bin, "warren-lab")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, "warren/lab")
	said, err := build.CombinedOutput()
	require.NoError(t, err, "%s", said)
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
}
