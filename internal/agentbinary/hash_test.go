package agentbinary

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// tinyAgent contains the files of a module with a very small agent.
var tinyAgent = map[string]string{
	"go.mod":        "module " + modulePath + "\n\ngo 1.26\n",
	"agent/main.go": "package main\nimport `" + modulePath + "/text`\nfunc main() { text.Say() }",
	"text/code.erl": "% An Erlang comment.\n-module(original).\n",
	"text/text.go": `package text

import (
	_ "embed"
	"fmt"
)

//go:embed code.erl
var code string

var _, _ = fmt.Println("in a variable")

const greeting = "in a constant"

const Advice = "in an unused constant"

type speaker struct{}

func (*speaker) String() string { return "in a method" }

func init() { fmt.Println("in init") }

// A Go comment.
func Say() { fmt.Println("in a function", greeting, code, &speaker{}) }

func Advise() { fmt.Println("in an unused function", Advice) }
`,
}

// hashAfter returns the hash of tinyAgent in a new directory, after replacing a text in its files.
func hashAfter(t *testing.T, old, replacement string) string {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range tinyAgent {
		files[name] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(text, old, replacement))}
	}
	b := builderFor("x86_64")
	b.dir = t.TempDir()
	require.NoError(t, os.CopyFS(b.dir, files))
	hash, err := b.hash(t.Context())
	require.NoError(t, err)
	return hash
}

// When the agent's hash changes, the next deployment restarts all nodes.
func TestTheHashOnlyChangesWithTheAgentsBehavior(t *testing.T) {
	hash := hashAfter(t, "", "")
	for _, text := range []string{"Erlang comment", "Go comment", "unused constant", "unused function"} {
		assert.Equal(t, hash, hashAfter(t, text, "changed"), text)
	}
	assert.Equal(t, hash, hashAfter(t, "\n\n", "\n\n\n"), "blank lines")
	for _, text := range []string{"a variable", "a constant", "a method", "a function", "in init", "original"} {
		assert.NotEqual(t, hash, hashAfter(t, text, "changed"), text)
	}
}

// An experiment stands in for another release of Go, because it changes both the compiler's output and the
// files of the standard library.
func TestTheHashDoesNotDependOnTheToolchain(t *testing.T) {
	hash := hashAfter(t, "", "")
	t.Setenv("GOEXPERIMENT", "fieldtrack")
	assert.Equal(t, hash, hashAfter(t, "", ""))
}

func TestTheVersionOfALibraryIsPartOfTheAgent(t *testing.T) {
	partsOf := func(module listedModule) []part {
		parts, err := listedPackage{Module: &module}.parts()
		require.NoError(t, err)
		return usedParts(parts)
	}
	library := listedModule{Path: "example.com/library", Version: "v1.0.0"}
	newer := listedModule{Path: library.Path, Version: "v1.0.1"}
	replaced := listedModule{Path: library.Path, Version: library.Version, Replace: &newer}
	assert.NotEqual(t, partsOf(library), partsOf(newer))
	assert.Equal(t, partsOf(newer), partsOf(replaced))
}
