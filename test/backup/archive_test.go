//go:build cluster

package backup

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/archive"
	"warren/test/usertest"
)

// forgeArchive writes a well-formed archive, as an attacker who knows only the public key could.
func forgeArchive(t *testing.T, name string, to age.Recipient, h archive.Header, files map[string]string) {
	var plain bytes.Buffer
	out := tar.NewWriter(&plain)
	m := archive.Manifest{Header: h, Base: "rabbit1", Checksums: map[string]uint32{}}
	// add writes a file to the archive, and records its checksum in the manifest. part is the checksum's key
	// in Manifest.Checksums: the volume's directory for a file in a volume, and otherwise the file's own name.
	add := func(name, part string, content []byte) {
		require.NoError(t, out.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}))
		_, err := out.Write(content)
		require.NoError(t, err)
		m.Checksums[part] = crc32.Checksum(append([]byte(name), content...), crc32.MakeTable(crc32.Castagnoli))
		m.Bytes += int64(len(content))
	}
	add("header.json", "header.json", []byte(usertest.AsJSON(t, h)))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		add(name, name, []byte(files[name]))
	}
	add("nodes/rabbit1/warren-node.json", "nodes/rabbit1", nil)
	manifest, err := json.Marshal(m)
	require.NoError(t, err)
	add("manifest.json", "", manifest)
	require.NoError(t, out.Close())

	var content bytes.Buffer
	encrypted, err := age.Encrypt(&content, to)
	require.NoError(t, err)
	_, err = encrypted.Write(zstd.EncodeTo(nil, plain.Bytes()))
	require.NoError(t, err)
	require.NoError(t, encrypted.Close())
	require.NoError(t, os.WriteFile(name, content.Bytes(), 0o600))
}

func TestForgedArchivesChangeNothing(t *testing.T) {
	u := usertest.New(t)
	outside := u.Dir
	archiveDir := t.TempDir()
	// The user works two directories below outside, so that the path "../../planted" would end up in outside.
	u.Dir = filepath.Join(outside, "a", "b")
	require.NoError(t, os.MkdirAll(u.Dir, 0o700))
	file := filepath.Join(archiveDir, "archive")
	keyFile := filepath.Join(archiveDir, "key")
	recipient := usertest.WriteKey(t, keyFile).Recipient()
	header := archive.Header{
		Format: 1, ID: "forged", Stack: u.Stack, RabbitMQ: "4.3.6", Image: "warren/rabbitmq:4.3.99",
		ImageID: "sha256:" + strings.Repeat("0", 64), Nodes: []string{"rabbit1"},
	}
	stackFile := "stack/project/Pulumi." + u.Stack + ".yaml"
	harmlessFiles := map[string]string{
		"stack/state.json": "{}", "stack/project/Pulumi.yaml": "name: b\nruntime: warren", stackFile: "config: {}",
	}
	// Each case maps the expected error to the path and contents of a malicious file in the archive.
	for want, planted := range map[string][2]string{
		"is not a plain relative path": {"stack/project/../../planted", "x"},
		"a restore only writes":        {"stack/project/infra/planted.go", "package main"},
		`sets "main" differently`:      {"stack/project/Pulumi.yaml", "name: b\nruntime: warren\nmain: /tmp"},
		"add --trust":                  {stackFile, "config: {'warren:image': 'example.com/rabbitmq:4.3'}"},
	} {
		files := maps.Clone(harmlessFiles)
		files[planted[0]] = planted[1]
		forgeArchive(t, file, recipient, header, files)
		u.MustFail(want, "warren", "restore", file, "--key", keyFile)
	}
	for _, directory := range []string{u.Dir, filepath.Join(u.Home, ".warren")} {
		entries, _ := os.ReadDir(directory) // The directory may not exist.
		assert.Empty(t, entries, directory)
	}
	assert.NoFileExists(t, filepath.Join(outside, "planted"))

	// The image that the archive names does not exist on the engine. Warren must not pull it, even if --image
	// names it too.
	forgeArchive(t, file, recipient, header, harmlessFiles)
	u.MustFail("It was not pulled", "warren", "backup", "--check", file, "--key", keyFile)
	u.MustFail("never pulls it", "warren", "backup", "--check", file, "--key", keyFile, "--image",
		header.Image)
}
