package monitoring

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"regexp"

	"golang.org/x/crypto/bcrypt"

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
// That hash differs at every call, so compare the results with [WithoutHash].
func WebConf(stack Stack, s topology.Secrets) string {
	file := webFile{Users: map[string]string{stack.Username: passwordHash(s.StatsPassword)}}
	if stack.TLS {
		file.TLS = &webTLS{CertificatePath, CertificatePath, ciphers} // One file contains the certificate and key.
	}
	mac := hmac.New(sha256.New, []byte(s.ErlangCookie))
	mac.Write([]byte("version of the statistics password\x00" + s.StatsPassword))
	return fmt.Sprintf("# Version of the password: %.8x\n", mac.Sum(nil)) + renderYAML(file)
}

// passwordHash returns the bcrypt hash of a password. Prometheus accepts no other hash format.
func passwordHash(password string) string {
	const maxBytes = 72 // bcrypt ignores the rest when it checks a password, but the library refuses to hash it.
	hash, err := bcrypt.GenerateFromPassword([]byte(password[:min(maxBytes, len(password))]), bcrypt.DefaultCost)
	if err != nil {
		panic("monitoring: " + err.Error()) // This fails only for an invalid length or cost.
	}
	return string(hash)
}

var bcryptHash = regexp.MustCompile(`\$2a\$\d\d\$[./A-Za-z0-9]{53}`)

// WithoutHash removes the password hash, whose salt is random, from a result of [WebConf]. What remains
// changes only if the configuration or the password does.
func WithoutHash(webConf string) string { return bcryptHash.ReplaceAllString(webConf, "") }
