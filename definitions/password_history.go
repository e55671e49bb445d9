package definitions

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"slices"
)

// password is a password in plain text or, if plain is empty, a RabbitMQ hash of it. The zero value stands
// for having no password.
type password struct{ plain, hash string }

// passwordOf returns the password that a user's definition has a hash of.
func passwordOf(user Item) password { return password{hash: user.Text(KeyPasswordHash)} }

// passwordHistory lists the passwords that an account has had, with the current password last. Each entry is
// a keyed digest of a RabbitMQ hash, together with the salt and the algorithm of that hash. An entry
// therefore recognizes a password in both forms, but does not let a reader without the key guess it. The zero
// entry means that the account has no password, or has been removed.
type passwordHistory []sealedPassword

type sealedPassword struct {
	Salt      string `json:"salt,omitempty"`
	Algorithm string `json:"algorithm,omitempty"`
	Digest    string `json:"digest,omitempty"`
}

// seal returns the entry for a password. A password in plain text is hashed with the salt and the algorithm
// of the entry like, so that the result equals that entry if it is for the same password.
func seal(key string, p password, like sealedPassword) sealedPassword {
	if p == (password{}) {
		return sealedPassword{}
	}
	hash := p.hash
	if p.plain != "" {
		salt := make([]byte, saltLength(like.Algorithm))
		likeSalt, _ := base64.StdEncoding.DecodeString(like.Salt) // An invalid salt matches nothing.
		copy(salt, likeSalt)
		hash = base64.StdEncoding.EncodeToString(slices.Concat(salt, saltedDigest(like.Algorithm, salt, p.plain)))
	}
	decoded, _ := base64.StdEncoding.DecodeString(hash) // The digest identifies even an invalid hash.
	algorithm := detectAlgorithm(hash)
	salt := make([]byte, saltLength(algorithm))
	copy(salt, decoded)
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(hash))
	return sealedPassword{
		Salt: base64.StdEncoding.EncodeToString(salt), Algorithm: algorithm,
		Digest: base64.StdEncoding.EncodeToString(mac.Sum(nil)),
	}
}

// isCurrent reports whether p is the last password in the history.
func (h passwordHistory) isCurrent(key string, p password) bool {
	return len(h) > 0 && seal(key, p, h[len(h)-1]) == h[len(h)-1]
}

// hasReplaced reports whether the account has had the password p, and has another password now.
func (h passwordHistory) hasReplaced(key string, p password) bool {
	return p != password{} && !h.isCurrent(key, p) &&
		slices.ContainsFunc(h, func(entry sealedPassword) bool { return seal(key, p, entry) == entry })
}

// with returns a history in which p is the current password.
func (h passwordHistory) with(key string, p password) passwordHistory {
	if h.isCurrent(key, p) {
		return h
	}
	return append(slices.Clone(h), seal(key, p, sealedPassword{}))
}
