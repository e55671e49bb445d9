package certificate

import (
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/topology"
)

// Custom is a certificate that the operator supplies instead of using the stack's CA. All fields are in PEM
// format.
type Custom struct {
	// Certificate is the server certificate, followed by any intermediate certificates.
	Certificate string
	// Key is the certificate's private key. It is secret.
	Key string
	// Authority contains the CA certificates that clients use to verify the certificate.
	Authority string
}

// IsSet reports whether any of the fields is set.
func (custom Custom) IsSet() bool { return custom != Custom{} }

// Pair returns the certificate and its key.
func (custom Custom) Pair() Pair { return Pair{Chain: custom.Certificate, Key: custom.Key} }

// These are the names of the stack settings that contain the certificate, the private key and the CA
// certificate of a [Custom].
const (
	CertificateSetting = "tlsCertificate"
	PrivateKeySetting  = "tlsKey"
	AuthoritySetting   = "tlsCaCertificate"
)

// MaxHAProxyPEMBytes is the maximum combined size of a certificate and its key, in bytes. HAProxy receives
// a new certificate in a single command, which must fit into its buffer (tune.bufsize). The same limit
// applies to the CA certificate that HAProxy uses to verify the nodes.
const MaxHAProxyPEMBytes = 15 << 10

// Check returns every problem that would prevent clients from using the certificate: missing or unreadable
// parts, a key that does not match, a chain that does not lead to the CA, invalid dates, and missing names.
// The names argument lists the host names and IP addresses that clients use to reach the stack.
func (custom Custom) Check(names []string, now time.Time) topology.Problems {
	var problems topology.Problems
	add := problems.Add
	chain := custom.readCertificates(CertificateSetting, custom.Certificate, add)
	authorities := custom.readCertificates(AuthoritySetting, custom.Authority, add)
	key := custom.readKey(add)

	for setting, text := range map[string]string{CertificateSetting: custom.Certificate,
		AuthoritySetting: custom.Authority} {
		if strings.Contains(text, "PRIVATE KEY") {
			add(setting, "contains a private key, but Warren treats this setting as public",
				"generate a new key, and put only certificates in this setting")
		}
	}
	if size := len(custom.Certificate) + len(custom.Key); size > MaxHAProxyPEMBytes {
		add(CertificateSetting,
			fmt.Sprintf("is too large (%d bytes including the key, but HAProxy accepts at most %d)",
				size, MaxHAProxyPEMBytes),
			"remove certificates that clients already have, such as the root CA certificate")
	}
	for _, c := range authorities {
		switch {
		case !c.IsCA:
			add(AuthoritySetting, fmt.Sprintf("contains the certificate of %s, which is not a CA", subjectOf(c)),
				"provide the root CA certificate of your chain")
		case now.After(c.NotAfter):
			add(AuthoritySetting, "expired on "+formatDate(c.NotAfter), "provide a valid certificate")
		}
	}
	if len(chain) == 0 {
		return problems
	}

	leaf := chain[0]
	if key != nil && !samePublicKey(key, leaf) {
		add(PrivateKeySetting, "does not match the certificate in "+CertificateSetting, "provide the matching key")
	}
	switch {
	case leaf.IsCA:
		add(CertificateSetting, "begins with a CA certificate", "put the server's certificate first")
	case now.After(leaf.NotAfter):
		add(CertificateSetting, "expired on "+formatDate(leaf.NotAfter), "provide a valid certificate")
	case now.Before(leaf.NotBefore):
		add(CertificateSetting, "is not valid before "+formatDate(leaf.NotBefore),
			"provide a certificate that is already valid")
	case len(authorities) > 0:
		if err := verifyChain(chain, authorities, now); err != nil {
			add(CertificateSetting, fmt.Sprintf("does not chain to the CA in %s (%v)", AuthoritySetting, err),
				"append the intermediate certificates to it, and provide the root certificate as the CA")
		}
	}
	if public, isRSA := leaf.PublicKey.(*rsa.PublicKey); isRSA && public.N.BitLen() < minRSABits {
		add(CertificateSetting,
			fmt.Sprintf("has a %d-bit key, which HAProxy and clients reject", public.N.BitLen()),
			fmt.Sprintf("obtain a certificate with a key of at least %d bits", minRSABits))
	}

	var missingNames []string
	for _, name := range names {
		if leaf.VerifyHostname(name) != nil {
			missingNames = append(missingNames, name)
		}
	}
	if len(missingNames) > 0 {
		add(CertificateSetting, fmt.Sprintf("is not valid for %s, which clients use to reach the stack",
			strings.Join(missingNames, ", ")),
			"obtain a certificate that includes these names, or set warren:tlsNames to the names that clients "+
				"actually use")
	}
	return problems
}

