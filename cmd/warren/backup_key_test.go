package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup"
)

func TestAStackKeepsItsBackupKey(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	// In backupKey, current is the key that the stack already has, and archive is the path of the
	// archive. The stack's first backup creates its key, in the file "first".
	stackKey, err := (&archiveFlags{keyPath: "first"}).backupKey(io.Discard, nil, "archive")
	require.NoError(t, err)
	// Create a second key in the default key file, as the first backup of another stack would.
	otherKey, err := (&archiveFlags{}).backupKey(io.Discard, nil, "archive")
	require.NoError(t, err)
	otherKeyFile := filepath.Join(os.Getenv("HOME"), ".warren", "backup.key")

	// Later backups keep using the stack's key, and do not need its key file. The path "moved" does not exist,
	// and stands for a key file that has been moved away.
	for name, flags := range map[string]archiveFlags{
		"the key file exists": {keyPath: "first"}, "the key was moved": {keyPath: "moved"}, "no flag": {},
		"its public key": {recipients: stackKey.PublicKeys()},
	} {
		key, err := flags.backupKey(io.Discard, stackKey, "archive")
		require.NoError(t, err, name)
		assert.Equal(t, stackKey, key, name)
	}
	assert.NoFileExists(t, "moved")

	// A different key is rejected unless --change-key is given.
	for _, flags := range []archiveFlags{{keyPath: otherKeyFile}, {recipients: otherKey.PublicKeys()}} {
		_, err := flags.backupKey(io.Discard, stackKey, "archive")
		assert.ErrorContains(t, err, "add --change-key")
		flags.changeKey = true
		key, err := flags.backupKey(io.Discard, stackKey, "archive")
		require.NoError(t, err)
		assert.Equal(t, otherKey.PublicKeys(), key.PublicKeys())
	}

	// A backup.Key maps each public key to a secret for signing archives. Here the stack has stored the public
	// key without that secret, and the matching key file is now available.
	key, err := (&archiveFlags{keyPath: "first"}).backupKey(io.Discard, backup.Key{stackKey.String(): ""},
		"archive")
	require.NoError(t, err)
	assert.Equal(t, stackKey, key, "a stack that only had the public key gains the signing secret")

	// Without the key file, `warren recover` creates a second key, and encrypts its archive to both keys.
	flags := archiveFlags{keyPath: "moved"}
	key, err = flags.recoveryKey(io.Discard, stackKey, "survivors")
	require.NoError(t, err)
	assert.Len(t, key, 2)
	assert.Contains(t, key, stackKey.String())
	assert.FileExists(t, flags.keyFileOrDefault())
	assert.NoFileExists(t, "moved")
}

func TestAnArchiveForAnotherKeyIsNotOverwritten(t *testing.T) {
	t.Chdir(t.TempDir())
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, backup.WriteFile("archive", func(to io.Writer) error {
		_, err := age.Encrypt(to, identity.Recipient())
		return err
	}))
	_, err = (&archiveFlags{keyPath: "new"}).backupKey(io.Discard, nil, "archive")
	assert.ErrorContains(t, err, "archive is encrypted to another key")
	assert.NoFileExists(t, "new")
}
