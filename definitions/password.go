package definitions

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"slices"

	"warren/topology"
)

// Hashings are the ways in which RabbitMQ hashes passwords, of which the oldest is broken.
var Hashings = []string{topology.PasswordHashing, "rabbit_password_hashing_sha512"}

// Hash hashes a password as RabbitMQ does, with a random salt.
func Hash(password string) string {
	salt := make([]byte, topology.SaltLength)
	_, _ = rand.Read(salt) // never fails
	return topology.HashPassword(salt, password)
}

// IsHash tells whether a text has the form of a password's hash: a salt and a digest, in base64.
func IsHash(text string) bool {
	decoded, err := base64.StdEncoding.DecodeString(text)
	return err == nil && slices.Contains([]int{sha256.Size, sha512.Size}, len(decoded)-topology.SaltLength)
}

// Verify tells whether a hash is of a password.
func Verify(hash, hashing, password string) bool {
	decoded, err := base64.StdEncoding.DecodeString(hash)
	if err != nil || len(decoded) <= topology.SaltLength {
		return false
	}
	return subtle.ConstantTimeCompare(decoded[topology.SaltLength:], sum(hashing, decoded[:topology.SaltLength], password)) == 1
}

func sum(hashing string, salt []byte, password string) []byte {
	salted := slices.Concat(salt, []byte(password))
	if hashing == Hashings[1] {
		digest := sha512.Sum512(salted)
		return digest[:]
	}
	digest := sha256.Sum256(salted)
	return digest[:]
}

// Fingerprint tells one hash of a password from another without being of use to anybody who reads it.
func Fingerprint(hash string) string {
	digest := sha256.Sum256([]byte(hash))
	return hex.EncodeToString(digest[:8])
}
