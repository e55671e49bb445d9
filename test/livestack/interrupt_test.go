//go:build cluster

package livestack

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The test runs itself as a subprocess that hangs. A file stands in for the containers of that subprocess.
func TestATestThatTimesOutCleansUp(t *testing.T) {
	const fileVariable = "WARREN_TEST_FILE_TO_REMOVE"
	if file := os.Getenv(fileVariable); file != "" {
		CleanUp(t, func() { _ = os.Remove(file) })
		<-t.Context().Done() // This blocks until the timeout.
	}

	file := filepath.Join(t.TempDir(), "container")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	subprocess := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=30s")
	subprocess.Env = append(os.Environ(), fileVariable+"="+file)
	output, err := subprocess.CombinedOutput()

	assert.Error(t, err, "a test that times out must fail")
	assert.Contains(t, string(output), t.Name(), "the output must show where the test was waiting")
	assert.NoFileExists(t, file)
}
