package topology_test

import (
	"archive/zip"
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestPluginsAreNamedAfterTheirFiles(t *testing.T) {
	for file, want := range map[string]string{
		"plugins/rabbitmq_delayed_message_exchange-4.3.0.ez":     "rabbitmq_delayed_message_exchange",
		"/a/rabbitmq_delayed_message_exchange-20171201-3.7.x.ez": "rabbitmq_delayed_message_exchange",
		"our_plugin.ez": "our_plugin", "Our-1.ez": "", "our_plugin-1.zip": "", ".ez": "", "": "",
	} {
		assert.Equal(t, want, topology.PluginName(file), file)
	}
}

func TestCheckPlugin(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		// entries are the paths in the archive ours-1.ez, and modified is their modification time.
		entries  []string
		modified time.Time
		// want is a substring of the expected error, or empty if the archive is valid.
		want string
	}{
		"a plugin":       {[]string{"ours-1/", "ours-1/ebin/ours.beam", "ours-1/ebin/ours.app"}, now, ""},
		"another plugin": {[]string{"theirs-1/ebin/theirs.app"}, now, "contains the plugin theirs, but is not"},
		"no plugin":      {[]string{"ours-1/ours.app", "ours-1/priv/x/ebin/ours.app"}, now, "without a plugin"},
		"empty archive":  {nil, now, "without a plugin"},
		"no date":        {[]string{"ours-1/ebin/ours.app"}, time.Time{}, "contains a file without a date"},
	} {
		t.Run(name, func(t *testing.T) {
			var content bytes.Buffer
			archive := zip.NewWriter(&content)
			for _, entry := range test.entries {
				_, err := archive.CreateHeader(&zip.FileHeader{Name: entry, Modified: test.modified})
				require.NoError(t, err)
			}
			require.NoError(t, archive.Close())
			err := topology.CheckPlugin("ours-1.ez", content.Bytes())
			if test.want == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, test.want)
			}
		})
	}
	assert.ErrorContains(t, topology.CheckPlugin("ours-1.ez", []byte("text")), "is not a plugin archive")
}
