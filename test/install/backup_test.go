//go:build cluster

package install

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/usertest"
)

// checkBackups tests backups of a running stack that was created by `warren init`, and so has no classic
// queues.
func checkBackups(u *usertest.User) {
	archiveDir := u.T.TempDir()
	archive := filepath.Join(archiveDir, "archive")
	keyFile := filepath.Join(archiveDir, "key")
	movedKeyFile := filepath.Join(archiveDir, "moved")
	rabbitmqctl := func(args ...string) string {
		return u.Run(append([]string{"docker", "exec", "-u", "rabbitmq", "-e", "HOME=/var/lib/rabbitmq",
			"warren-" + u.Stack + "-rabbit2", "rabbitmqctl"}, args...)...)
	}
	// backupState returns the contents of the archive and the cluster's record of the last backup. A failed
	// backup must change neither.
	backupState := func() []string {
		content, err := os.ReadFile(archive)
		require.NoError(u.T, err)
		return []string{
			string(content), rabbitmqctl("eval", "rabbit_runtime_parameters:value_global('warren_task.backup')."),
		}
	}
	assert.Contains(u.T, u.Run("warren", "backup", archive, "--key", keyFile), "Created the key")
	// Move the private key away. The stack remembers the public key, so later backups must work without the
	// file.
	require.NoError(u.T, os.Rename(keyFile, movedKeyFile))
	// The stored public key, which starts with "age1", must not appear in the exported definitions.
	assert.NotContains(u.T, u.Run("warren", "export", "definitions"), "age1")
	before := backupState()
	otherKeyFile := filepath.Join(archiveDir, "other")
	usertest.WriteKey(u.T, otherKeyFile)
	u.MustFail("add --change-key", "warren", "backup", archive, "--key", otherKeyFile)

	// onAllReplicas calls a function of Erlang's ra module for every replica of the queue "orders".
	onAllReplicas := func(function string) {
		rabbitmqctl("eval", `[ra:`+function+`(quorum_queues, {'%2F_orders', N}) || N <- [node() | nodes()],
			lists:prefix("rabbit@", atom_to_list(N))].`)
	}
	// With all replicas of "orders" stopped, a backup must fail before it stops any node.
	onAllReplicas("stop_server")
	output, err := u.Try("warren", "backup", archive, "--key", keyFile)
	assert.Error(u.T, err)
	assert.Contains(u.T, output, `cannot be saved: "orders" in /`)
	assert.NotContains(u.T, output, "Stopping")
	assert.True(u.T, slices.Equal(before, backupState()),
		"the archive and the record of the last backup must be unchanged")

	// With --partial, the backup succeeds and names the omitted queue. It must not create a new key file, and
	// it must update the record of the last backup, which is element 1 of backupState.
	assert.Contains(u.T, u.Run("warren", "backup", archive, "--key", keyFile, "--partial"), `"orders" in /`)
	assert.NoFileExists(u.T, keyFile)
	assert.NotEqual(u.T, before[1], backupState()[1])
	output, err = u.Try("warren", "backup", "--check", archive, "--key", movedKeyFile)
	assert.Error(u.T, err)
	assert.Contains(u.T, output, "is intact, and signed")
	assert.Contains(u.T, output, `partial backup, without the messages of "orders"`)
	onAllReplicas("restart_server")
	u.Eventually("warren", "status")
}
