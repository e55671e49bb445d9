package pulumistate

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
	"warren/topology"
)

// objectOfNode returns an object of the node rabbit1. Its ID is the same as its name.
func objectOfNode(resourceType, host, suffix string) DockerObject {
	name := "warren-dev-rabbit1" + suffix
	return DockerObject{
		Host: topology.Host{Name: host}, ResourceType: resourceType, ID: name, Name: name,
		labels:     map[string]string{topology.LabelRole: topology.RoleNode, topology.LabelNode: "rabbit1"},
		properties: map[string]any{"volumes": []any{map[string]any{"volumeName": name + "-data"}}},
	}
}

func TestAdoptedObjectsAreDeletedAfterTheProtection(t *testing.T) {
	st := refreshedState(t)
	adopted, err := st.Adopt([]DockerObject{
		objectOfNode(ContainerType, "", ""), objectOfNode(VolumeType, "", "-data"),
		objectOfNode(VolumeType, "", "-data-copy"),
	})
	require.NoError(t, err)
	assert.Equal(t, 2, adopted, "a copy of a volume is not part of the stack")

	stashes := st.OfType(StashType)
	chain := []Object{stashes[0], st.OfType(VolumeType)[0], st.OfType(ContainerType)[0], stashes[1]}
	position := func(r Object) int {
		return slices.IndexFunc(st.Resources(), func(other Object) bool { return other.URN() == r.URN() })
	}
	for i, r := range chain[1:] {
		assert.Contains(t, r["dependencies"], chain[i]["urn"])
		assert.Less(t, position(chain[i]), position(r))
	}
}

func TestAVolumeOnASecondHostIsNotAdopted(t *testing.T) {
	volumes := []DockerObject{objectOfNode(VolumeType, "h1", "-data"), objectOfNode(VolumeType, "h2", "-data")}
	_, err := refreshedState(t).Adopt(volumes)
	require.ErrorContains(t, err, "exists on both host h1 and host h2")

	st := refreshedState(t)
	for _, volume := range volumes {
		_, err := st.Adopt([]DockerObject{volume})
		require.NoError(t, err)
	}
	require.Len(t, st.OfType(VolumeType), 1)
	assert.Equal(t, "h1", st.OfType(VolumeType)[0].Host())
}

func TestThePluginVersionMatchesTheSDK(t *testing.T) {
	text, err := os.ReadFile("../../go.mod")
	require.NoError(t, err)
	assert.Contains(t, string(text), "pulumi-docker/sdk/v4 v"+dockerPluginVersion+"\n")
}

func refreshedState(t *testing.T) State {
	t.Helper()
	st, err := Parse([]byte(fakeproject.RefreshedState))
	require.NoError(t, err)
	return st
}
