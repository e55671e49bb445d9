package restore

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/infra/stackfile"
)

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
		err := checkVolumes("dev", []nodeVolume{test.volume}, test.replace, test.resuming)
		assert.Equal(t, test.deletable, err == nil, name)
	}
}

// The saved state has neither a CA nor the output tls, like that of Warren 0.1.0.
func TestARestoreDoesNotDecideOnPlaintext(t *testing.T) {
	saved, err := pulumistate.Parse([]byte(`{"deployment": {"resources": [{"type": "pulumi:pulumi:Stack",
		"outputs": {"nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}]}}]}}`))
	require.NoError(t, err)
	s := stackfile.Settings{Values: map[string]string{}}
	require.NoError(t, checkTLSDefault(s, saved))
	s.Values["warren:hosts"] = `[{"name": "h1", "engine": "ssh://192.0.2.1", "address": "192.0.2.1"}]`
	require.ErrorContains(t, checkTLSDefault(s, saved), `warren:tls: "off"`)
	s.Values["warren:tls"] = "off"
	require.NoError(t, checkTLSDefault(s, saved))
}
