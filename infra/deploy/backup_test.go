package deploy

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSecretsAreFoundByTheirPaths(t *testing.T) {
	var paths []string
	for _, path := range securePaths([]byte(`config:
  warren:adminPassword: {secure: a}
  warren:nodes: 3
  warren:userPasswords: {"a.b": {secure: b}}
  warren:x: [plain, {secure: c}]`)) {
		paths = append(paths, formatConfigPath(path))
	}
	assert.Equal(t, []string{"warren:adminPassword", `warren:userPasswords["a.b"]`, "warren:x[1]"}, paths)
}

// Pulumi downloads and runs any plugin that is named in a provider's URN or inputs. The Pulumi state in a
// backup archive is untrusted. A restore therefore drops resources with a forged URN, such as the first two
// below, and removes the inputs of the provider that it keeps.
func TestARestoredStateCannotNameAPlugin(t *testing.T) {
	st, err := parseState([]byte(`{"deployment": {"resources": [
		{"type": "pulumi:index:Stash", "urn": "urn:pulumi:prod::q::pulumi:providers:evil::owner"},
		{"type": "pulumi:pulumi:Stack", "urn": ""},
		{"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
			"inputs": {"pluginDownloadURL": "https://example.com"}}]}}`))
	require.NoError(t, err)
	assert.Equal(t, []object{{
		"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
	}}, st.identityResources())
}

func TestRestoreDeletesOnlyReplaceableVolumes(t *testing.T) {
	for name, test := range map[string]struct {
		volume nodeVolume
		// replace lists the nodes whose volumes the restore is allowed to replace.
		replace []string
		// resuming is true if the restore continues an unfinished one. deletable is the expected result.
		resuming, deletable bool
	}{
		"volume of a running cluster": {volume: nodeVolume{node: "a"}, resuming: true},
		"volume of a killed restore": {volume: nodeVolume{node: "a", archiveID: "x"}, resuming: true,
			deletable: true},
		"volume of an earlier restore": {volume: nodeVolume{node: "a", archiveID: "x"}},
		"volume of a restored cluster that is deployed": {volume: nodeVolume{node: "a", archiveID: "x",
			engineHasNodes: true},
			resuming: true},
		"volume that a recovery has saved": {volume: nodeVolume{node: "a"}, replace: []string{"a"},
			deletable: true},
		"volume of a lost node that has come back": {volume: nodeVolume{node: "b"}, replace: []string{"a"}},
	} {
		err := new(Stack).checkVolumes([]nodeVolume{test.volume}, test.replace, test.resuming)
		assert.Equal(t, test.deletable, err == nil, name)
	}
}
