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

// project is a folder that links to this project, so that nothing is built in that.
func project(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	dir := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum", "agent", "internal", "topology"} {
		require.NoError(t, os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)))
	}
	return dir
}

func TestBuild(t *testing.T) {
	dir := project(t)
	binary, err := Build(t.Context(), dir, "x86_64")
	require.NoError(t, err)
	assert.Equal(t, ".warren/agent/linux-amd64", binary.Source, "the same in every clone")
	file := filepath.Join(dir, binary.Source)
	program, err := elf.Open(file)
	require.NoError(t, err)
	defer program.Close()
	libraries, err := program.ImportedLibraries()
	require.NoError(t, err)
	assert.Empty(t, libraries, "it is static")
}

// The hash decides whether all nodes are restarted.
func TestTheHashChangesWithWhatTheAgentDoes(t *testing.T) {
	hashWith := func(library string) string {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, fstest.MapFS{
			"go.mod":        {Data: []byte("module warren\n\ngo 1.26\n")},
			"agent/main.go": {Data: []byte("package main\n\nimport \"warren/text\"\n\nfunc main() { text.Say() }\n")},
			"text/text.go":  {Data: []byte("package text\n" + library)},
		}))
		binary, err := Build(t.Context(), dir, "x86_64")
		require.NoError(t, err)
		return binary.Hash
	}
	const library = "const Advice = `call\nsomebody`\n\nfunc Say() {\n\tprintln(`hello`)\n}\n"
	hash := hashWith(library)
	assert.Equal(t, hash, hashWith("// A comment.\n\n"+library), "a comment, in another clone")
	assert.Equal(t, hash, hashWith(strings.Replace(library, "call", "do\nnot\ncall", 1)), "what it does not use")
	assert.NotEqual(t, hash, hashWith(strings.Replace(library, "hello", "goodbye", 1)))
}

func TestAnUnknownProcessor(t *testing.T) {
	_, err := Build(t.Context(), t.TempDir(), "m68k")
	assert.ErrorContains(t, err, `"m68k"`)
}
