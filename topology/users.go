package topology

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
)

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
