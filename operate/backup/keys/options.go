package keys

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"warren/internal/atomicfile"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/operate/backup/storage"
)

// Options selects the key with which an archive is written or read. The zero value selects the stack's
// backup key for writing, and the default key file for reading.
type Options struct {
	// File contains age private keys. The default is ~/.warren/backup.key.
	File string
	// Recipients contains the age public keys to encrypt to, instead of the keys in File.
	Recipients []string
	// Change allows the stack's backup key to be replaced.
	Change bool
}

// Path returns the path of the key file.
func (o *Options) Path() string {
	return cmp.Or(o.File, filepath.Join(project.Home(), "backup.key"))
}

// Identities returns the private keys in the key file.
func (o *Options) Identities() ([]age.Identity, error) {
	file, err := os.Open(o.Path())
	if err != nil {
		return nil, fmt.Errorf("%w: use --key to name the file that contains the archive's key", err)
	}
	defer file.Close()
	identities, err := age.ParseIdentities(file)
	if err != nil { // The error is not shown, because it may quote a key.
		return nil,
			fmt.Errorf("%s is not an age key file: its lines must begin with AGE-SECRET-KEY-1", o.Path())
	}
	if slices.ContainsFunc(identities, isPostQuantum) {
		return nil, fmt.Errorf("%s contains a post-quantum key, which Warren does not support: use a key that "+
			"begins with AGE-SECRET-KEY-1, or name a new file to have one created", o.Path())
	}
	return identities, nil
}

func isPostQuantum(identity age.Identity) bool {
	_, isHybrid := identity.(*age.HybridIdentity)
	return isHybrid
}

// givenKey returns the public keys in o.Recipients, or else those of the private keys in the key file. The
// result is empty if there is neither.
func (o *Options) givenKey() (Set, error) {
	if len(o.Recipients) > 0 {
		key := Set{}
		for _, text := range o.Recipients {
			recipient, err := age.ParseX25519Recipient(strings.TrimSpace(text))
			if err != nil { // The value is not shown, because it may be a private key.
				return nil, errors.New("--recipient needs an age public key, which begins with age1")
			}
			key[recipient.String()] = ""
		}
		return key, nil
	}
	identities, err := o.Identities()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return SetOf(identities...), nil
}

// BackupKey returns the key to encrypt a backup with. archive is the path that the backup will be written
// to. current is the key that the stack already has, if any, and is only replaced with o.Change. A new
// key is generated only if none is given, and either the stack has no key yet or o.Change is set.
func (o *Options) BackupKey(progress progress.Func, current Set, archive string) (Set, error) {
	given, err := o.givenKey()
	if err != nil {
		return nil, err
	}
	key := given
	if len(current) > 0 && !o.Change {
		key, err = o.keepCurrentKey(current, given)
		if err != nil {
			return nil, err
		}
	}
	if !o.Change && isArchiveForOtherKey(archive, key) {
		return nil, fmt.Errorf("%s is encrypted to another key, and was not overwritten. Name another file, use "+
			"--key to name the key of that archive, or add --change-key", archive)
	}
	if len(key) == 0 {
		key, err = createKey(o.Path())
		if err != nil {
			return nil, err
		}
		progress.Printf("Created the key %s. Store it separately from the cluster and the archives: no "+
			"archive can be read without it, and later backups do not need it.", o.Path())
	}
	progress.Printf("The archive is encrypted to the stack's backup key, %s.", key)
	return key, nil
}

// keepCurrentKey returns the stack's current key, completed with any signing secrets that given has for the
// same public keys. It returns an error if the options specify a different key.
func (o *Options) keepCurrentKey(current, given Set) (Set, error) {
	matching := Set{}
	for public, secret := range given {
		if _, known := current[public]; known {
			matching[public] = secret
		}
	}
	// One matching key is enough, because a key file may also contain old keys. A mismatch is only an error if
	// a file was named, because the default key file may belong to another stack.
	differs := o.File != "" && len(given) > 0 && len(matching) == 0
	if len(o.Recipients) > 0 {
		differs = !slices.Equal(given.publicKeys(), current.publicKeys())
	}
	if differs {
		return nil, fmt.Errorf("the stack's backup key is %s, but the command line specifies %s. Omit --key and "+
			"--recipient to use the stack's key, or add --change-key to replace it", current, given)
	}
	return current.With(matching), nil
}

// isArchiveForOtherKey reports whether the named file is an existing archive that is encrypted to a
// different key.
func isArchiveForOtherKey(name string, key Set) bool {
	info, err := os.Lstat(name)
	if name == storage.Stdio || err != nil || !info.Mode().IsRegular() {
		return false
	}
	file, err := storage.OpenFile(name)
	if err != nil {
		return true // A file that cannot be read must not be overwritten.
	}
	defer file.Close()
	return key.IsForOtherKey(file)
}

// RecoveryKey returns the key for the archive that a recovery writes. A recovery has to decrypt the
// archive again, so it needs a private key. If the key file is not on this machine, RecoveryKey creates a
// key for this archive only, and sets o.File to the new file. Whether or not it creates a key, the
// stack's key (current) can decrypt the archive too, and remains the key for later backups.
func (o *Options) RecoveryKey(progress progress.Func, current Set, archive string) (Set, error) {
	if len(current) == 0 {
		return o.BackupKey(progress, current, archive)
	}
	given, err := o.givenKey()
	if err != nil {
		return nil, err
	}
	if len(given) == 0 {
		o.File = archive + ".key"
		given, err = createKey(o.File)
		if err != nil {
			return nil, err
		}
		progress.Printf(
			"The stack's backup key is not on this machine. Created %s, which decrypts this archive only. "+
				"Delete it when the cluster is running again: the stack's key can read the archive too.", o.File)
	}
	return current.With(given), nil
}

// createKey writes a new private key into a file that does not exist yet.
func createKey(name string) (Set, error) {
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
	return SetOf(identity), nil
}
