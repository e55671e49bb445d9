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
// directory except clients, topology and the text utilities may also import internal.
var mayImport = map[string][]string{
	"internal/english": nil,
	"internal/suggest": nil,
	"topology":         {"internal/english", "internal/suggest"},
	"definitions":      {"topology"},
	"definitions/live": {"topology", "definitions"},
	"clients":          nil,
	"internal":         {"topology"},
	"agent":            {"topology"},
	"images":           {"topology"},
	"infra":            {"topology", "definitions", "definitions/live", "agent", "images"},
	"operate":          {"topology", "definitions", "definitions/live", "clients"},
	"restore":          {"topology", "definitions/live", "infra", "operate"},
	"verify":           {"topology", "clients", "operate", "images"},
	"lab":              {"definitions", "topology", "clients", "operate", "verify", "infra"},
	"cmd": {
		"topology", "definitions", "definitions/live", "clients", "operate", "restore", "verify", "infra",
	},
	"examples": {"clients"},
	"tools":    nil,
	"test":     {"topology", "agent", "infra", "operate", "verify", "lab"},
}

// belowInternal lists the keys of mayImport that may import only what is listed there. The client library
// stands alone, and the others are imported by internal.
var belowInternal = []string{"clients", "topology", "internal/english", "internal/suggest"}

// modulePrefix is the prefix of the import paths of the project's packages.
var modulePrefix = strings.TrimSuffix(reflect.TypeFor[sourcePackage]().PkgPath(), "tools_test")

// sourcePackage describes the imports of a package, excluding its tests.
type sourcePackage struct {
	// path is relative to the module.
	path string
	// imports lists the imported packages that belong to this module.
	imports []string
}

func TestImportsFollowTheLayering(t *testing.T) {
	packages := readPackages(t, "..")
	// Make sure that readPackages has found the packages and their imports. Otherwise the test would pass
	// without checking anything.
	require.Greater(t, len(packages), 30)
	assert.Contains(t, packages, sourcePackage{path: "clients/metrics", imports: []string{"clients"}})
	assert.Empty(t, violations(packages))
}

// Users of the client library inherit all requirements of its go.mod, including those of its tests.
func TestClientsRequireNeitherPulumiNorDocker(t *testing.T) {
	for required := range requirements(t, "../clients/go.mod") {
		assert.NotRegexp(t, "pulumi|docker|moby", required)
		// The client library must not require Warren's main module either.
		assert.NotEqual(t, modulePrefix, required+"/")
	}
}

func TestViolationsAreFound(t *testing.T) {
	assert.Equal(t, []string{
		"attic is not in a known directory: add it to mayImport",
		"clients imports internal/wait: clients may import nothing from this module",
		"infra/component imports operate/doctor: infra may import only topology, definitions, " +
			"definitions/live, agent, images",
		"internal/plan imports agent/reconcile: internal may import only topology",
		"internal/suggest imports topology: internal/suggest may import nothing from this module",
		"topology/render imports internal/wait: topology may import only internal/english, internal/suggest",
	}, violations([]sourcePackage{
		{path: "topology", imports: []string{"topology/stackconfig", "internal/suggest"}},
		{path: "topology/render", imports: []string{"internal/wait"}},
		{path: "internal/suggest", imports: []string{"topology"}},
		{path: "internal/plan", imports: []string{"agent/reconcile", "topology"}},
		{path: "infra/component", imports: []string{"operate/doctor", "internal/plan"}},
		{path: "clients", imports: []string{"internal/wait", "clients/internal/transport"}},
		{path: "attic"},
	}))
}

// violations returns a message for each import that mayImport does not allow.
func violations(packages []sourcePackage) []string {
	var problems []string
	for _, p := range packages {
		dir := layerOf(p.path)
		allowed, known := mayImport[dir]
		if !known {
			problems = append(problems, p.path+" is not in a known directory: add it to mayImport")
		}
		allowedText := "only " + strings.Join(allowed, ", ")
		if len(allowed) == 0 {
			allowedText = "nothing from this module"
		}
		for _, imported := range p.imports {
			other := layerOf(imported)
			shared := strings.HasPrefix(imported, "internal/") && !slices.Contains(belowInternal, dir)
			if other != dir && !shared && !slices.Contains(allowed, other) {
				problems = append(problems,
					fmt.Sprintf("%s imports %s: %s may import %s", p.path, imported, dir, allowedText))
			}
		}
	}
	slices.Sort(problems)
	return problems
}

// layerOf returns the key in mayImport that applies to a package.
func layerOf(path string) string {
	if _, listed := mayImport[path]; listed {
		return path
	}
	dir, _, _ := strings.Cut(path, "/")
	return dir
}

// readPackages reads all packages below root.
func readPackages(t *testing.T, root string) []sourcePackage {
	t.Helper()
	packages := map[string]*sourcePackage{}
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if path != root && shouldSkip(path, entry.Name()) {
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
		return p.addImports(path)
	}))
	var sorted []sourcePackage
	for _, name := range slices.Sorted(maps.Keys(packages)) {
		sorted = append(sorted, *packages[name])
	}
	return sorted
}

// shouldSkip reports whether a directory should be ignored because it is hidden, contains test data, or is a
// separate module other than clients.
func shouldSkip(path, name string) bool {
	_, err := os.Stat(filepath.Join(path, "go.mod"))
	isOtherModule := err == nil && path != "../clients"
	return isOtherModule || strings.HasPrefix(name, ".") || name == "testdata"
}

// addImports adds the imports of a source file to the package.
func (p *sourcePackage) addImports(path string) error {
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
		relative, inModule := strings.CutPrefix(imported, modulePrefix)
		if inModule && !slices.Contains(p.imports, relative) {
			p.imports = append(p.imports, relative)
		}
	}
	return nil
}
