package component

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// A plugin file is uploaded to every node, but its contents are not stored in Pulumi's state.
func TestPluginFilesAreUploadedToEveryNode(t *testing.T) {
	hashes := map[string]bool{}
	// Three deployments with two different versions of the plugin must produce two different hashes.
	for _, version := range []string{"1.0", "1.1", "1.1"} {
		file := pulumitest.PluginArchive(t, "our_plugin-1.ez", "our_plugin", version)
		r, err := deploy(t, &enginetest.Fake{}, map[string]string{
			"pluginFiles": `["` + file + `"]`, "plugins": `["our_plugin"]`,
		})
		require.NoError(t, err)
		for _, node := range []string{"rabbit1", "rabbit2", "rabbit3"} {
			paths := map[string]bool{}
			for _, upload := range pulumitest.Array(r.OfType(pulumitest.Container)[node].Inputs["uploads"]) {
				fields := upload.ObjectValue()
				if !fields["source"].HasValue() || fields["source"].StringValue() != file {
					continue
				}
				assert.False(t, fields["content"].HasValue())
				paths[fields["file"].StringValue()] = true
				hashes[fields["sourceHash"].StringValue()] = true
			}
			// The file is uploaded to each of the directories in which an image may keep its plugins.
			assert.Equal(t, map[string]bool{
				"/usr/lib/rabbitmq/plugins/our_plugin-1.ez": true, "/opt/rabbitmq/plugins/our_plugin-1.ez": true,
			}, paths, node)
		}
	}
	assert.Len(t, hashes, 2, "the hash must change with the contents")
}

// The provider does not run in the project directory, so it needs absolute paths. Those must not make the
// containers depend on where the project is.
func TestMovingTheProjectReplacesNoNode(t *testing.T) {
	deployFromNewDirectory := func() any {
		file := pulumitest.PluginArchive(t, "our_plugin-1.ez", "our_plugin", "1.0")
		r := &pulumitest.Recorder{Stashes: previousStashes()}
		require.NoError(t, pulumi.RunErr(func(ctx *pulumi.Context) error {
			args := ClusterArgs{Settings: topology.Config{PluginFiles: []string{filepath.Base(file)}}}
			args.PlainNames = true
			_, err := newCluster(ctx, "orders", args, &enginetest.Fake{})
			return err
		}, pulumitest.WithRecorder(r), func(info *pulumi.RunInfo) { info.RootDirectory = filepath.Dir(file) }))
		node := r.OfType(pulumitest.Container)["rabbit1"]
		assert.Contains(t, fmt.Sprint(pulumitest.Plain(node.Inputs["uploads"])), file)
		return comparedInputs(node)
	}
	before := deployFromNewDirectory()
	assert.Equal(t, before, deployFromNewDirectory())
}

func TestInvalidPluginFiles(t *testing.T) {
	textFile := filepath.Join(t.TempDir(), "text-1.ez")
	require.NoError(t, os.WriteFile(textFile, []byte("text"), 0o600))
	cluster, err := stackconfig.New("dev", topology.Config{
		PluginFiles: []string{"missing-1.ez", textFile,
			pulumitest.PluginArchive(t, "renamed-1.ez", "our_plugin", "1")},
	})
	require.NoError(t, err)
	err = readPlugins("..", cluster)
	for _, want := range []string{
		"3 mistakes", `names "missing-1.ez", which cannot be read`, "is not a plugin archive", "contains the plugin our_plugin",
	} {
		assert.ErrorContains(t, err, want)
	}
	_, err = deploy(t, &enginetest.Fake{}, map[string]string{"pluginFiles": `["missing-1.ez"]`})
	assert.ErrorContains(t, err, "missing-1.ez")
}
