package rabbitmq

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"warren/topology"
	"warren/topology/certificate"
)

// PresentsCertificate reports whether the certificate that a node presents on the given port is the first
// certificate in file. The error wraps fs.ErrNotExist if the file does not exist.
//
// The inter-node port requires a client certificate, so the certificate and key in file are also used to
// authenticate to the node.
func (c *Client) PresentsCertificate(ctx context.Context, node string, port int, file string) (bool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return false, err
	}
	wanted, err := certificate.Parse(string(text))
	if err != nil || len(wanted) == 0 {
		return false, fmt.Errorf("%s contains no readable certificate", file)
	}
	presented, err := c.fetchCertificates(ctx, topology.HostOfNode(node), port, text)
	return len(presented) > 0 && bytes.Equal(presented[0].Raw, wanted[0].Raw), err
}

// Certificates returns the certificate chain that a host presents on a port, starting with the leaf. It
// does not verify the chain or its names.
func (c *Client) Certificates(ctx context.Context, host string, port int) ([]*x509.Certificate, error) {
	return c.fetchCertificates(ctx, host, port, nil)
}

// fetchCertificates is like Certificates, but can offer a client certificate. clientPEM contains that
// certificate and its key, or is nil. The certificate is offered only if the server accepts the CA that
// issued it.
func (c *Client) fetchCertificates(
	ctx context.Context, host string, port int, clientPEM []byte,
) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := c.connect(ctx, host, port)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	session := tls.Client(conn, &tls.Config{
		InsecureSkipVerify: true, // The certificates are only inspected, not trusted.
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if pair, err := tls.X509KeyPair(clientPEM, clientPEM); err == nil &&
				request.SupportsCertificate(&pair) == nil {
				return &pair, nil
			}
			return &tls.Certificate{}, nil // Continue without a certificate, which works if it is optional.
		},
	})
	if err := session.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS handshake with %s: %w", host, err)
	}
	return session.ConnectionState().PeerCertificates, nil
}

// ReloadCertificates makes a node read its certificate files again for the next connection. Otherwise the
// node only notices new files after some minutes. Open connections are not affected.
func (c *Client) ReloadCertificates(ctx context.Context, node string) error {
	return c.call(ctx, node, "forget_certificates", nil, nil)
}

// Expiry returns the earliest expiry time in a certificate chain, or the zero time if the chain is empty.
func Expiry(chain []*x509.Certificate) (expiry time.Time) {
	for _, c := range chain {
		if expiry.IsZero() || c.NotAfter.Before(expiry) {
			expiry = c.NotAfter
		}
	}
	return expiry
}
