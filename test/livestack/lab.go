package livestack

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Module is the path of this module, which `make module` may have changed.
var Module = strings.TrimSuffix(reflect.TypeFor[here]().PkgPath(), "/test/livestack")

type here struct{}

// InstallLab builds warren-lab and puts it on PATH until the test ends. Faults of simulated hosts run it.
func InstallLab(t *testing.T) {
	t.Helper()
	bin := t.TempDir()
	program := filepath.Join(bin, "warren-lab")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, Module+"/lab")
	said, err := build.CombinedOutput()
	require.NoError(t, err, "%s", said)
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
}
