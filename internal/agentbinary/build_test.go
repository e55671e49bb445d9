package agentbinary

import (
	"debug/elf"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBuild(t *testing.T) {
	dir := t.TempDir()
	binary, err := Get(t.Context(), dir, "x86_64")
	require.NoError(t, err)
	program, err := elf.Open(binary.Source)
	require.NoError(t, err)
	defer program.Close()
	libraries, err := program.ImportedLibraries()
	require.NoError(t, err)
	assert.Empty(t, libraries, "the agent must be statically linked")
}

func TestAnUnknownArchitectureIsRejected(t *testing.T) {
	_, err := Get(t.Context(), t.TempDir(), "m68k")
	assert.ErrorContains(t, err, `"m68k"`)
}

func TestAReleaseNeedsNoGo(t *testing.T) {
	t.Setenv("PATH", "")
	embedded = fstest.MapFS{"agent-arm64": {Data: []byte("code")}, "agent-arm64.hash": {Data: []byte("1234")}}
	t.Cleanup(func() { embedded = nil })
	dir := t.TempDir()
	t.Chdir(dir)
	binary, err := Get(t.Context(), ".", "aarch64")
	require.NoError(t, err)
	assert.Equal(t, Binary{Source: filepath.Join(dir, ".warren/agent/linux-arm64"), Hash: "1234"}, binary)
	written, err := os.ReadFile(binary.Source)
	require.NoError(t, err)
	assert.Equal(t, "code", string(written))

	_, err = Get(t.Context(), dir, "s390x")
	assert.ErrorContains(t, err, "has no binaries for the engine's architecture, s390x")
}
