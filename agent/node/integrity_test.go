package node

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
)

// files maps paths in a node's data directory to their contents.
type files map[string]string

func (f files) with(path, content string) files {
	changed := maps.Clone(f)
	changed[path] = content
	return changed
}

func (f files) without(path string) files {
	changed := maps.Clone(f)
	delete(changed, path)
	return changed
}

// volumeWith returns the data of a node with the given files. Without a version, it has never been up.
func volumeWith(t *testing.T, version string, content files) nodeData {
	t.Helper()
	d := emptyVolume(t)
	writeData(t, d)
	for name, text := range content {
		path := filepath.Join(d.directory(), name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	}
	require.NoError(t, d.recordIdentity(rabbitmq.Identity{ClusterID: "cluster", Version: version}))
	return d
}

func TestMetadataDamage(t *testing.T) {
	const (
		system  = "coordination/rabbit@rabbit1/"
		names   = system + "names.dets"
		config  = system + "RABBIT1/config"
		wal     = system + "0000000000000002.wal"
		flags   = "../rabbit@rabbit1" + featureFlagsFileSuffix
		members = "cluster_nodes.config"
	)
	khepri := files{
		names: "RABBIT1 RABBIT2", config: "rabbitmq_metadata", wal: "", flags: "[khepri_db].",
		system + "RABBIT2/config": "rabbit_stream_coordinator",
	}
	mnesia := files{"schema.DAT": "", members: "{[rabbit@rabbit1],[rabbit@rabbit1]}.", flags: "[quorum_queue]."}
	ramNode := mnesia.without("schema.DAT").
		with(members, "{[rabbit@rabbit1,rabbit@rabbit10],[rabbit@rabbit10]}.")
	for name, test := range map[string]struct {
		version string
		files   files
		want    metadataDamage
	}{
		"Khepri":                   {"4.3.6", khepri, ""},
		"a first boot":             {"", nil, ""},
		"a full disk":              {"4.3.6", khepri.without(wal).with(system+"0000000000000003.tmp", ""), ""},
		"migrated to Khepri":       {"4.0.5", khepri, ""},
		"an unknown store":         {"4.0.5", khepri.without(flags), ""},
		"Mnesia":                   {"3.10.8", mnesia, ""},
		"Mnesia in a later series": {"4.0.5", mnesia, ""},
		"a RAM node":               {"3.10.8", ramNode, ""},
		"no Raft system":           {"4.3.6", nil, metadataMissing},
		"no member":                {"4.3.6", khepri.without(config), metadataMissing},
		"no names":                 {"4.3.6", khepri.without(names), metadataMissing},
		"empty names":              {"4.0.5", khepri.with(names, ""), metadataMissing},
		"no schema":                {"4.0.5", mnesia.without("schema.DAT"), metadataMissing},
		"no Mnesia":                {"3.10.8", nil, metadataMissing},
		"no write-ahead log":       {"4.3.6", khepri.without(wal), metadataTruncated},
	} {
		assert.Equal(t, test.want, volumeWith(t, test.version, test.files).metadataDamage(), name)
	}
}

func TestReplicasAreOnlyMarkedIfTheWriteAheadLogIsGone(t *testing.T) {
	const system = "quorum/rabbit@rabbit1/"
	healthy := files{system + "A/config": "", system + "B/config": "", system + "00000001.wal": ""}
	for _, content := range []files{nil, healthy} {
		marked, err := volumeWith(t, "4.3.6", content).markTruncatedReplicas()
		require.NoError(t, err)
		assert.Zero(t, marked)
	}

	d := volumeWith(t, "4.3.6", healthy.without(system+"00000001.wal"))
	marked, err := d.markTruncatedReplicas()
	require.NoError(t, err)
	assert.Equal(t, 2, marked)
	assert.FileExists(t, filepath.Join(d.directory(), system, "B", truncatedMarker))
}
