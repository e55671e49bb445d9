package released

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/operate/backup/archive"
	"warren/topology"
	"warren/topology/stackconfig"
	"warren/verify/history"
)

// The records whose types are not exported are tested in their own packages.
func TestRecordsKeepTheirKeys(t *testing.T) {
	for name, record := range map[string]any{
		"output.json":   new(topology.Outputs),
		"origin.json":   new(topology.Origin),
		"location.json": new(topology.DataLocation),
		"manifest.json": new(archive.Manifest),
		"task.json":     new(rabbitmq.TaskRecord),
	} {
		t.Run(name, func(t *testing.T) { AssertRecordIsKept(t, name, record) })
	}
}

func TestHistoriesKeepTheirKeys(t *testing.T) {
	h, err := history.Load(Path(t, "records/history.jsonl"))
	require.NoError(t, err)
	var written bytes.Buffer
	require.NoError(t, h.Write(&written))
	stored := bytes.Split(bytes.TrimSpace(Read(t, "records/history.jsonl")), []byte("\n"))
	lines := bytes.Split(bytes.TrimSpace(written.Bytes()), []byte("\n"))
	require.Len(t, lines, len(stored))
	for i, line := range lines {
		AssertEncodes(t, stored[i], json.RawMessage(line))
	}
}

func TestAHistoryInANewerFormatIsRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "history.jsonl")
	require.NoError(t, os.WriteFile(file, []byte(`{"format": 2, "history": {"newKey": 1}}`), 0o600))
	_, err := history.Load(file)
	assert.ErrorContains(t, err, "format version 2, but this release of Warren supports only version 1")
}

func TestTheFilesOfAProjectKeepTheirKeys(t *testing.T) {
	for name, schema := range map[string]*topology.Schema{
		"records/stack-keys.txt": stackconfig.FileSchema(), "records/app-keys.txt": definitions.FileSchema(),
	} {
		known := keysOf(schema, "")
		for key := range strings.FieldsSeq(string(Read(t, name))) {
			assert.True(t, slices.Contains(known, key), "%s is no longer accepted", key)
		}
	}
}

// keysOf returns the paths of all keys that a schema names, such as "config.warren:ports.amqp".
func keysOf(schema *topology.Schema, prefix string) (keys []string) {
	if schema == nil {
		return nil
	}
	for key, property := range schema.Properties {
		keys = slices.Concat(keys, []string{prefix + key}, keysOf(property, prefix+key+"."))
	}
	values, _ := schema.AdditionalProperties.(*topology.Schema)
	for _, inner := range append([]*topology.Schema{schema.Items, values}, schema.AnyOf...) {
		keys = append(keys, keysOf(inner, prefix)...)
	}
	return keys
}
