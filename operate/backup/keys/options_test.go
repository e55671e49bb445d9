package keys

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/storage"
)

func TestAStackKeepsItsBackupKey(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	// In BackupKey, current is the key that the stack already has, and archive is the path of the
	// archive. The stack's first backup creates its key, in the file "first".
	stackKey, err := (&Options{File: "first"}).BackupKey(nil, nil, "archive")
	require.NoError(t, err)
	// Create a second key in the default key file, as the first backup of another stack would.
	otherKey, err := (&Options{}).BackupKey(nil, nil, "archive")
	require.NoError(t, err)
	otherKeyFile := filepath.Join(os.Getenv("HOME"), ".warren", "backup.key")

	// Later backups keep using the stack's key, and do not need its key file. The path "moved" does not exist,
	// and stands for a key file that has been moved away.
	for name, options := range map[string]Options{
		"the key file exists": {File: "first"}, "the key was moved": {File: "moved"}, "no option": {},
		"its public key": {Recipients: stackKey.publicKeys()},
	} {
		key, err := options.BackupKey(nil, stackKey, "archive")
		require.NoError(t, err, name)
		assert.Equal(t, stackKey, key, name)
	}
	assert.NoFileExists(t, "moved")

	// A different key is rejected unless --change-key is given.
	for _, options := range []Options{{File: otherKeyFile}, {Recipients: otherKey.publicKeys()}} {
		_, err := options.BackupKey(nil, stackKey, "archive")
		assert.ErrorContains(t, err, "add --change-key")
		options.Change = true
		key, err := options.BackupKey(nil, stackKey, "archive")
		require.NoError(t, err)
		assert.Equal(t, otherKey.publicKeys(), key.publicKeys())
	}

	// A Set maps each public key to a secret for signing archives. Here the stack has stored the public
	// key without that secret, and the matching key file is now available.
	key, err := (&Options{File: "first"}).BackupKey(nil, Set{stackKey.String(): ""},
		"archive")
	require.NoError(t, err)
	assert.Equal(t, stackKey, key, "a stack that only had the public key gains the signing secret")

	// Without the key file, `warren recover` creates a second key, and encrypts its archive to both keys.
	options := Options{File: "moved"}
	key, err = options.RecoveryKey(nil, stackKey, "survivors")
	require.NoError(t, err)
	assert.Len(t, key, 2)
	assert.Contains(t, key, stackKey.String())
	assert.FileExists(t, options.Path())
	assert.NoFileExists(t, "moved")
}

func TestAnArchiveForAnotherKeyIsNotOverwritten(t *testing.T) {
	t.Chdir(t.TempDir())
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, storage.WriteFile("archive", func(to io.Writer) error {
		_, err := age.Encrypt(to, identity.Recipient())
		return err
	}))
	_, err = (&Options{File: "new"}).BackupKey(nil, nil, "archive")
	assert.ErrorContains(t, err, "archive is encrypted to another key")
	assert.NoFileExists(t, "new")
}

func TestAPostQuantumKeyIsRefusedInsteadOfIgnored(t *testing.T) {
	t.Chdir(t.TempDir())
	identity, err := age.GenerateHybridIdentity()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile("key", []byte(identity.String()+"\n"), 0o600))
	current, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	_, err = (&Options{File: "key"}).BackupKey(nil, SetOf(current), "archive")
	assert.ErrorContains(t, err, "key contains a post-quantum key")
}
