package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"warren/internal/atomicfile"
	"warren/internal/project"
	"warren/operate/backup"
)

// keyFileOrDefault returns the path of the key file: the value of --key, or else the default.
func (f *archiveFlags) keyFileOrDefault() string {
	return cmp.Or(f.keyPath, filepath.Join(project.Home(), "backup.key"))
}

// identities returns the private keys in the key file.
func (f *archiveFlags) identities() ([]age.Identity, error) {
	file, err := os.Open(f.keyFileOrDefault())
	if err != nil {
		return nil, fmt.Errorf("%w: use --key to name the file that contains the archive's key", err)
	}
	defer file.Close()
	identities, err := age.ParseIdentities(file)
	if err != nil { // The error is not shown, because it may quote a key.
		return nil,
			fmt.Errorf("%s is not an age key file: its lines must begin with AGE-SECRET-KEY-1", f.keyFileOrDefault())
	}
	return identities, nil
}

// givenKey returns the public keys from --recipient, or else those of the private keys in the key file. The
// result is empty if there is neither. Despite its name, a backup.Key can hold several keys: it maps each
// public key to a secret for signing archives. That secret is derived from the private key, so it is empty
// for a key from --recipient.
func (f *archiveFlags) givenKey() (backup.Key, error) {
	if len(f.recipients) > 0 {
		key := backup.Key{}
		for _, text := range f.recipients {
			recipient, err := age.ParseX25519Recipient(strings.TrimSpace(text))
			if err != nil { // The value is not shown, because it may be a private key.
				return nil, errors.New("--recipient needs an age public key, which begins with age1")
			}
			key[recipient.String()] = ""
		}
		return key, nil
	}
	identities, err := f.identities()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return backup.KeyOf(identities...), nil
}

// backupKey returns the key to encrypt a backup with. archive is the path that the backup will be written
// to. current is the key that the stack already has, if any, and is only replaced with --change-key. A new
// key is generated only if none is given, and either the stack has no key yet or --change-key is set.
func (f *archiveFlags) backupKey(out io.Writer, current backup.Key, archive string) (backup.Key, error) {
	given, err := f.givenKey()
	if err != nil {
		return nil, err
	}
	key := given
	if len(current) > 0 && !f.changeKey {
		key, err = f.keepCurrentKey(current, given)
		if err != nil {
			return nil, err
		}
	}
	if !f.changeKey && isArchiveForOtherKey(archive, key) {
		return nil, fmt.Errorf("%s is encrypted to another key, and was not overwritten. Name another file, use "+
			"--key to name the key of that archive, or add --change-key", archive)
	}
	if len(key) == 0 {
		key, err = createKey(f.keyFileOrDefault())
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(out, "Created the key %s. Store it separately from the cluster and the archives: no "+
			"archive can be read without it, and later backups do not need it.\n", f.keyFileOrDefault())
	}
	fmt.Fprintf(out, "The archive is encrypted to the stack's backup key, %s.\n", key)
	return key, nil
}

// keepCurrentKey returns the stack's current key, completed with any signing secrets that given has for the
// same public keys. It returns an error if the command line specifies a different key.
func (f *archiveFlags) keepCurrentKey(current, given backup.Key) (backup.Key, error) {
	matching := backup.Key{}
	for public, secret := range given {
		if _, known := current[public]; known {
			matching[public] = secret
		}
	}
	// One matching key is enough, because a key file may also contain old keys. A mismatch is only an error if
	// --key was given, because the default key file may belong to another stack.
	differs := f.keyPath != "" && len(given) > 0 && len(matching) == 0
	if len(f.recipients) > 0 {
		differs = !slices.Equal(given.PublicKeys(), current.PublicKeys())
	}
	if differs {
		return nil, fmt.Errorf("the stack's backup key is %s, but the command line specifies %s. Omit --key and "+
			"--recipient to use the stack's key, or add --change-key to replace it", current, given)
	}
	return current.With(matching), nil
}

// isArchiveForOtherKey reports whether the named file is an existing archive that is encrypted to a
// different key.
func isArchiveForOtherKey(name string, key backup.Key) bool {
	info, err := os.Lstat(name)
	if name == "-" || err != nil || !info.Mode().IsRegular() {
		return false
	}
	file, err := backup.OpenFile(name)
	if err != nil {
		return true // A file that cannot be read must not be overwritten.
	}
	defer file.Close()
	return key.IsForOtherKey(file)
}

// recoveryKey returns the key for the archive that `warren recover` writes. That command has to decrypt the
// archive again, so it needs a private key. If the key file is not on this machine, recoveryKey creates a
// key for this archive only, and sets f.keyPath to the new file. Whether or not it creates a key, the
// stack's key (current) can decrypt the archive too, and remains the key for later backups.
func (f *archiveFlags) recoveryKey(
	out io.Writer, current backup.Key, archive string,
) (backup.Key, error) {
	if len(current) == 0 {
		return f.backupKey(out, current, archive)
	}
	given, err := f.givenKey()
	if err != nil {
		return nil, err
	}
	if len(given) == 0 {
		f.keyPath = archive + ".key"
		given, err = createKey(f.keyPath)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(out,
			"The stack's backup key is not on this machine. Created %s, which decrypts this archive only. "+
				"Delete it when the cluster is running again: the stack's key can read the archive too.\n", f.keyPath)
	}
	return current.With(given), nil
}

// createKey writes a new private key into a file that does not exist yet.
func createKey(name string) (backup.Key, error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("# public key: %s\n%s\n", identity.Recipient(), identity)
	err = atomicfile.WriteNew(name, []byte(text), 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%s already exists, and was not replaced with a new key", name)
	}
	if err != nil {
		return nil, err
	}
	return backup.KeyOf(identity), nil
}