// minRSABits is the smallest RSA key that OpenSSL accepts at security level 2, which is its usual setting.
const minRSABits = 2048

// reportFunc records a problem with a setting.
type reportFunc func(setting, description, remedy string)

// readCertificates parses the PEM text of a setting, and reports a problem if it is missing or invalid.
func (custom Custom) readCertificates(setting, text string, add reportFunc) []*x509.Certificate {
	certificates, err := Parse(text)
	switch {
	case text == "":
		add(setting, "is missing", fmt.Sprintf("set %s, %s and %s together, or none of them",
			CertificateSetting, PrivateKeySetting, AuthoritySetting))
	case err != nil:
		add(setting, fmt.Sprintf("contains a certificate that cannot be parsed (%v)", err),
			"provide it in PEM format")
	case len(certificates) == 0:
		add(setting, "contains no certificate",
			"provide it in PEM format, including the line -----BEGIN CERTIFICATE-----")
	}
	return certificates
}

// readKey parses the private key. If the key is missing or invalid, it reports a problem and returns nil.
func (custom Custom) readKey(add reportFunc) crypto.Signer {
	if custom.Key == "" {
		add(PrivateKeySetting, "is missing", fmt.Sprintf("set %s, %s and %s together, or none of them",
			CertificateSetting, PrivateKeySetting, AuthoritySetting))
		return nil
	}
	key, err := parseKey(custom.Key)
	if err != nil {
		add(PrivateKeySetting, err.Error(),
			"provide it in PEM format without a passphrase (see `openssl pkcs8 -topk8 -nocrypt`)")
	}
	return key
}

// parseKey returns the private key in a PEM text. Its errors never quote the text. They have no subject, as
// in "is encrypted with a passphrase", because the caller puts the name of the setting in front of them.
func parseKey(text string) (crypto.Signer, error) {
	for _, block := range decodePEM(text) {
		if strings.Contains(block.Type, "ENCRYPTED") || block.Headers["DEK-Info"] != "" {
			return nil, errors.New("is encrypted with a passphrase")
		}
		var key any
		var err error
		switch block.Type {
		case typePrivateKey:
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		default: // Skip other blocks, such as the curve parameters that openssl writes.
			continue
		}
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return signer, nil
		}
		return nil, errors.New("contains a private key that cannot be parsed")
	}
	return nil, errors.New("contains no readable private key")
}

func samePublicKey(key crypto.Signer, c *x509.Certificate) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(c.PublicKey)
}

// errNoRoot means that none of the CA certificates is a root. "It" in the message refers to the setting
// that contains them.
var errNoRoot = errors.New("it contains no self-signed root certificate, which OpenSSL clients require")

// verifyChain returns an error unless a chain leads to a root among the authorities. Go would accept a chain
// that ends at an intermediate CA, but OpenSSL does not, unless each client sets X509_V_FLAG_PARTIAL_CHAIN.
func verifyChain(chain, authorities []*x509.Certificate, now time.Time) error {
	if !slices.ContainsFunc(authorities, isRoot) {
		return errNoRoot
	}
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	for _, c := range authorities {
		if isRoot(c) {
			roots.AddCert(c)
		} else {
			intermediates.AddCert(c)
		}
	}
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	verified, err :=
		chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now})
	if err != nil {
		return err
	}
	for _, issuer := range verified[0][1:] {
		if public, isRSA := issuer.PublicKey.(*rsa.PublicKey); isRSA && public.N.BitLen() < minRSABits {
			return fmt.Errorf("%s has a %d-bit key, which OpenSSL clients reject", subjectOf(issuer),
				public.N.BitLen())
		}
	}
	return nil
}

func isRoot(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, c.RawIssuer) }

func subjectOf(c *x509.Certificate) string {
	if c.Subject.CommonName != "" {
		return c.Subject.CommonName
	}
	return c.Subject.String()
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
