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
		paths = append(paths, pathText(path))
	}
	assert.Equal(t, []string{"warren:adminPassword", `warren:userPasswords["a.b"]`, "warren:x[1]"}, paths)
}

func TestARestoredStateCannotNameAPlugin(t *testing.T) {
	st, err := parseState([]byte(`{"deployment": {"resources": [
		{"type": "pulumi:index:Stash", "urn": "urn:pulumi:prod::q::pulumi:providers:evil::owner"},
		{"type": "pulumi:pulumi:Stack", "urn": ""},
		{"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
			"inputs": {"pluginDownloadURL": "https://example.com"}}]}}`))
	require.NoError(t, err)
	assert.Equal(t, []any{map[string]any{
		"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
	}}, st.identityResources())
}

func TestARestoreDeletesOnlyWhatItMay(t *testing.T) {
	for name, test := range map[string]struct {
		volume          nodeVolume
		replace         []string
		resumes, delete bool
	}{
		"a cluster's":                {volume: nodeVolume{node: "a"}, resumes: true},
		"that of a killed restore":   {volume: nodeVolume{node: "a", archiveID: "x"}, resumes: true, delete: true},
		"that of an earlier restore": {volume: nodeVolume{node: "a", archiveID: "x"}},
		"a restored cluster elsewhere": {volume: nodeVolume{node: "a", archiveID: "x", deployed: true},
			resumes: true},
		"one that was saved":     {volume: nodeVolume{node: "a"}, replace: []string{"a"}, delete: true},
		"one that has come back": {volume: nodeVolume{node: "b"}, replace: []string{"a"}},
	} {
		err := new(Stack).checkVolumes([]nodeVolume{test.volume}, test.replace, test.resumes)
		assert.Equal(t, test.delete, err == nil, name)
	}
}
