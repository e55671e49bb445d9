//go:build cluster

package install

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

	"warren/operate/backup"
)

// writeKey generates a backup key, writes it to the named file, and returns it.
func writeKey(t *testing.T, name string) *age.X25519Identity {
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, []byte(key.String()), 0o600))
	return key
}

// checkBackups tests backups of a running stack that was created by `warren init`, and so has no classic
// queues.
func (u *user) checkBackups() {
	archiveDir := u.t.TempDir()
	archive := filepath.Join(archiveDir, "archive")
	keyFile := filepath.Join(archiveDir, "key")
	movedKeyFile := filepath.Join(archiveDir, "moved")
	rabbitmqctl := func(args ...string) string {
		return u.run(append([]string{"docker", "exec", "-u", "rabbitmq", "-e", "HOME=/var/lib/rabbitmq",
			"warren-" + u.stack + "-rabbit2", "rabbitmqctl"}, args...)...)
	}
	// backupState returns the contents of the archive and the cluster's record of the last backup. A failed
	// backup must change neither.
	backupState := func() []string {
		content, err := os.ReadFile(archive)
		require.NoError(u.t, err)
		return []string{
			string(content), rabbitmqctl("eval", "rabbit_runtime_parameters:value_global('warren_task.backup')."),
		}
	}
	assert.Contains(u.t, u.run("warren", "backup", archive, "--key", keyFile), "Created the key")
	// Move the private key away. The stack remembers the public key, so later backups must work without the
	// file.
	require.NoError(u.t, os.Rename(keyFile, movedKeyFile))
	// The stored public key, which starts with "age1", must not appear in the exported definitions.
	assert.NotContains(u.t, u.run("warren", "export", "definitions"), "age1")
	before := backupState()
	otherKeyFile := filepath.Join(archiveDir, "other")
	writeKey(u.t, otherKeyFile)
	u.mustFail("add --change-key", "warren", "backup", archive, "--key", otherKeyFile)

	// onAllReplicas calls a function of Erlang's ra module for every replica of the queue "orders".
	onAllReplicas := func(function string) {
		rabbitmqctl("eval", `[ra:`+function+`(quorum_queues, {'%2F_orders', N}) || N <- [node() | nodes()],
			lists:prefix("rabbit@", atom_to_list(N))].`)
	}
	// With all replicas of "orders" stopped, a backup must fail before it stops any node.
	onAllReplicas("stop_server")
	output, err := u.try("warren", "backup", archive, "--key", keyFile)
	assert.Error(u.t, err)
	assert.Contains(u.t, output, `cannot be saved: "orders" in /`)
	assert.NotContains(u.t, output, "Stopping")
	assert.True(u.t, slices.Equal(before, backupState()),
		"the archive and the record of the last backup must be unchanged")

	// With --partial, the backup succeeds and names the omitted queue. It must not create a new key file, and
	// it must update the record of the last backup, which is element 1 of backupState.
	assert.Contains(u.t, u.run("warren", "backup", archive, "--key", keyFile, "--partial"), `"orders" in /`)
	assert.NoFileExists(u.t, keyFile)
	assert.NotEqual(u.t, before[1], backupState()[1])
	output, err = u.try("warren", "backup", "--check", archive, "--key", movedKeyFile)
	assert.Error(u.t, err)
	assert.Contains(u.t, output, "is intact, and signed")
	assert.Contains(u.t, output, `partial backup, without the messages of "orders"`)
	onAllReplicas("restart_server")
	u.eventually("warren", "status")
}

// forgeArchive writes a well-formed archive, as an attacker who knows only the public key could.
func forgeArchive(t *testing.T, name string, to age.Recipient, h backup.Header, files map[string]string) {
	var plain bytes.Buffer
	out := tar.NewWriter(&plain)
	m := backup.Manifest{Header: h, Base: "rabbit1", Checksums: map[string]uint32{}}
	// add writes a file to the archive, and records its checksum in the manifest. part is the checksum's key
	// in Manifest.Checksums: the volume's directory for a file in a volume, and otherwise the file's own name.
	add := func(name, part string, content []byte) {
		require.NoError(t, out.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}))
		_, err := out.Write(content)
		require.NoError(t, err)
		m.Checksums[part] = crc32.Checksum(append([]byte(name), content...), crc32.MakeTable(crc32.Castagnoli))
		m.Bytes += int64(len(content))
	}
	add("header.json", "header.json", []byte(asJSON(t, h)))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		add(name, name, []byte(files[name]))
	}
	add("nodes/rabbit1/warren-node.json", "nodes/rabbit1", nil)
	manifest, err := json.Marshal(m)
	require.NoError(t, err)
	add("manifest.json", "", manifest)
	require.NoError(t, out.Close())

	var archive bytes.Buffer
	encrypted, err := age.Encrypt(&archive, to)
	require.NoError(t, err)
	_, err = encrypted.Write(zstd.EncodeTo(nil, plain.Bytes()))
	require.NoError(t, err)
	require.NoError(t, encrypted.Close())
	require.NoError(t, os.WriteFile(name, archive.Bytes(), 0o600))
}

func TestForgedArchivesChangeNothing(t *testing.T) {
	u := newUser(t)
	outside := u.dir
	archiveDir := t.TempDir()
	// The user works two directories below outside, so that the path "../../planted" would end up in outside.
	u.dir = filepath.Join(outside, "a", "b")
	require.NoError(t, os.MkdirAll(u.dir, 0o700))
	archive := filepath.Join(archiveDir, "archive")
	keyFile := filepath.Join(archiveDir, "key")
	recipient := writeKey(t, keyFile).Recipient()
	header := backup.Header{
		Format: 1, ID: "forged", Stack: u.stack, RabbitMQ: "4.3.6", Image: "warren/rabbitmq:4.3.99",
		ImageID: "sha256:" + strings.Repeat("0", 64), Nodes: []string{"rabbit1"},
	}
	stackFile := "stack/project/Pulumi." + u.stack + ".yaml"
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
		forgeArchive(t, archive, recipient, header, files)
		u.mustFail(want, "warren", "restore", archive, "--key", keyFile)
	}
	for _, directory := range []string{u.dir, filepath.Join(u.home, ".warren")} {
		entries, _ := os.ReadDir(directory) // The directory may not exist.
		assert.Empty(t, entries, directory)
	}
	assert.NoFileExists(t, filepath.Join(outside, "planted"))

	// The image that the archive names does not exist on the engine. Warren must not pull it, even if --image
	// names it too.
	forgeArchive(t, archive, recipient, header, harmlessFiles)
	u.mustFail("It was not pulled", "warren", "backup", "--check", archive, "--key", keyFile)
	u.mustFail("never pulls it", "warren", "backup", "--check", archive, "--key", keyFile, "--image",
		header.Image)
}
