//go:build cluster

package main

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optpreview"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/topology"
)

// outputsOf returns all outputs of a stack as JSON.
func outputsOf(t *testing.T, s *livestack.Stack) string {
	t.Helper()
	outputs, err := s.Pulumi.Outputs(t.Context())
	require.NoError(t, err)
	text, err := json.Marshal(outputs)
	require.NoError(t, err)
	return string(text)
}

// containersOf returns the IDs, names and states of a stack's containers.
func containersOf(t *testing.T, s *livestack.Stack) string {
	t.Helper()
	format := "{{.ID}} {{.Names}} {{.State}}"
	text, err := exec.CommandContext(t.Context(), "docker", "ps", "--all", "--no-trunc", "--format", format,
		"--filter", "label=warren.stack="+s.Cluster).Output()
	require.NoError(t, err)
	return string(text)
}

// TestRefusedDeploymentsChangeNothing checks that a refused deployment changes neither the containers nor
// the stack outputs, which all other commands use to find the cluster. It also checks that the Erlang
// cookie does not depend on Pulumi's passphrase. Finally, a second clone of the repository, which has its
// own Pulumi state for the same stack, must neither take over nor delete anything.
//
//cluster:long
func TestRefusedDeploymentsChangeNothing(t *testing.T) {
	s := livestack.New(t, nil)
	out := s.MustUp()
	require.NotEmpty(t, out.Owner)
	outputsBefore, containersBefore := outputsOf(t, s), containersOf(t, s)
	assertUnchanged := func(step string) {
		t.Helper()
		assert.Equal(t, outputsBefore, outputsOf(t, s), step)
		assert.Equal(t, containersBefore, containersOf(t, s), step)
	}

	t.Log("a missing image, together with a new username")
	s.Configure(map[string]any{"warren:image": "warren/rabbitmq:4.9", "warren:username": "other"})
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, "the image warren/rabbitmq:4.9 is missing")
	assertUnchanged("a refused image")
	s.Configure(map[string]any{"warren:image": nil, "warren:username": nil})

	t.Log("another Erlang cookie")
	cookie := auto.ConfigValue{Value: "ANOTHERCOOKIE", Secret: true}
	require.NoError(t, s.Pulumi.SetConfig(t.Context(), "warren:erlangCookie", cookie))
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "Erlang cookie")
	assertUnchanged("a refused cookie")
	require.NoError(t, s.Pulumi.RemoveConfig(t.Context(), "warren:erlangCookie"))

	t.Log("a replacement of everything, without a preview")
	_, err = s.Pulumi.Up(t.Context(), optup.Replace([]string{"**"}))
	require.ErrorContains(t, err, "identity is in use and cannot be replaced")
	s.MustUp() // Pulumi has replaced the root resource, so this restores its outputs.
	assertUnchanged("a refused replacement")

	t.Log("a second clone, with a state of its own")
	clone := livestack.Clone(t, s)
	_, err = clone.Up(t.Context())
	require.ErrorContains(t, err, "another state of this stack")
	assertUnchanged("a second clone")
	clone.Destroy()
	assertUnchanged("a second clone that is destroyed")

	t.Log("another passphrase changes nothing")
	s.ChangePassphrase("another passphrase")
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	// Pulumi counts resources by operation, and "same" is the operation of an unchanged resource.
	assert.Equal(t, []string{"same"}, mapKeys(*result.Summary.ResourceChanges))
	assertUnchanged("another passphrase")

	t.Log("another name")
	s.Rename(s.Name + "-renamed")
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "was deployed under the name "+s.Cluster)
	s.Rename(s.Cluster)
	assertUnchanged("another name")

	t.Log("a replacement of data volumes that no container uses")
	docker := func(args ...string) string {
		t.Helper()
		text, err := exec.CommandContext(t.Context(), "docker", args...).CombinedOutput()
		require.NoError(t, err, string(text))
		return string(text)
	}
	inspectVolumes := []string{"volume", "inspect", "--format", "{{.Name}} {{.CreatedAt}}"}
	for _, n := range out.Nodes {
		volume := n.Container + topology.VolumeSuffix
		inspectVolumes = append(inspectVolumes, volume)
		for id := range strings.FieldsSeq(docker("ps", "--all", "--quiet", "--filter", "volume="+volume)) {
			docker("rm", "--force", id)
		}
	}
	volumesBefore := docker(inspectVolumes...)
	_, err = s.Pulumi.Up(t.Context(), optup.Replace([]string{"**::rabbit*-data"}))
	require.ErrorContains(t, err, "-data is in use and cannot be replaced")
	// Compare the volumes before a node writes to them, which changes CreatedAt on Docker 20.10.
	assert.Equal(t, volumesBefore, docker(inspectVolumes...))
	requireNodesRunning(t, s.MustUp())
	s.Destroy()
}

// A preview must show that a stopped node would be replaced, without changing anything.
//
//cluster:long
func TestAPreviewOfAStoppedNodeChangesNothing(t *testing.T) {
	s := livestack.New(t, nil)
	out := s.MustUp()
	rabbit2 := out.Nodes[1].Container
	require.NoError(t, s.Docker.Stop(t.Context(), rabbit2))
	before := containersOf(t, s)
	preview, err := s.Pulumi.Preview(t.Context(), optpreview.SuppressProgress())
	require.NoError(t, err)
	assert.Equal(t, before, containersOf(t, s))
	assert.Contains(t, preview.StdOut, "replace")
	assert.Regexp(t, `docker:index:Container\s+rabbit2\s+(\S+\s+)?replace`,
		strings.ReplaceAll(preview.StdOut, "  ", " "))
	t.Log(preview.StdOut)
	s.MustUp()
	requireNodesRunning(t, out)
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, mapKeys(*result.Summary.ResourceChanges))
	s.Destroy()
}
