package tools_test

import (
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const apiPage = "docs/compatibility.md"

var (
	// hexWord matches a word that has the length of an abbreviated or a full commit hash.
	hexWord = regexp.MustCompile(`\b([0-9a-f]{7,12}|[0-9a-f]{40})\b`)
	// packageRow matches a row of the table in apiPage, and captures the package's directory.
	packageRow = regexp.MustCompile("(?m)^\\| `([a-z/]+)` \\|")
)

// The manual describes the product as it is. Records of runs belong next to the tests or the lab.
func TestTheManualHasNoCommitHashes(t *testing.T) {
	for name, text := range readRepository(t) {
		isRecord := strings.HasPrefix(name, "lab/") || strings.HasPrefix(name, "test/")
		if path.Ext(name) == ".md" && !isRecord {
			assert.Empty(t, commitHashes(text), name)
		}
	}
}

func TestCommitHashesAreFound(t *testing.T) {
	assert.Equal(t, []string{"9074b0c3"}, commitHashes("At `9074b0c3`, 3600000 messages were defaced."))
}

func TestTheReadmeLinksToEveryPage(t *testing.T) {
	files := readRepository(t)
	links := localLinks(files["README.md"])
	for name := range files {
		if path.Dir(name) == "docs" && path.Ext(name) == ".md" {
			assert.Contains(t, links, name)
		}
	}
}

func TestSupportedPackagesSaySoAndHaveExamples(t *testing.T) {
	files := readRepository(t)
	var marked, withExamples []string
	for name, text := range files {
		if path.Base(name) == "example_test.go" && strings.Contains(text, "\nfunc Example") {
			withExamples = append(withExamples, path.Dir(name))
		}
		if path.Ext(name) == ".go" && strings.Contains(text, apiPage) {
			file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
			require.NoError(t, err)
			if strings.Contains(file.Doc.Text(), apiPage) {
				marked = append(marked, path.Dir(name))
			}
		}
	}
	supported := files.supportedPackages()
	require.NotEmpty(t, supported)
	assert.ElementsMatch(t, supported, marked, "the packages whose doc comments refer to %s", apiPage)
	assert.Subset(t, withExamples, supported, "each supported package needs an example_test.go")
}

func TestExamplesImportOnlySupportedPackages(t *testing.T) {
	files := readRepository(t)
	supported := files.supportedPackages()
	module := regexp.MustCompile(`(?m)^module (\S+)`).FindStringSubmatch(files["go.mod"])[1]
	for name, text := range files {
		isSampleProgram := strings.HasPrefix(name, "examples/") && path.Ext(name) == ".go"
		isExample := path.Base(name) == "example_test.go" && slices.Contains(supported, path.Dir(name))
		if !isSampleProgram && !isExample {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		require.NoError(t, err)
		for _, spec := range file.Imports {
			if dir, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/"); ok {
				assert.Contains(t, supported, dir, name)
			}
		}
	}
}

// commitHashes returns the hexadecimal words in a page, apart from plain numbers and English words.
func commitHashes(page string) []string {
	return slices.DeleteFunc(hexWord.FindAllString(page, -1), func(word string) bool {
		return !strings.ContainsAny(word, "0123456789") || !strings.ContainsAny(word, "abcdef")
	})
}

// supportedPackages returns the directories of the packages that apiPage lists.
func (r repository) supportedPackages() []string {
	var dirs []string
	for _, match := range packageRow.FindAllStringSubmatch(r[apiPage], -1) {
		dirs = append(dirs, match[1])
	}
	return dirs
}
