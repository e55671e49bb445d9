// Package keys chooses, creates and stores the keys that encrypt and sign archives.
package keys

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"filippo.io/age"

	"warren/topology"
)

// Set contains what a stack needs to write archives, which can be several keys. It maps each public key of
// the encryption tool age to the secret that signs archives for that key. The secret is derived from the
// private key, but cannot decrypt anything. The secret is empty if the stack has only ever been given the
// public key.
type Set map[string]string

// SetOf returns the Set for writing archives that the given private keys can decrypt.
func SetOf(identities ...age.Identity) Set {
	key := Set{}
	for _, identity := range identities {
		if private, ok := identity.(*age.X25519Identity); ok {
			mac := hmac.New(sha256.New, []byte(private.String()))
			mac.Write([]byte("warren archive signature"))
			key[private.Recipient().String()] = hex.EncodeToString(mac.Sum(nil))
		}
	}
	return key
}

// publicKeys returns the public keys in sorted order.
func (k Set) publicKeys() []string { return slices.Sorted(maps.Keys(k)) }

// String lists the public keys, without the secrets.
func (k Set) String() string { return strings.Join(k.publicKeys(), ", ") }

// With returns a Set that contains the public keys and secrets of both k and other.
func (k Set) With(other Set) Set {
	both := Set{}
	maps.Copy(both, k)
	for public, secret := range other {
		if secret != "" || both[public] == "" {
			both[public] = secret
		}
	}
	return both
}

// Encode returns the key as a list of "PUBLIC_KEY:SECRET" strings. The cluster stores the key in this form,
// as the tags of the RabbitMQ user [topology.BackupKeyUsername].
func (k Set) Encode() []string {
	var tags []string
	for _, public := range k.publicKeys() {
		tags = append(tags, public+":"+k[public])
	}
	return tags
}

// Stored returns the stack's backup key from the cluster's exported definitions. It is empty before the
// first backup.
func Stored(definitions []byte) (Set, error) {
	var parsed struct {
		Users []struct {
			Name string
			Tags []string
		}
	}
	if err := json.Unmarshal(definitions, &parsed); err != nil {
		return nil, fmt.Errorf("reading the backup key from the cluster's definitions: %w", err)
	}
	current := Set{}
	for _, user := range parsed.Users {
		if user.Name != topology.BackupKeyUsername {
			continue
		}
		for _, tag := range user.Tags {
			public, secret, _ := strings.Cut(tag, ":")
			current[public] = secret
		}
	}
	return current, nil
}

// Recipients returns the recipients to encrypt an archive to, including the fingerprint of the keys.
func (k Set) Recipients() ([]age.Recipient, error) {
	if len(k) == 0 {
		return nil, errors.New("there is no key to encrypt the archive to")
	}
	var recipients []age.Recipient
	for _, public := range k.publicKeys() {
		recipient, err := age.ParseX25519Recipient(public)
		if err != nil {
			return nil, errors.New("the stack's backup key is not an age public key: replace it with --change-key")
		}
		recipients = append(recipients, recipient)
	}
	return append(recipients, k.fingerprint()), nil
}

// Sign returns one signature of the files for each secret.
func (k Set) Sign(files map[string][]byte) []string {
	digest := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(digest, "%q %d\n", name, len(files[name]))
		digest.Write(files[name])
	}
	var signatures []string
	for _, public := range k.publicKeys() {
		if k[public] != "" {
			mac := hmac.New(sha256.New, []byte(k[public]))
			mac.Write(digest.Sum(nil))
			signatures = append(signatures, hex.EncodeToString(mac.Sum(nil)))
		}
	}
	return signatures
}

// IsSigned reports whether any of the signatures is valid for the files and one of the private keys.
func IsSigned(files map[string][]byte, signatures []string, identities []age.Identity) bool {
	for _, want := range SetOf(identities...).Sign(files) {
		if slices.ContainsFunc(signatures, func(s string) bool { return hmac.Equal([]byte(s), []byte(want)) }) {
			return true
		}
	}
	return false
}

// fingerprint is a digest of an archive's public keys. It is stored unencrypted in the age header, as a
// stanza that other programs ignore. The fingerprint lets Warren recognize which key an archive is
// encrypted to without having the private key.
type fingerprint string

// fingerprintStanza is the type of the age header stanza that contains the fingerprint.
const fingerprintStanza = "warren-key"

func (k Set) fingerprint() fingerprint {
	sum := sha256.Sum256([]byte(k.String()))
	return fingerprint(hex.EncodeToString(sum[:16]))
}

// Wrap implements [age.Recipient]. It does not use the file key.
func (f fingerprint) Wrap([]byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: fingerprintStanza, Args: []string{string(f)}}}, nil
}

var errOtherKey = errors.New("the archive has a different fingerprint")

// Unwrap implements [age.Identity], only because that is how to see the stanzas of a header. It never
// returns a file key, so it always fails. If the stanzas contain this fingerprint, the error is
// age.ErrIncorrectIdentity. If they do not, it is errOtherKey.
func (f fingerprint) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, stanza := range stanzas {
		if stanza.Type == fingerprintStanza && slices.Equal(stanza.Args, []string{string(f)}) {
			return nil, age.ErrIncorrectIdentity
		}
	}
	return nil, errOtherKey
}

// MaxAgeHeader is the maximum size in bytes of the header of age, the archive's encryption format. It is
// enough for a thousand recipients.
const MaxAgeHeader = 128 << 10

// IsForOtherKey reports whether a file is encrypted with age to a set of public keys other than k's.
func (k Set) IsForOtherKey(file io.Reader) bool {
	_, err := age.Decrypt(io.LimitReader(file, MaxAgeHeader), k.fingerprint())
	return errors.Is(err, errOtherKey)
}
