package monitoring

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"golang.org/x/crypto/blowfish" //nolint:staticcheck // Blowfish is deprecated, but bcrypt is built on it.

	"warren/topology"
)

// webFile is the web configuration of Prometheus and Alertmanager.
type webFile struct {
	TLS   *webTLS           `yaml:"tls_server_config,omitempty"`
	Users map[string]string `yaml:"basic_auth_users"`
}

type webTLS struct {
	CertificateFile string `yaml:"cert_file"`
	KeyFile         string `yaml:"key_file"`
	// Ciphers lists the TLS 1.2 cipher suites by their names in Go.
	Ciphers []string `yaml:"cipher_suites"`
}

// ciphers lists the same TLS 1.2 cipher suites that the nodes and load balancers accept.
var ciphers = []string{
	"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
	"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
	"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
}

// WebConf renders the web configuration of Prometheus and Alertmanager. The configuration makes both
// servers require a password and, if the stack uses TLS, accept only TLS connections. The password is
// Secrets.StatsPassword, the same as for HAProxy's statistics page, and the file contains only its hash.
func WebConf(stack Stack, s topology.Secrets) string {
	file := webFile{Users: map[string]string{stack.Username: passwordHash(stack.Username, s)}}
	if stack.TLS {
		file.TLS = &webTLS{CertificatePath, CertificatePath, ciphers} // One file contains the certificate and key.
	}
	return renderYAML(file)
}

// hashCost is the bcrypt cost, which is the base-2 logarithm of the number of rounds.
const hashCost = 10

// bcryptEncoding is base64 with bcrypt's alphabet.
var bcryptEncoding = base64.NewEncoding("./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789").
	WithPadding(base64.NoPadding)

// passwordHash returns the bcrypt hash of the statistics password. Prometheus accepts no other hash format.
// The salt is derived from the Erlang cookie and the password, because a hash that changed with every
// rendering would replace the containers on every deployment. That rules out package bcrypt, which always
// uses a random salt. The tests use package bcrypt to verify this implementation.
func passwordHash(username string, s topology.Secrets) string {
	const saltLength = 16
	purpose := "salt of the password of " + username
	salt, err := hkdf.Key(sha256.New, []byte(s.ErlangCookie), []byte(s.StatsPassword), purpose, saltLength)
	if err != nil {
		panic("monitoring: " + err.Error()) // HKDF fails only if too many bytes are requested.
	}
	// bcrypt includes the terminating NUL byte of the password in the key.
	key := append([]byte(s.StatsPassword), 0)
	cipher, err := blowfish.NewSaltedCipher(key, salt)
	if err != nil {
		panic("monitoring: " + err.Error()) // This fails only for an empty key.
	}
	for range 1 << hashCost {
		blowfish.ExpandKey(key, cipher)
		blowfish.ExpandKey(salt, cipher)
	}
	// bcrypt is defined as encrypting this fixed text 64 times.
	hash := []byte("OrpheanBeholderScryDoubt")
	for block := 0; block < len(hash); block += blowfish.BlockSize {
		for range 64 {
			cipher.Encrypt(hash[block:], hash[block:])
		}
	}
	// bcrypt discards the last byte of the hash.
	return fmt.Sprintf("$2a$%02d$%s%s", hashCost, bcryptEncoding.EncodeToString(salt),
		bcryptEncoding.EncodeToString(hash[:len(hash)-1]))
}
