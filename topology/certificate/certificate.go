// Package certificate issues and validates the TLS certificates of a stack's nodes and load balancers.
// Issuing is deterministic: the same CA, names and time always produce the same certificates, so a
// deployment does not replace a certificate before it is due for renewal.
package certificate

import (
	"crypto/x509"
	"encoding/pem"
	"strings"
	"time"
)

// Certificate lifetimes.
const (
	// AuthorityLifetime is how long a stack's CA is valid. Replacing the CA requires reconfiguring all
	// clients.
	AuthorityLifetime = 10 * 365 * 24 * time.Hour
	// Lifetime is the default and maximum validity period of the certificates that the CA issues. Some clients
	// reject certificates that are valid for more than 398 days.
	Lifetime = 397 * 24 * time.Hour
)

// WarningTime returns the time from which a certificate chain is reported as expiring soon. That is when
// any of its certificates has less than a fifth of its lifetime and less than 30 days left. A regular
// renewal happens before that: Warren renews a certificate halfway through its lifetime, and certbot when a
// third is left. The result is the zero time for an empty chain.
func WarningTime(chain []*x509.Certificate) time.Time {
	const longestWarning = 30 * 24 * time.Hour
	var earliest time.Time
	for _, c := range chain {
		warnAt := c.NotAfter.Add(-min(longestWarning, c.NotAfter.Sub(c.NotBefore)/5))
		if earliest.IsZero() || warnAt.Before(earliest) {
			earliest = warnAt
		}
	}
	return earliest
}

// The types of PEM blocks.
const (
	typeCertificate = "CERTIFICATE"
	typePrivateKey  = "PRIVATE KEY" // PKCS #8
)

// Pair is a certificate and its private key, both in PEM format.
type Pair struct {
	// Chain is the certificate, followed by any intermediate certificates.
	Chain string
	// Key is the private key. It is secret.
	Key string
}

// PEM returns the key and the certificates as a single file, which RabbitMQ and HAProxy can read and which
// can be replaced atomically. Any text between the PEM blocks is stripped, including empty lines, because
// HAProxy would stop reading at an empty line.
func (p Pair) PEM() string {
	return SplitPEM(p.Key).Key + SplitPEM(p.Chain).Chain
}

// filterBlocks returns the PEM blocks in text whose type is wanted, encoded as PEM again.
func filterBlocks(text string, wanted func(kind string) bool) string {
	var b strings.Builder
	for _, block := range decodePEM(text) {
		if wanted(block.Type) {
			b.WriteString(encodePEM(block.Type, block.Bytes))
		}
	}
	return b.String()
}

// decodePEM returns the PEM blocks in a text.
func decodePEM(text string) []*pem.Block {
	var all []*pem.Block
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block)
	}
	return all
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// Parse returns the certificates in a PEM text. It ignores blocks of other types and any text between
// blocks.
func Parse(text string) ([]*x509.Certificate, error) {
	var certificates []*x509.Certificate
	for _, block := range decodePEM(text) {
		if block.Type != typeCertificate {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certificates = append(certificates, c)
	}
	return certificates, nil
}

// SplitPEM separates the certificates in a PEM text from its private key. The key may have any type that
// ends in "PRIVATE KEY", such as "RSA PRIVATE KEY".
func SplitPEM(text string) Pair {
	return Pair{
		Chain: filterBlocks(text, func(kind string) bool { return kind == typeCertificate }),
		Key:   filterBlocks(text, func(kind string) bool { return strings.HasSuffix(kind, typePrivateKey) }),
	}
}
