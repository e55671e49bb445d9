// Package certificate makes and checks the certificates by which the clients of a stack recognise its nodes
// and load balancers. It is pure: the same authority, names and time always give the same certificates, so
// that a deployment changes none before that is due.
package certificate

import (
	"crypto/x509"
	"encoding/pem"
	"strings"
	"time"
)

// How long certificates last.
const (
	// AuthorityLifetime is how long a stack's authority is valid. Clients must be told of another one.
	AuthorityLifetime = 10 * 365 * 24 * time.Hour
	// Lifetime is how long the certificates that it issues are valid, unless a shorter time is chosen. Some
	// clients refuse certificates that are valid for more than 398 days.
	Lifetime = 397 * 24 * time.Hour
)

// WarningTime returns the time from which a chain of certificates is reported as expiring soon. That is when
// one of them has less than a fifth of its lifetime left, and less than 30 days. Warren renews at half of the
// lifetime, and certbot when a third is left. The result is zero for an empty chain.
func WarningTime(chain []*x509.Certificate) time.Time {
	const longestWarning = 30 * 24 * time.Hour
	var earliest time.Time
	for _, c := range chain {
		at := c.NotAfter.Add(-min(longestWarning, c.NotAfter.Sub(c.NotBefore)/5))
		if earliest.IsZero() || at.Before(earliest) {
			earliest = at
		}
	}
	return earliest
}

// The types of PEM blocks.
const (
	typeCertificate = "CERTIFICATE"
	typeKey         = "PRIVATE KEY" // PKCS #8
)

// Pair is a certificate with its key, both in PEM.
type Pair struct {
	// Chain is the certificate, followed by those between it and the authority's.
	Chain string
	// Key is the private key. It is secret.
	Key string
}

// PEM is the pair as one file, as RabbitMQ and HAProxy read it: one file is replaced in one step. It has the
// key and the certificates and nothing else, such as empty lines, at which HAProxy would stop to read.
func (p Pair) PEM() string {
	return SplitPEM(p.Key).Key + SplitPEM(p.Chain).Chain
}

// blocks are the PEM blocks of some types in a text.
func blocks(text string, wanted func(kind string) bool) string {
	var b strings.Builder
	for _, block := range decode(text) {
		if wanted(block.Type) {
			b.WriteString(encode(block.Type, block.Bytes))
		}
	}
	return b.String()
}

// decode returns the PEM blocks in a text.
func decode(text string) []*pem.Block {
	var all []*pem.Block
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block)
	}
	return all
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// Parse reads the certificates in a PEM text. Blocks of other types are skipped, what is no PEM is ignored.
func Parse(text string) ([]*x509.Certificate, error) {
	var certificates []*x509.Certificate
	for _, block := range decode(text) {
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

// SplitPEM separates the certificates in a PEM text from its private key.
func SplitPEM(text string) Pair {
	return Pair{
		Chain: blocks(text, func(kind string) bool { return kind == typeCertificate }),
		Key:   blocks(text, func(kind string) bool { return strings.HasSuffix(kind, typeKey) }),
	}
}
