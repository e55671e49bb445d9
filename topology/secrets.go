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
	"sync"
)

// Secrets contains a stack's secrets. The values are redacted when a Secrets is printed, logged or
// marshalled.
type Secrets struct {
	// AdminPassword is the password of RabbitMQ's administrator.
	AdminPassword string
	// StatsPassword is the password of HAProxy's statistics page.
	StatsPassword string
	// ErlangCookie is the secret that nodes and command line tools authenticate each other with.
	ErlangCookie string
}

// derivedPasswordBytes is the length of a derived password before base64 encoding, 192 bits.
const derivedPasswordBytes = 24

// AgentPassword returns the password of [AgentUsername]. It is derived from the Erlang cookie, so that
// every container with the cookie can log in. It changes only when the cookie changes.
func (s Secrets) AgentPassword() string { return s.derivePassword("warren agent's password") }

// UserPassword returns the default password of an application user. It is derived from the Erlang cookie,
// because anyone with the cookie already controls the cluster, and because the cookie stays the same when
// the stack's Pulumi passphrase changes.
func (s Secrets) UserPassword(user string) string {
	return s.derivePassword("password of user " + user)
}

// derivePassword derives a password for the given purpose from the Erlang cookie.
func (s Secrets) derivePassword(purpose string) string {
	key, err := hkdf.Key(sha256.New, []byte(s.ErlangCookie), nil, purpose, derivedPasswordBytes)
	if err != nil {
		panic("topology: " + err.Error()) // HKDF fails only if too many bytes are requested.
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
	// fingerprintBytes is the length of a cookie's fingerprint before hexadecimal encoding.
	fingerprintBytes = 8
	// fingerprintRounds slows down attempts to guess a hand-picked cookie from its fingerprint.
	fingerprintRounds = 100_000
)

// fingerprints caches the results of CookieFingerprint, which is slow on purpose, and is needed for each
// node.
var fingerprints sync.Map

// CookieFingerprint returns the value of [LabelCookie], which is used to detect a change of the Erlang
// cookie. The cookie cannot be recovered from the fingerprint, and the fingerprints of different stacks do
// not reveal whether they share a cookie.
func (s Secrets) CookieFingerprint(stack string) string {
	input := [2]string{s.ErlangCookie, stack}
	if fingerprint, known := fingerprints.Load(input); known {
		return fingerprint.(string)
	}
	salt := []byte("warren cookie fingerprint\x00" + stack)
	key, err := pbkdf2.Key(sha256.New, s.ErlangCookie, salt, fingerprintRounds, fingerprintBytes)
	if err != nil {
		panic("topology: " + err.Error()) // PBKDF2 fails only for invalid parameters.
	}
	fingerprint := hex.EncodeToString(key)
	fingerprints.Store(input, fingerprint)
	return fingerprint
}

const (
	// AgentUsername is the RabbitMQ user that Warren's agents log in as. See [Secrets.AgentPassword].
	AgentUsername = "warren-agent"
	// DefaultUsername is the user in the stack's AMQP URLs if the definitions files have no suitable user.
	DefaultUsername = "warren-app"
	// ManagedTag marks the users that Warren created. It grants no permissions.
	ManagedTag = "warren"
)

// PasswordTag returns a RabbitMQ user tag for the administrator, whose name is username. The tag contains a
// keyed hash of the name and of AdminPassword, and so records which password the stack last assigned. It
// survives a manual password change, so Warren overwrites the password only when the configured password
// changes. The tag grants no permissions, and reveals nothing without the Erlang cookie.
func (s Secrets) PasswordTag(username string) string {
	const macBytes = 6
	mac := hmac.New(sha256.New, []byte(s.ErlangCookie))
	_, _ = fmt.Fprintf(mac, "%s\x00%s", username, s.AdminPassword) // Writing to a hash never fails.
	return ManagedTag + "-" + hex.EncodeToString(mac.Sum(nil)[:macBytes])
}

// ManagedUsers returns the names of the users that Warren creates: the administrator and the agent's user.
func (c *Cluster) ManagedUsers() []string {
	return []string{c.Username, AgentUsername}
}

// StaleUsers returns the users that Warren created for an earlier configuration and that are no longer
// managed, such as the administrator under a previous username. Importing definitions cannot delete users,
// so the caller must delete the stale users, once no node imports the old definitions any more.
//
// The managed argument lists the users of the current configuration; see [Cluster.ManagedUsers]. The tags
// argument maps every user of the cluster to its tags. An operator can keep a user by removing its
// [ManagedTag].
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
	// PasswordHashing is RabbitMQ's name for the algorithm that [HashPassword] implements.
	PasswordHashing = "rabbit_password_hashing_sha256"
	// SaltLength is the length in bytes of the salt that precedes a password hash.
	SaltLength = 4
)

// HashPassword hashes a password as RabbitMQ does: base64(salt ‖ SHA-256(salt ‖ password)).
func HashPassword(salt []byte, password string) string {
	digest := sha256.Sum256(slices.Concat(salt, []byte(password)))
	return base64.StdEncoding.EncodeToString(slices.Concat(salt, digest[:]))
}
