package tools_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	fencedCode      = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	// pageReference matches the path of a documentation page, with an optional anchor, in a file that is not
	// Markdown, such as in a comment or an error message of a Go file.
	pageReference = regexp.MustCompile(`\bdocs/[a-z-]+\.md(#[a-z0-9-]+)?`)
	// notInAnchor matches the characters that GitHub omits when it derives an anchor from a heading.
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

// repository maps the path of each file, relative to the root of the repository, to its contents.
type repository map[string]string

func TestLinksToTheDocumentationResolve(t *testing.T) {
	files := readRepository(t)
	require.Contains(t, files, "README.md")
	delete(files, "tools/links_test.go") // This file contains broken links on purpose.
	assert.Empty(t, files.brokenLinks())
}

// Released commands and deployed agents print these links, so their pages and headings must stay.
func TestLinksInReleasedMessagesResolve(t *testing.T) {
	files := readRepository(t)
	for _, link := range []string{
		"docs/day-two.md#messages-outside-queues",
		"docs/day-two.md#replace-a-nodes-data",
		"docs/hosts.md#move-from-one-machine-to-three-hosts",
		"docs/hosts.md#replace-a-host",
		"docs/known-issues.md#a-node-takes-three-minutes-to-stop",
		"docs/migration.md",
		"docs/recovery.md#if-the-ca-or-the-secrets-are-lost",
		"docs/troubleshooting.md#a-node-cannot-be-restarted-safely",
		"docs/troubleshooting.md#a-queue-is-growing-or-keeps-redelivering",
		"docs/troubleshooting.md#a-stream-is-listed-but-not-found",
	} {
		file, anchor, _ := strings.Cut(link, "#")
		assert.True(t, files.resolves(file, anchor), link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	files := repository{
		"README.md":   "[a](docs/tls.md#a-nodes-ca) [b](docs/tls.md#comment) [c](docs) [d](gone.md) [e](#top)",
		"docs/tls.md": "## A node's CA\n```sh\n# comment\n```\n[f](../README.md) [g](https://example.com)",
		"main.go":     "// See docs/tls.md#a-nodes-ca and docs/gone.md.",
	}
	assert.Equal(t, []string{
		"README.md links to docs/tls.md#comment",
		"README.md links to gone.md",
		"README.md links to #top",
		"main.go links to docs/gone.md",
	}, files.brokenLinks())
}

// readRepository reads all files that git does not ignore, except for those in the directory seed/. That
// directory contains the tutorial that Warren started from, and has nothing to do with seed nodes.
func readRepository(t *testing.T) repository {
	t.Helper()
	// In an empty repository, git lists every file. That also works in a copy that has no repository.
	empty := t.TempDir()
	require.NoError(t, exec.CommandContext(t.Context(), "git", "init", "--quiet", "--bare", empty).Run())
	list := exec.CommandContext(t.Context(), "git", "--git-dir", empty, "--work-tree", ".", "ls-files", "-z",
		"--others", "--exclude-standard", "--", ".", ":!seed")
	list.Dir = ".."
	output, err := list.Output()
	require.NoError(t, err)

	files := repository{}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(output), "\x00"), "\x00") {
		contents, err := os.ReadFile(filepath.Join("..", name))
		require.NoError(t, err)
		files[name] = string(contents)
	}
	return files
}

// brokenLinks describes each link whose file or heading does not exist. It does not check external links.
func (r repository) brokenLinks() []string {
	var broken []string
	for _, name := range slices.Sorted(maps.Keys(r)) {
		// References in source code are relative to the root. Links in Markdown are relative to the page.
		links, base := pageReference.FindAllString(r[name], -1), "."
		if path.Ext(name) == ".md" {
			links, base = localLinks(r[name]), path.Dir(name)
		}
		for _, link := range links {
			file, anchor, _ := strings.Cut(link, "#")
			target := name
			if file != "" {
				target = path.Join(base, file)
			}
			if !r.resolves(target, anchor) {
				broken = append(broken, fmt.Sprintf("%s links to %s", name, link))
			}
		}
	}
	return broken
}

// resolves reports whether the target exists, and has a heading with the anchor unless that is empty.
func (r repository) resolves(target, anchor string) bool {
	return r.contains(target) && (anchor == "" || slices.Contains(anchors(r[target]), anchor))
}

// contains reports whether the repository has a file or a directory with the given path.
func (r repository) contains(target string) bool {
	for name := range r {
		if name == target || strings.HasPrefix(name, target+"/") {
			return true
		}
	}
	return false
}

// localLinks returns the targets of the links in a Markdown page that do not point to another site.
func localLinks(page string) []string {
	var links []string
	for _, match := range markdownLink.FindAllStringSubmatch(fencedCode.ReplaceAllString(page, ""), -1) {
		if !strings.Contains(match[1], "://") {
			links = append(links, match[1])
		}
	}
	return links
}

// anchors returns the anchor of each heading in a Markdown page.
func anchors(page string) []string {
	var result []string
	for _, match := range markdownHeading.FindAllStringSubmatch(fencedCode.ReplaceAllString(page, ""), -1) {
		heading := notInAnchor.ReplaceAllString(strings.ToLower(match[1]), "")
		result = append(result, strings.ReplaceAll(heading, " ", "-"))
	}
	return result
}
