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
	current, err := (&archiveFlags{key: "first"}).backupKey(io.Discard, nil, "archive")
	require.NoError(t, err)
	// The default key file belongs to another stack.
	other, err := (&archiveFlags{}).backupKey(io.Discard, nil, "archive")
	require.NoError(t, err)
	otherFile := filepath.Join(os.Getenv("HOME"), ".warren", "backup.key")

	for name, flags := range map[string]archiveFlags{
		"the key file exists": {key: "first"}, "the key was moved": {key: "moved"}, "no flag": {},
		"its public key": {recipients: current.PublicKeys()},
	} {
		key, err := flags.backupKey(io.Discard, current, "archive")
		require.NoError(t, err, name)
		assert.Equal(t, current, key, name)
	}
	assert.NoFileExists(t, "moved")

	for _, flags := range []archiveFlags{{key: otherFile}, {recipients: other.PublicKeys()}} {
		_, err := flags.backupKey(io.Discard, current, "archive")
		assert.ErrorContains(t, err, "add --change-key")
		flags.changeKey = true
		key, err := flags.backupKey(io.Discard, current, "archive")
		require.NoError(t, err)
		assert.Equal(t, other.PublicKeys(), key.PublicKeys())
	}

	key, err := (&archiveFlags{key: "first"}).backupKey(io.Discard, backup.Key{current.String(): ""}, "archive")
	require.NoError(t, err)
	assert.Equal(t, current, key, "a stack that only had the public key gains the signing secret")

	flags := archiveFlags{key: "moved"}
	key, err = flags.recoveryKey(io.Discard, current, "survivors")
	require.NoError(t, err)
	assert.Len(t, key, 2)
	assert.Contains(t, key, current.String())
	assert.FileExists(t, flags.keyFile())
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
	_, err = (&archiveFlags{key: "new"}).backupKey(io.Discard, nil, "archive")
	assert.ErrorContains(t, err, "archive is encrypted to another key")
	assert.NoFileExists(t, "new")
}
