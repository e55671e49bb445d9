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

// Presents reports whether a node uses the certificate in a file for connections to a port. The error is
// fs.ErrNotExist if there is no such file.
//
// If the port is for other nodes, which must show a certificate too, it shows the same one.
func (c *Client) Presents(ctx context.Context, node string, port int, file string) (bool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return false, err
	}
	wanted, err := certificate.Parse(string(text))
	if err != nil || len(wanted) == 0 {
		return false, fmt.Errorf("%s has no certificate that can be read", file)
	}
	presented, err := c.present(ctx, topology.HostOfNode(node), port, text)
	return len(presented) > 0 && bytes.Equal(presented[0].Raw, wanted[0].Raw), err
}

// Certificates are those that a host of the stack presents to those who connect to a port, its own first,
// whatever names they have and whoever signed them.
func (c *Client) Certificates(ctx context.Context, host string, port int) ([]*x509.Certificate, error) {
	return c.present(ctx, host, port, nil)
}

// present is Certificates to somebody who shows a certificate, with its key, if its authority is asked for.
func (c *Client) present(
	ctx context.Context, host string, port int, shown []byte,
) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := c.connect(ctx, host, port)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	session := tls.Client(conn, &tls.Config{
		InsecureSkipVerify: true, // they are looked at, and not trusted
		GetClientCertificate: func(asked *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if pair, err := tls.X509KeyPair(shown, shown); err == nil && asked.SupportsCertificate(&pair) == nil {
				return &pair, nil
			}
			return &tls.Certificate{}, nil // none: a node that asks clients for one goes on without
		},
	})
	if err := session.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("a TLS handshake with %s: %w", host, err)
	}
	return session.ConnectionState().PeerCertificates, nil
}

// ForgetCertificates makes a node read its certificates again for the next connection. Without that, it does
// so within minutes. Open connections stay.
func (c *Client) ForgetCertificates(ctx context.Context, node string) error {
	return c.call(ctx, node, "forget_certificates", nil, nil)
}

// Expiry returns when the first certificate of a chain expires; zero if there is none.
func Expiry(chain []*x509.Certificate) (expiry time.Time) {
	for _, c := range chain {
		if expiry.IsZero() || c.NotAfter.Before(expiry) {
			expiry = c.NotAfter
		}
	}
	return expiry
}
