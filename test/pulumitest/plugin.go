package pulumitest

import (
	"archive/zip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// PluginArchive writes an .ez archive that contains a RabbitMQ plugin without any modules, and returns the
// archive's path. The name argument is the archive's file name, and plugin is the name of the plugin's
// Erlang application.
func PluginArchive(t *testing.T, name, plugin, version string) string {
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
