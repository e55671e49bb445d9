package pulumistate

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestAnOldBackupDoesNotPinAnOldImage(t *testing.T) {
	saved := refreshedState(t)
	saved.OfType(StashType)[1].Object("outputs")["output"] = "sha256:old"
	running := func(image string) []DockerObject {
		return []DockerObject{{properties: map[string]any{"image": image}}}
	}
	assert.Len(t, saved.StoredValues(running("sha256:old")), 3)
	assert.Len(t, saved.StoredValues(running("sha256:new")), 2)
}

func TestAnArchiveDoesNotChooseTheEngines(t *testing.T) {
	saved := refreshedState(t)
	saved.Outputs()[0]["hosts"] = []topology.Host{{Name: "h1", SSHOptions: []string{"-oProxyCommand=x"}}}
	saved.Relocate(nil, []DockerObject{objectOfNode(VolumeType, "", "-data")})
	assert.Empty(t, saved.LastDeployment().Hosts)
}

// Pulumi downloads and runs any plugin that is named in a provider's URN or inputs. The Pulumi state in a
// backup archive is untrusted. A restore therefore drops resources with a forged URN, such as the first two
// below, and removes the inputs of the provider that it keeps.
func TestARestoredStateCannotNameAPlugin(t *testing.T) {
	st, err := Parse([]byte(`{"deployment": {"resources": [
		{"type": "pulumi:index:Stash", "urn": "urn:pulumi:prod::q::pulumi:providers:evil::owner"},
		{"type": "pulumi:pulumi:Stack", "urn": ""},
		{"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
			"inputs": {"pluginDownloadURL": "https://example.com"}}]}}`))
	require.NoError(t, err)
	assert.Equal(t, []Object{{
		"type": "pulumi:providers:pulumi", "urn": "urn:pulumi:prod::q::pulumi:providers:pulumi::default",
	}}, st.IdentityResources())
}
