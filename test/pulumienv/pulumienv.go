// Package pulumienv keeps tests away from the developer's Pulumi login, and finds the real Pulumi CLI.
package pulumienv

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
	"warren/test/needs"
)

// Isolate gives a test the environment of a user who has never run Pulumi. When the test ends, it also undoes
// the choices of [project.Activate].
func Isolate(t *testing.T) {
	t.Helper()
	names := []string{project.BackendVariable, "PULUMI_CONFIG_PASSPHRASE_FILE"}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PULUMI_") {
			names = append(names, name)
		}
	}
	for _, name := range names {
		t.Setenv(name, "") // This makes the test restore the variable.
		require.NoError(t, os.Unsetenv(name))
	}
	t.Setenv("PATH", os.Getenv("PATH"))
	t.Setenv("PULUMI_HOME", t.TempDir())
	t.Setenv("PULUMI_SKIP_UPDATE_CHECK", "true")
}

// LogIn calls [Isolate], and then records a login without contacting the backend.
func LogIn(t *testing.T, backend string) {
	t.Helper()
	Isolate(t)
	require.NoError(t, workspace.StoreAccount(backend, workspace.Account{}, true))
}

// CLI returns the path of the Pulumi CLI that `make tools` has found or installed.
func CLI(t *testing.T) string {
	t.Helper()
	root, err := project.Find(".")
	require.NoError(t, err)
	path, err := exec.LookPath(filepath.Join(project.ToolsDir(root), "pulumi"))
	if err != nil {
		return needs.Program(t, "pulumi")
	}
	return path
}
