package released

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheExamplesStillCompile(t *testing.T) {
	compiled := compile(t, ".", "./testdata/examples/...")
	assert.Contains(t, compiled, "examples/clients/publish\n")
	assert.Contains(t, compiled, "examples/api/verify/fault\n")
	// This program has a dependency that only the module of today's example has.
	compiled = compile(t, "../../examples/component", Path(t, "component/main.go"))
	assert.Contains(t, compiled, "infra/component\n")
}

// compile compiles packages and their tests in the module that contains dir. It does not link them, which
// would take much longer. It returns the directories in this repository that were needed, one on each line.
func compile(t *testing.T, dir, packages string) string {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-export", "-test", "-deps", "-tags", "cluster",
		"-f", "{{if .Module}}{{if or .Module.Main .Module.Replace}}{{.Dir}}{{end}}{{end}}", packages)
	var problems strings.Builder
	list.Dir, list.Stderr = dir, &problems
	needed, err := list.Output()
	require.NoError(t, err, problems.String())

	// Go only repeats a test that has passed if a file that the test itself has looked at has changed.
	for line := range strings.Lines(string(needed)) {
		_, err := os.ReadDir(strings.TrimSpace(line))
		require.NoError(t, err)
	}
	return string(needed)
}
