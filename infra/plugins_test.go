package main

import (
	"archive/zip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/component"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// archived writes an archive with a plugin and returns its path.
func archived(t *testing.T, name, plugin, version string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	file, err := os.Create(path)
	require.NoError(t, err)
	archive := zip.NewWriter(file)
	entry, err := archive.CreateHeader(&zip.FileHeader{
		Name:     plugin + "-" + version + "/ebin/" + plugin + ".app",
		Modified: time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC),
	})
	require.NoError(t, err)
	_, err = entry.Write([]byte("{application," + plugin + ",[{vsn,\"" + version + "\"},{modules,[]}," +
		"{registered,[]},{applications,[kernel,stdlib,rabbit]}]}."))
	require.NoError(t, err)
	require.NoError(t, archive.Close())
	require.NoError(t, file.Close())
	return path
}

// A plugin gets to all nodes, and is not in Pulumi's state.
func TestPluginsOfFilesGetToTheNodes(t *testing.T) {
	hashes := map[string]bool{}
	for _, version := range []string{"1.0", "1.1", "1.1"} {
		file := archived(t, "our_plugin-1.ez", "our_plugin", version)
		r, err := deploy(t, &enginetest.Fake{}, map[string]string{
			keyOf("pluginFiles"): `["` + file + `"]`, keyOf("plugins"): `["our_plugin"]`,
		})
		require.NoError(t, err)
		for _, node := range []string{"rabbit1", "rabbit2", "rabbit3"} {
			found := map[string]bool{}
			for _, upload := range pulumitest.Array(r.Of(pulumitest.Container)[node].Inputs["uploads"]) {
				fields := upload.ObjectValue()
				if !fields["source"].HasValue() || fields["source"].StringValue() != file {
					continue
				}
				assert.False(t, fields["content"].HasValue())
				found[fields["file"].StringValue()] = true
				hashes[fields["sourceHash"].StringValue()] = true
			}
			assert.Equal(t, map[string]bool{
				"/usr/lib/rabbitmq/plugins/our_plugin-1.ez": true, "/opt/rabbitmq/plugins/our_plugin-1.ez": true,
			}, found, node)
		}
	}
	assert.Len(t, hashes, 2, "another hash for another content")
}

func TestFilesThatBringNoPlugin(t *testing.T) {
	text := filepath.Join(t.TempDir(), "text-1.ez")
	require.NoError(t, os.WriteFile(text, []byte("text"), 0o600))
	cluster, err := stackconfig.New("dev", topology.Config{
		PluginFiles: []string{"missing-1.ez", text, archived(t, "renamed-1.ez", "our_plugin", "1")},
	})
	require.NoError(t, err)
	err = readPlugins("..", cluster)
	for _, says := range []string{
		"3 mistakes", `names "missing-1.ez", which can't be read`, "is no archive", "brings the plugin our_plugin",
	} {
		assert.ErrorContains(t, err, says)
	}
	_, err = deploy(t, &enginetest.Fake{}, map[string]string{keyOf("pluginFiles"): `["missing-1.ez"]`})
	assert.ErrorIs(t, err, component.ErrReported)
}
