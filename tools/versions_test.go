package tools_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The Go modules in this repository must require the same versions of their shared dependencies. Otherwise
// the first `make up` would compile Pulumi's SDK and its imports once per module, because Go's cache reuses
// a compiled package only if all of its imports have the same versions. The modules that build
// golangci-lint and goreleaser are not compared, because they share little with the other modules.
func TestModulesRequireTheSameVersions(t *testing.T) {
	const sdk, languageHost = "github.com/pulumi/pulumi/sdk/v3", "language-go/go.mod"
	files := []string{"../go.mod", "../clients/go.mod", "pulumi/go.mod", "docker-provider/go.mod", languageHost}
	examples, err := filepath.Glob("../examples/*/go.mod")
	require.NoError(t, err)
	required := map[string]map[string]string{}
	for _, file := range append(files, examples...) {
		required[file] = requirements(t, file)
		assert.NotEmpty(t, required[file], file)
	}
	// The module that builds Pulumi's language host for Go may require an older SDK, because newer versions of
	// the SDK no longer contain that program.
	delete(required[languageHost], sdk)
	// The Terraform provider needs an older major version of Docker's CLI library.
	delete(required["docker-provider/go.mod"], "github.com/docker/cli")
	assert.Empty(t, differences(required),
		"upgrade the older versions with `go get MODULE@VERSION` in their directories")
}

func TestDifferencesOfVersionsAreFound(t *testing.T) {
	assert.Equal(t, []string{"sdk: v1 in a, v2 in b"}, differences(map[string]map[string]string{
		"a": {"sdk": "v1", "grpc": "v3", "only/here": "v1"},
		"b": {"sdk": "v2", "grpc": "v3"},
		"c": {},
	}))
}

// requirements returns the version of each module that a go.mod requires, directly or indirectly.
func requirements(t *testing.T, file string) map[string]string {
	t.Helper()
	text, err := exec.Command("go", "mod", "edit", "-json", file).Output()
	require.NoError(t, err)
	var content struct {
		Require []struct{ Path, Version string }
	}
	require.NoError(t, json.Unmarshal(text, &content))
	versions := map[string]string{}
	for _, module := range content.Require {
		versions[module.Path] = module.Version
	}
	return versions
}

// differences returns a message for each module that two files require in different versions. required maps
// each go.mod file to its modules and their versions.
func differences(required map[string]map[string]string) []string {
	var messages []string
	files := slices.Sorted(maps.Keys(required))
	for i, file := range files {
		for module, version := range required[file] {
			for _, other := range files[i+1:] {
				if otherVersion, shared := required[other][module]; shared && otherVersion != version {
					messages = append(messages,
						fmt.Sprintf("%s: %s in %s, %s in %s", module, version, file, otherVersion, other))
				}
			}
		}
	}
	slices.Sort(messages)
	return messages
}
