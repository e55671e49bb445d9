package tools_test

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// mayImport lists, for each top-level directory, the other directories that its packages may import. Every
// directory except clients may also import internal. docs/architecture.md explains the rules.
var mayImport = map[string][]string{
	"topology":         nil,
	"definitions":      {"topology"},
	"definitions/live": {"topology", "definitions"},
	"clients":          nil,
	"internal":         {"topology"},
	"agent":            {"topology"},
	"images":           nil,
	"infra":            {"topology", "definitions", "definitions/live", "agent", "images"},
	"operate":          {"topology", "definitions", "definitions/live", "clients"},
	"verify":           {"topology", "clients", "operate"},
	"lab":              {"topology", "clients", "operate", "verify", "infra"},
	"cmd":              {"topology", "definitions", "definitions/live", "clients", "operate", "verify", "infra"},
	"tools":            nil,
	"test":             {"topology", "agent", "infra", "operate", "verify", "lab"},
}

// module is how the paths of the project's packages begin.
var module = strings.TrimSuffix(reflect.TypeFor[sourcePackage]().PkgPath(), "tools_test")

// sourcePackage is what counts of a package, without its tests.
type sourcePackage struct {
	// path is relative to the module.
	path string
	// imports are the packages of this module that it imports.
	imports []string
}

func TestImportsRunOneWay(t *testing.T) {
	packages := readPackages(t, "..")
	require.Greater(t, len(packages), 30)
	assert.Contains(t, packages, sourcePackage{path: "clients/metrics", imports: []string{"clients"}})
	assert.Empty(t, violations(packages))
}

// Whoever uses the library gets what its go.mod requires, also for its tests.
func TestClientsRequireNeitherPulumiNorDocker(t *testing.T) {
	for required := range requirements(t, "../clients/go.mod") {
		assert.NotRegexp(t, "pulumi|docker|moby", required)
		assert.NotEqual(t, module, required+"/")
	}
}

func TestViolationsAreFound(t *testing.T) {
	assert.Equal(t, []string{
		"internal/plan imports agent/reconcile: internal may import only topology",
		"attic is in no known folder: add it to mayImport",
		"clients imports internal/wait: clients may import nothing of this module",
		"infra/component imports operate/doctor: infra may import only topology, definitions, " +
			"definitions/live, agent, images",
	}, violations([]sourcePackage{
		{path: "topology", imports: []string{"topology/stackconfig", "internal/suggest"}},
		{path: "topology/stackconfig"},
		{path: "internal/plan", imports: []string{"agent/reconcile", "topology"}},
		{path: "infra/component", imports: []string{"operate/doctor", "internal/plan"}},
		{path: "clients", imports: []string{"internal/wait", "clients/internal/transport"}},
		{path: "attic"},
	}))
}

// violations says which packages import what they may not.
func violations(packages []sourcePackage) []string {
	var wrong []string
	for _, p := range packages {
		folder := folderOf(p.path)
		allowed, known := mayImport[folder]
		if !known {
			wrong = append(wrong, p.path+" is in no known folder: add it to mayImport")
		}
		only := "only " + strings.Join(allowed, ", ")
		if len(allowed) == 0 {
			only = "nothing of this module"
		}
		for _, imported := range p.imports {
			other := folderOf(imported)
			shared := other == "internal" && folder != "clients" // which is a library by itself
			if other != folder && !shared && !slices.Contains(allowed, other) {
				wrong = append(wrong, fmt.Sprintf("%s imports %s: %s may import %s", p.path, imported, folder, only))
			}
		}
	}
	slices.Sort(wrong)
	return wrong
}

// folderOf is the folder of mayImport that a package is in.
func folderOf(path string) string {
	if path == "definitions/live" {
		return path
	}
	folder, _, _ := strings.Cut(path, "/")
	return folder
}

// readPackages reads the packages of the module in a folder.
func readPackages(t *testing.T, root string) []sourcePackage {
	t.Helper()
	packages := map[string]*sourcePackage{}
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if path != root && skipped(path, entry.Name()) {
				return filepath.SkipDir
			}
			return nil
		}
		if filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		name, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		p, found := packages[name]
		if !found {
			p = &sourcePackage{path: filepath.ToSlash(name)}
			packages[name] = p
		}
		return p.read(path)
	}))
	var read []sourcePackage
	for _, name := range slices.Sorted(maps.Keys(packages)) {
		read = append(read, *packages[name])
	}
	return read
}

// skipped tells whether a folder has no package of this module: it is hidden, has test data, or is another
// module than clients.
func skipped(path, name string) bool {
	_, err := os.Stat(filepath.Join(path, "go.mod"))
	return err == nil && path != "../clients" || strings.HasPrefix(name, ".") || name == "testdata"
}

// read adds a file to the package.
func (p *sourcePackage) read(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.ImportsOnly)
	if err != nil {
		return err
	}
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return err
		}
		if inside, ours := strings.CutPrefix(imported, module); ours && !slices.Contains(p.imports, inside) {
			p.imports = append(p.imports, inside)
		}
	}
	return nil
}
