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

// Own is an operator's own certificate, all in PEM.
type Own struct {
	// Certificate is the certificate, followed by those between it and the authority's.
	Certificate string
	// Key is its private key. It is secret.
	Key string
	// Authority is the certificate of the authority, or of several, by which clients recognise it.
	Authority string
}

// Given reports whether any part of it is given.
func (o Own) Given() bool { return o != Own{} }

// Pair is the certificate with its key.
func (o Own) Pair() Pair { return Pair{Chain: o.Certificate, Key: o.Key} }

// The parts of an operator's own certificate, as the configuration names them.
const (
	CertificateKey = "tlsCertificate"
	KeyKey         = "tlsKey"
	AuthorityKey   = "tlsCaCertificate"
)

// HAProxyLimit is how long a certificate and its key may be: HAProxy takes a new one as one command, of 16
// KiB at most (tune.bufsize). The same holds for an authority that it recognises nodes by.
const HAProxyLimit = 15 << 10

// Check returns everything that would keep clients from using it: parts that are missing or can't be read, a
// key of another certificate, a chain that does not lead to the authority, dates, and names that it does not
// have. names are the host names and IP addresses by which clients reach the stack.
func (o Own) Check(names []string, now time.Time) topology.Problems {
	var problems topology.Problems
	add := problems.Add
	chain := o.readCertificates(CertificateKey, o.Certificate, add)
	authorities := o.readCertificates(AuthorityKey, o.Authority, add)
	key := o.readKey(add)
	for part, text := range map[string]string{CertificateKey: o.Certificate, AuthorityKey: o.Authority} {
		if strings.Contains(text, "PRIVATE KEY") {
			add(part, "has a private key, which everybody could read there",
				"have another key made, and give only certificates here")
		}
	}
	if size := len(o.Certificate) + len(o.Key); size > HAProxyLimit {
		add(CertificateKey, fmt.Sprintf("is too long: with its key it has %d bytes, and HAProxy takes %d", size,
			HAProxyLimit), "leave out certificates that clients have, such as the authority's")
	}
	for _, c := range authorities {
		switch {
		case !c.IsCA:
			add(AuthorityKey, fmt.Sprintf("has the certificate of %s, which is no authority", subjectOf(c)),
				"give the root certificate that yours leads to")
		case now.After(c.NotAfter):
			add(AuthorityKey, "expired on "+day(c.NotAfter), "give one that is valid")
		}
	}
	if len(chain) == 0 {
		return problems
	}
	leaf := chain[0]
	if key != nil && !samePublicKey(key, leaf) {
		add(KeyKey, "is the key of another certificate than "+CertificateKey, "give the key that belongs to it")
	}
	switch {
	case leaf.IsCA:
		add(CertificateKey, "begins with an authority's certificate", "put the server's certificate first")
	case now.After(leaf.NotAfter):
		add(CertificateKey, "expired on "+day(leaf.NotAfter), "give one that is valid")
	case now.Before(leaf.NotBefore):
		add(CertificateKey, "is not valid before "+day(leaf.NotBefore), "give one that is valid now")
	case len(authorities) > 0:
		if err := verifyChain(chain, authorities, now); err != nil {
			add(CertificateKey, fmt.Sprintf("does not lead to the authority in %s (%v)", AuthorityKey, err),
				"append the intermediate certificates to it, and give the root certificate as the authority")
		}
	}
	if public, isRSA := leaf.PublicKey.(*rsa.PublicKey); isRSA && public.N.BitLen() < leastRSA {
		add(CertificateKey,
			fmt.Sprintf("has a key of %d bits, which HAProxy and clients refuse", public.N.BitLen()),
			fmt.Sprintf("have one issued for a key of %d bits or more", leastRSA))
	}
	var lacking []string
	for _, name := range names {
		if leaf.VerifyHostname(name) != nil {
			lacking = append(lacking, name)
		}
	}
	if len(lacking) > 0 {
		add(CertificateKey, fmt.Sprintf("is not for %s, by which clients reach the stack",
			strings.Join(lacking, ", ")),
			"have one issued for these names too, or list in warren:tlsNames the names that clients do use")
	}
	return problems
}

// leastRSA is how many bits an RSA key must have for OpenSSL's usual security level, 2.
const leastRSA = 2048

type report func(part, wrong, remedy string)

func (o Own) readCertificates(part, text string, add report) []*x509.Certificate {
	certificates, err := Parse(text)
	switch {
	case text == "":
		add(part, "is missing", fmt.Sprintf("set %s, %s and %s together, or none of them",
			CertificateKey, KeyKey, AuthorityKey))
	case err != nil:
		add(part, fmt.Sprintf("has a certificate that can't be read (%v)", err), "give it in PEM")
	case len(certificates) == 0:
		add(part, "has no certificate", "give it in PEM, with its line -----BEGIN CERTIFICATE-----")
	}
	return certificates
}

func (o Own) readKey(add report) crypto.Signer {
	if o.Key == "" {
		add(KeyKey, "is missing", fmt.Sprintf("set %s, %s and %s together, or none of them",
			CertificateKey, KeyKey, AuthorityKey))
		return nil
	}
	key, err := parseKey(o.Key)
	if err != nil {
		add(KeyKey, err.Error(), "give it in PEM and without a passphrase: `openssl pkcs8 -topk8 -nocrypt`")
	}
	return key
}

// parseKey reads the private key in a PEM text. The error has nothing of the text.
func parseKey(text string) (crypto.Signer, error) {
	for _, block := range decode(text) {
		if strings.Contains(block.Type, "ENCRYPTED") || block.Headers["DEK-Info"] != "" {
			return nil, errors.New("is encrypted with a passphrase")
		}
		var key any
		var err error
		switch block.Type {
		case typeKey:
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		default: // such as the parameters of the curve, which openssl writes
			continue
		}
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return signer, nil
		}
		return nil, errors.New("has a private key that can't be read")
	}
	return nil, errors.New("has no private key that can be read")
}

func samePublicKey(key crypto.Signer, c *x509.Certificate) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(c.PublicKey)
}

// errNoRoot is the error of a chain that ends at an intermediate CA.
var errNoRoot = errors.New("it contains no self-signed root certificate, which OpenSSL clients require")

// verifyChain returns an error unless a chain leads to a root among the authorities. Go would accept a chain
// that ends at an intermediate CA, but OpenSSL does not, unless each client sets X509_V_FLAG_PARTIAL_CHAIN.
func verifyChain(chain, authorities []*x509.Certificate, now time.Time) error {
	if !slices.ContainsFunc(authorities, isRoot) {
		return errNoRoot
	}
	roots, between := x509.NewCertPool(), x509.NewCertPool()
	for _, c := range authorities {
		if isRoot(c) {
			roots.AddCert(c)
		} else {
			between.AddCert(c)
		}
	}
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	verified, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, CurrentTime: now})
	if err != nil {
		return err
	}
	for _, issuer := range verified[0][1:] {
		if public, isRSA := issuer.PublicKey.(*rsa.PublicKey); isRSA && public.N.BitLen() < leastRSA {
			return fmt.Errorf("%s has a key of %d bits, which OpenSSL clients refuse", subjectOf(issuer),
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

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }
