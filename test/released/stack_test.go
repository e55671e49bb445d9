package released

import (
	"bytes"
	"compress/gzip"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/infra/pulumistate"
	"warren/infra/savedstack"
	"warren/infra/stackfile"
	"warren/internal/plan"
	"warren/internal/project"
	"warren/operate/backup/archive"
	"warren/operate/backup/keys"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/stackconfig"
	"warren/verify/checker"
	"warren/verify/history"
)

func TestTheProjectOpens(t *testing.T) {
	dir := Path(t, "project")
	assert.True(t, project.Read(dir).IsStandalone())
	settings, err := stackfile.Read(dir, Stack, nil)
	require.NoError(t, err)
	c, err := stackconfig.Parse(Stack, settings.WarrenSettings())
	require.NoError(t, err)
	assert.Len(t, c.Nodes, 3)
	assert.Equal(t, topology.TLSOptional, c.TLS)
	assert.Equal(t, topology.FilesConfig{"app.yaml"}, c.Application)

	// The settings must still lead to the addresses and names that were deployed.
	deployed, err := cluster.ReadOutputs(Path(t, "output.json"))
	require.NoError(t, err)
	planned := c.Outputs(topology.Secrets{})
	assert.Equal(t, deployed.Nodes, planned.Nodes)
	assert.Equal(t, deployed.LoadBalancers, planned.LoadBalancers)
	assert.Equal(t, deployed.Network, planned.Network)
}

func TestTheRecordOfTheDefinitionsMatchesTheProject(t *testing.T) {
	owned, _, err := definitions.RecordsInExport(Read(t, "definitions.json"))
	require.NoError(t, err)
	app, err := definitions.Parse(definitions.Target{Series: topology.NewestSeries},
		definitions.Source{Text: Read(t, "project/app.yaml")})
	require.NoError(t, err)
	require.Len(t, app.OfKind(definitions.Queue), len(Messages))
	var declared []definitions.ID
	for _, kind := range definitions.Kinds {
		for _, item := range app.OfKind(kind) {
			declared = append(declared, item.ID)
		}
	}
	assert.ElementsMatch(t, declared, owned.IDs())
	assert.NotEmpty(t, owned[definitions.ID{Kind: definitions.User, Name: "app"}], "the password's fingerprint")
}

func TestTheSavedOutputsOpen(t *testing.T) {
	outputs, err := cluster.ReadOutputs(Path(t, "output.json"))
	require.NoError(t, err)
	assert.Equal(t, "throwaway-adminPassword", outputs.Password)
	assert.Equal(t, "throwaway-app", outputs.Users["app"].Password)
	AssertEncodes(t, Read(t, "output.json"), outputs)
}

func TestTheStateOpens(t *testing.T) {
	unzipped, err := gzip.NewReader(bytes.NewReader(Read(t, "state.json.gz")))
	require.NoError(t, err)
	text, err := io.ReadAll(unzipped)
	require.NoError(t, err)
	st, err := pulumistate.Parse(text)
	require.NoError(t, err)
	assertIsTheDeployedState(t, st)
}

func assertIsTheDeployedState(t *testing.T, st pulumistate.State) {
	t.Helper()
	outputs, err := cluster.ReadOutputs(Path(t, "output.json"))
	require.NoError(t, err)
	last := st.LastDeployment()
	assert.True(t, st.HasCluster())
	assert.Equal(t, "0.1.0", last.Version)
	assert.Equal(t, "4.3", last.Series)
	assert.Equal(t, []string{"rabbit1", "rabbit2", "rabbit3"}, last.Nodes)
	assert.Equal(t, outputs.Owner, last.Owner)
	assert.Equal(t, outputs.CACertificate, last.CACertificate)
	assert.Contains(t, st.DefinitionsFiles(), "app.yaml")
	assert.Len(t, st.OfType(topology.NodeComponentType), 3)
	assert.Len(t, st.OfType(topology.LoadBalancerType), 1)
	for _, name := range []string{
		topology.OwnerResource, topology.SecretsResource, topology.AuthorityResource, topology.ProtectResource,
	} {
		isStash := func(r pulumistate.Object) bool { return r.IsStash(name) }
		assert.True(t, slices.ContainsFunc(st.Resources(), isStash), name)
	}

	// Warren finds the volumes of a stack by these labels.
	var nodes []string
	for _, volume := range st.OfType(pulumistate.VolumeType) {
		labels := map[string]string{}
		for _, label := range volume.Object("inputs").List("labels") {
			labels[label.Text("label")] = label.Text("value")
		}
		assert.Equal(t, Stack, labels[topology.LabelStack])
		assert.Equal(t, outputs.Owner, labels[topology.LabelOwner])
		if labels[topology.LabelRole] == topology.RoleNode && labels[topology.LabelNode] != "" {
			nodes = append(nodes, labels[topology.LabelNode])
		}
	}
	assert.ElementsMatch(t, last.Nodes, nodes)
}

func TestTheArchiveOpens(t *testing.T) {
	key := keys.Options{File: Path(t, "throwaway.key")}
	a, err := archive.Open(t.Context(), Path(t, "throwaway.warren"), archive.OpenOptions{Key: key})
	require.NoError(t, err)
	defer a.Close()
	assert.True(t, a.Signed)
	assert.Equal(t, Stack, a.Stack)
	require.NoError(t, a.CheckComplete())
	messages, types := map[string]int{}, map[string]plan.QueueType{}
	for _, q := range a.Queues {
		messages[q.Name], types[q.Name] = q.Messages, q.Type
	}
	assert.Equal(t, Messages, messages)
	assert.Equal(t, map[string]plan.QueueType{
		"orders": plan.Quorum, "dead-letters": plan.Quorum, "invoices": plan.Classic, "events": plan.Stream,
	}, types)
	for _, node := range a.Nodes {
		assert.NoError(t, a.CopyVolume(node, io.Discard), node)
	}
	assert.Contains(t, string(a.Files[archive.DefinitionsFile]), definitions.OwnersParameter)
	identities, err := key.Identities()
	require.NoError(t, err)
	assert.False(t, keys.SetOf(identities...).IsForOtherKey(bytes.NewReader(Read(t, "throwaway.warren"))))

	saved := a.StackFiles()
	st, err := pulumistate.Parse(saved[savedstack.StateFile])
	require.NoError(t, err)
	assertIsTheDeployedState(t, st)
	assert.Contains(t, string(saved[savedstack.SecretsFile]), `"warren:adminPassword":"throwaway-adminPassword"`)

	unpack, err := savedstack.PlanUnpack(t.Context(), t.TempDir(), Stack, saved, nil)
	require.NoError(t, err)
	assert.Equal(t, []string{".gitignore", "Pulumi.throwaway.yaml", "Pulumi.yaml", "app.yaml"}, unpack.Files)
	assert.Empty(t, unpack.Risks)
}

func TestTheHistoryOpens(t *testing.T) {
	h, err := history.Load(Path(t, "history.jsonl.gz"))
	require.NoError(t, err)
	result := checker.Check(h, nil)
	assert.Equal(t, 1560, result.Confirmed)
	assert.Equal(t, result.Confirmed, result.Delivered)
	assert.Empty(t, result.Violations)
}
