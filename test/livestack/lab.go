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

// ModulePath is the path of this Go module. It is determined at run time, because `make module` can rename
// the module.
var ModulePath = strings.TrimSuffix(reflect.TypeFor[packageMarker]().PkgPath(), "/test/livestack")

// packageMarker exists only so that reflection can find the import path of this package.
type packageMarker struct{}

// InstallLab builds warren-lab and puts it on PATH until the test ends. A test needs that command to inject
// faults into simulated hosts.
func InstallLab(t *testing.T) {
	t.Helper()
	bin := t.TempDir()
	program := filepath.Join(bin, "warren-lab")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, ModulePath+"/lab")
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
}
