package tools_test

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```")

// exampleImports are the packages that examples may use.
const exampleImports = `
import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log"
	"maps"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"warren/clients"
	"warren/clients/metrics"
)
`

// exampleProgram declares what the examples use without showing it.
const exampleProgram = "package example\n" + exampleImports + `
var (
	ctx            context.Context
	endpoints, urls []string
	body, question, ca []byte
	client         *clients.Client
	producer       *clients.Producer
	handle         clients.Handler

	tracer interface {
		Start(context.Context, string) (context.Context, interface{ RecordError(error); End() })
	}
	otel interface{ GetTextMapPropagator() interface{ Inject(context.Context, carrier) } }
)

type carrier map[string]any

func ship(context.Context, []byte) error { return nil }
func priceOf([]byte) []byte              { return nil }
`

// What the documentation shows in Go compiles, as part of a program.
func TestGoExamplesInTheDocumentationCompile(t *testing.T) {
	pages, err := filepath.Glob("../docs/*.md")
	require.NoError(t, err)
	imports := newImporter(t)
	var examples []string
	for _, page := range append(pages, "../README.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, at := range goBlock.FindAllSubmatchIndex(text, -1) {
			line := bytes.Count(text[:at[2]], []byte("\n")) + 1
			examples = append(examples, example(page, line, string(text[at[2]:at[3]])))
		}
	}
	assert.Greater(t, len(examples), 7)
	assert.Empty(t, compile(t, imports, examples))

	wrong := example("a.md", 7, "message := clients.Message{Queue: 1}\nclient.Publish(ctx, message)\n")
	mistakes := strings.Join(compile(t, imports, []string{wrong}), "\n")
	assert.Contains(t, mistakes, "a.md:7", "a field that does not exist is found")
	assert.Contains(t, mistakes, "a.md:8", "a method that does not exist is found")
	unfinished := example("a.md", 1, "if err {\n")
	assert.NotEmpty(t, compile(t, imports, []string{unfinished}), "a syntax error is found")
}

// example is a Go file with an example that begins at a line of a page.
func example(page string, line int, code string) string {
	return fmt.Sprintf("package example\n%s\nfunc _() error {\n//line %s:%d\n%s\nreturn nil\n}\n",
		exampleImports, page, line, code)
}

// compile checks the types of examples, and returns what is wrong. Examples may leave variables and imports
// unused.
func compile(t *testing.T, imports types.Importer, examples []string) []string {
	t.Helper()
	var mistakes []string
	files := token.NewFileSet()
	program, err := parser.ParseFile(files, "", exampleProgram, 0)
	require.NoError(t, err)
	parsed := []*ast.File{program}
	for _, text := range examples {
		file, err := parser.ParseFile(files, "", text, 0)
		if err != nil {
			mistakes = append(mistakes, err.Error())
			continue
		}
		parsed = append(parsed, file)
	}
	config := types.Config{Importer: imports, Error: func(err error) {
		if e := (types.Error{}); !errors.As(err, &e) || !e.Soft {
			mistakes = append(mistakes, err.Error())
		}
	}}
	_, _ = config.Check("example", files, parsed, nil) // Error gets the errors
	return mistakes
}

// newImporter reads the packages that examples may use from Go's build cache.
func newImporter(t *testing.T) types.Importer {
	t.Helper()
	packages := regexp.MustCompile(`"(.+)"`).FindAllStringSubmatch(exampleImports, -1)
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}"}
	for _, p := range packages {
		args = append(args, p[1])
	}
	list := exec.CommandContext(t.Context(), "go", args...)
	list.Dir = ".."
	list.Stderr = os.Stderr
	output, err := list.Output()
	require.NoError(t, err)
	compiled := map[string]string{}
	for line := range strings.Lines(string(output)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		compiled[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(compiled[path])
	})
}
