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

// exampleImports imports the packages that examples may use.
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

// exampleDeclarations declares the identifiers that the examples use without defining them.
const exampleDeclarations = "package example\n" + exampleImports + `
var (
	ctx            context.Context
	endpoints, urls []string
	body, question, ca []byte
	client         *clients.Client
	producer       *clients.Producer
	handle         clients.Handler
	deadLettering  map[string]any

	tracer interface {
		Start(context.Context, string) (context.Context, interface{ RecordError(error); End() })
	}
	otel interface{ GetTextMapPropagator() interface{ Inject(context.Context, carrier) } }
)

type carrier map[string]any

func ship(context.Context, []byte) error { return nil }
func priceOf([]byte) []byte              { return nil }
`

// The Go examples in the documentation must compile when they are placed in a function.
func TestGoExamplesInTheDocumentationCompile(t *testing.T) {
	pages, err := filepath.Glob("../docs/*.md")
	require.NoError(t, err)
	imports := newImporter(t)
	var examples []string
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, match := range goBlock.FindAllSubmatchIndex(text, -1) {
			line := bytes.Count(text[:match[2]], []byte("\n")) + 1
			examples = append(examples, exampleFile(page, line, string(text[match[2]:match[3]])))
		}
	}
	// Make sure that the examples were found at all.
	assert.Greater(t, len(examples), 7)
	assert.Empty(t, typeCheck(t, imports, examples))

	// Make sure that the check can fail. This made-up example starts at line 7 of a page named a.md.
	invalid := exampleFile("a.md", 7, "message := clients.Message{Queue: 1}\nclient.Publish(ctx, message)\n")
	errorText := strings.Join(typeCheck(t, imports, []string{invalid}), "\n")
	assert.Contains(t, errorText, "a.md:7", "an unknown field must be reported")
	assert.Contains(t, errorText, "a.md:8", "an unknown method must be reported")
	unfinished := exampleFile("a.md", 1, "if err {\n")
	assert.NotEmpty(t, typeCheck(t, imports, []string{unfinished}), "a syntax error must be reported")
}

func TestTheFailureCheckInTheDocumentationCompiles(t *testing.T) {
	page, err := os.ReadFile("../verify/README.md")
	require.NoError(t, err)
	_, section, _ := bytes.Cut(page, []byte("### Write a failure check of your own"))
	block := goBlock.FindSubmatch(section)
	require.NotNil(t, block)
	file := filepath.Join(t.TempDir(), "check.go")
	require.NoError(t, os.WriteFile(file, block[1], 0o600))
	output, err := exec.CommandContext(t.Context(), "go", "build", file).CombinedOutput()
	assert.NoError(t, err, "%s", output)
}

func TestTheReadmeQuotesTheExampleTest(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	require.NoError(t, err)
	example, err := os.ReadFile("../examples/verify/cluster_test.go")
	require.NoError(t, err)
	blocks := goBlock.FindAllSubmatch(readme, -1)
	require.Len(t, blocks, 1)
	assert.Contains(t, string(example), string(blocks[0][1]))
}

// exampleFile wraps example code in a Go file. Errors in it are reported at the given page and line.
func exampleFile(page string, line int, code string) string {
	return fmt.Sprintf("package example\n%s\nfunc _() error {\n//line %s:%d\n%s\nreturn nil\n}\n",
		exampleImports, page, line, code)
}

// typeCheck type-checks the examples and returns the error messages. Unused variables and imports are
// allowed.
func typeCheck(t *testing.T, imports types.Importer, examples []string) []string {
	t.Helper()
	var problems []string
	fileSet := token.NewFileSet()
	program, err := parser.ParseFile(fileSet, "", exampleDeclarations, 0)
	require.NoError(t, err)
	parsed := []*ast.File{program}
	for _, text := range examples {
		file, err := parser.ParseFile(fileSet, "", text, 0)
		if err != nil {
			problems = append(problems, err.Error())
			continue
		}
		parsed = append(parsed, file)
	}
	config := types.Config{Importer: imports, Error: func(err error) {
		var typeErr types.Error
		isSoft := errors.As(err, &typeErr) && typeErr.Soft
		if !isSoft {
			problems = append(problems, err.Error())
		}
	}}
	_, _ = config.Check("example", fileSet, parsed, nil) // Errors are passed to config.Error.
	return problems
}

// newImporter returns an importer that loads the packages in exampleImports from Go's build cache.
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
	exportFiles := map[string]string{}
	for line := range strings.Lines(string(output)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		exportFiles[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exportFiles[path])
	})
}
