package agentbinary

import (
	"debug/elf"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBuild(t *testing.T) {
	dir := t.TempDir()
	binary, err := Get(t.Context(), dir, "x86_64")
	require.NoError(t, err)
	assert.Equal(t, ".warren/agent/linux-amd64", binary.Source, "the path must be the same in every clone")
	file := filepath.Join(dir, binary.Source)
	program, err := elf.Open(file)
	require.NoError(t, err)
	defer program.Close()
	libraries, err := program.ImportedLibraries()
	require.NoError(t, err)
	assert.Empty(t, libraries, "the agent must be statically linked")
}

// When the agent's hash changes, the next deployment restarts all nodes. Changes to the source that do not
// affect the agent's behavior must therefore keep the hash.
func TestTheHashOnlyChangesWithTheAgentsBehavior(t *testing.T) {
	// hashWith builds a tiny agent that imports a package with the given source, and returns the agent's hash.
	hashWith := func(library string) string {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, fstest.MapFS{
			"go.mod": {Data: []byte("module " + modulePath + "\n\ngo 1.26\n")},
			"agent/main.go": {Data: []byte("package main\nimport `" + modulePath +
				"/text`\nfunc main() { text.Say() }")},
			"text/text.go": {Data: []byte("package text\n" + library)},
		}))
		b := builderFor("x86_64")
		file := filepath.Join(dir, "built")
		b.dir = dir
		require.NoError(t, b.build(t.Context(), agentPackage, "-o", file))
		hash, err := b.hash(t.Context(), file)
		require.NoError(t, err)
		return hash
	}
	const library = "const Advice = `call\nsomebody`\n\nfunc Say() {\n\tprintln(`hello`)\n}\n"
	hash := hashWith(library)
	assert.Equal(t, hash, hashWith("// A comment.\n\n"+library),
		"neither a comment nor the build directory may change the hash")
	assert.Equal(t, hash, hashWith(strings.Replace(library, "call", "do\nnot\ncall", 1)),
		"unused code must not matter")
	assert.NotEqual(t, hash, hashWith(strings.Replace(library, "hello", "goodbye", 1)))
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
	binary, err := Get(t.Context(), dir, "aarch64")
	require.NoError(t, err)
	assert.Equal(t, Binary{Source: ".warren/agent/linux-arm64", Hash: "1234"}, binary)
	written, err := os.ReadFile(filepath.Join(dir, binary.Source))
	require.NoError(t, err)
	assert.Equal(t, "code", string(written))

	_, err = Get(t.Context(), dir, "s390x")
	assert.ErrorContains(t, err, "has no binaries for the engine's architecture, s390x")
}
