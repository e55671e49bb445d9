package backup

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAStackKeepsItsBackupKey(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	// In backupKey, current is the key that the stack already has, and archive is the path of the
	// archive. The stack's first backup creates its key, in the file "first".
	stackKey, err := (&KeyOptions{File: "first"}).backupKey(nil, nil, "archive")
	require.NoError(t, err)
	// Create a second key in the default key file, as the first backup of another stack would.
	otherKey, err := (&KeyOptions{}).backupKey(nil, nil, "archive")
	require.NoError(t, err)
	otherKeyFile := filepath.Join(os.Getenv("HOME"), ".warren", "backup.key")

	// Later backups keep using the stack's key, and do not need its key file. The path "moved" does not exist,
	// and stands for a key file that has been moved away.
	for name, options := range map[string]KeyOptions{
		"the key file exists": {File: "first"}, "the key was moved": {File: "moved"}, "no option": {},
		"its public key": {Recipients: stackKey.publicKeys()},
	} {
		key, err := options.backupKey(nil, stackKey, "archive")
		require.NoError(t, err, name)
		assert.Equal(t, stackKey, key, name)
	}
	assert.NoFileExists(t, "moved")

	// A different key is rejected unless --change-key is given.
	for _, options := range []KeyOptions{{File: otherKeyFile}, {Recipients: otherKey.publicKeys()}} {
		_, err := options.backupKey(nil, stackKey, "archive")
		assert.ErrorContains(t, err, "add --change-key")
		options.Change = true
		key, err := options.backupKey(nil, stackKey, "archive")
		require.NoError(t, err)
		assert.Equal(t, otherKey.publicKeys(), key.publicKeys())
	}

	// A keySet maps each public key to a secret for signing archives. Here the stack has stored the public
	// key without that secret, and the matching key file is now available.
	key, err := (&KeyOptions{File: "first"}).backupKey(nil, keySet{stackKey.String(): ""},
		"archive")
	require.NoError(t, err)
	assert.Equal(t, stackKey, key, "a stack that only had the public key gains the signing secret")

	// Without the key file, `warren recover` creates a second key, and encrypts its archive to both keys.
	options := KeyOptions{File: "moved"}
	key, err = options.recoveryKey(nil, stackKey, "survivors")
	require.NoError(t, err)
	assert.Len(t, key, 2)
	assert.Contains(t, key, stackKey.String())
	assert.FileExists(t, options.path())
	assert.NoFileExists(t, "moved")
}

func TestAnArchiveForAnotherKeyIsNotOverwritten(t *testing.T) {
	t.Chdir(t.TempDir())
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, writeFile("archive", func(to io.Writer) error {
		_, err := age.Encrypt(to, identity.Recipient())
		return err
	}))
	_, err = (&KeyOptions{File: "new"}).backupKey(nil, nil, "archive")
	assert.ErrorContains(t, err, "archive is encrypted to another key")
	assert.NoFileExists(t, "new")
}

func TestAPostQuantumKeyIsRefusedInsteadOfIgnored(t *testing.T) {
	t.Chdir(t.TempDir())
	identity, err := age.GenerateHybridIdentity()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile("key", []byte(identity.String()+"\n"), 0o600))
	_, err = (&KeyOptions{File: "key"}).backupKey(nil, keySetOf(newIdentity(t)), "archive")
	assert.ErrorContains(t, err, "key contains a post-quantum key")
}
