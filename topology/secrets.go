package topology

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
)

// Secrets are a stack's secrets. Printing or logging them shows only that they exist.
type Secrets struct {
	// AdminPassword is the password of RabbitMQ's administrator.
	AdminPassword string
	// StatsPassword is the password of HAProxy's statistics page.
	StatsPassword string
	// ErlangCookie is the secret that nodes and command line tools authenticate each other with.
	ErlangCookie string
}

// derivedBytes is the length of a derived password before it is written in base64: 192 bits.
const derivedBytes = 24

// AgentPassword returns the password of AgentUsername. It is derived from the Erlang cookie, so that every
// container of the stack that has the cookie can log in, and changes only with it.
func (s Secrets) AgentPassword() string { return s.derived("warren agent's password") }

// UserPassword returns the password of an application's user, unless another is configured. It is derived
// from the Erlang cookie: who has that has the cluster anyway, and it stays the same when the passphrase
// changes.
func (s Secrets) UserPassword(user string) string { return s.derived("password of user " + user) }

// derived returns the password for a purpose that follows from the Erlang cookie.
func (s Secrets) derived(purpose string) string {
	key, err := hkdf.Key(sha256.New, []byte(s.ErlangCookie), nil, purpose, derivedBytes)
	if err != nil {
		panic("topology: " + err.Error()) // only if more bytes were asked for than HKDF has
	}
	return base64.RawURLEncoding.EncodeToString(key)
}

const redacted = "topology.Secrets{redacted}"

// String hides the secrets.
func (Secrets) String() string { return redacted }

// GoString hides the secrets.
func (Secrets) GoString() string { return redacted }

// Format hides the secrets from every verb of package fmt.
func (Secrets) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// LogValue hides the secrets from package log/slog.
func (Secrets) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalJSON hides the secrets from encoding/json.
func (Secrets) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }

const (
	fingerprintBytes = 8
	// fingerprintRounds make it slow to try guesses of a cookie that a person chose against its fingerprint.
	fingerprintRounds = 100_000
)

// CookieFingerprint tells the Erlang cookie of a stack from another one, as LabelCookie records it. The
// cookie can't be calculated from it, and cookies of different stacks can't be compared by it.
func (s Secrets) CookieFingerprint(stack string) string {
	salt := []byte("warren cookie fingerprint\x00" + stack)
	key, err := pbkdf2.Key(sha256.New, s.ErlangCookie, salt, fingerprintRounds, fingerprintBytes)
	if err != nil {
		panic("topology: " + err.Error()) // only for parameters that the standards forbid
	}
	return hex.EncodeToString(key)
}

const (
	// AgentUsername is the user that Warren's own containers work with. Its password is
	// Secrets.AgentPassword.
	AgentUsername = "warren-agent"
	// ManagedTag marks the users that Warren created. It grants nothing.
	ManagedTag = "warren"
)

// GivenTag marks a user together with the password that it got from the stack. If somebody changes the
// password by hand, the tag stays, so that only a new password in the configuration replaces it. The tag
// grants nothing, and tells nothing to anybody who does not know the Erlang cookie.
func (s Secrets) GivenTag(username string) string {
	const length = 6
	mac := hmac.New(sha256.New, []byte(s.ErlangCookie))
	_, _ = fmt.Fprintf(mac, "%s\x00%s", username, s.AdminPassword) // never fails
	return ManagedTag + "-" + hex.EncodeToString(mac.Sum(nil)[:length])
}

// ManagedUsers are the names of the users that Warren creates: the administrator and its own.
func (c *Cluster) ManagedUsers() []string {
	return []string{c.Username, AgentUsername}
}

// StaleUsers returns users that an earlier configuration created and the current one does not name, such as
// an administrator under a former username. Definitions can't delete a user. So somebody else must, once no
// node imports the old definitions any more.
//
// tags are the tags of every user of the cluster. To keep a user, an operator removes the tag ManagedTag.
func StaleUsers(managed []string, tags map[string][]string) []string {
	var stale []string
	for _, name := range slices.Sorted(maps.Keys(tags)) {
		if slices.Contains(tags[name], ManagedTag) && !slices.Contains(managed, name) {
			stale = append(stale, name)
		}
	}
	return stale
}

const (
	// PasswordHashing is RabbitMQ's name for what HashPassword does.
	PasswordHashing = "rabbit_password_hashing_sha256"
	// SaltLength is the length of the salt in front of a password's hash.
	SaltLength = 4
)

// HashPassword hashes a password as RabbitMQ does: base64(salt ‖ SHA-256(salt ‖ password)).
func HashPassword(salt []byte, password string) string {
	digest := sha256.Sum256(slices.Concat(salt, []byte(password)))
	return base64.StdEncoding.EncodeToString(slices.Concat(salt, digest[:]))
}
