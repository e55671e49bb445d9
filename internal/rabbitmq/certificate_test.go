package rabbitmq_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
	"warren/topology/certificate"
)

func TestTheCertificateThatANodePresents(t *testing.T) {
	own, other := newCAPair(t), newCAPair(t)
	pair, err := tls.X509KeyPair([]byte(own.Chain), []byte(own.Key))
	require.NoError(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_ = conn.(*tls.Conn).HandshakeContext(t.Context())
			_ = conn.Close()
		}
	}()
	c := rabbitmq.ForAgent(cookie, nil, func(ctx context.Context, network, address string) (net.Conn, error) {
		assert.Equal(t, "rabbit1:5671", address)
		return new(net.Dialer).DialContext(ctx, network, l.Addr().String())
	})
	// presents writes text to a file, and reports whether the server presents the certificate in that file.
	presents := func(text string) (bool, error) {
		file := filepath.Join(t.TempDir(), "certificate.pem")
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return c.PresentsCertificate(t.Context(), node, topology.AMQPTLSPort, file)
	}
	presented, err := presents(own.PEM())
	require.NoError(t, err)
	assert.True(t, presented)
	presented, err = presents(other.PEM())
	require.NoError(t, err)
	assert.False(t, presented, "the node presents a different certificate")
	_, err = presents("none")
	require.Error(t, err)
	_, err = c.PresentsCertificate(t.Context(), node, topology.AMQPTLSPort, filepath.Join(t.TempDir(), "none"))
	assert.ErrorIs(t, err, fs.ErrNotExist, "a missing file, as in a stack without TLS, must be recognizable")
}

// A node with inter-node TLS only accepts peers that present a certificate from the same CA.
func TestInterNodeCertificate(t *testing.T) {
	pair := newCAPair(t)
	authority, err := certificate.ReadAuthority(pair)
	require.NoError(t, err)
	own, err := authority.Issue(certificate.Subject{Name: "rabbit1", Peer: true}, "", time.Now())
	require.NoError(t, err)
	serverCertificate, err := tls.X509KeyPair([]byte(own.Chain), []byte(own.Key))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(pair.Chain)))
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{serverCertificate}, ClientAuth: tls.RequireAndVerifyClientCert,
		ClientCAs:  roots,
		MaxVersion: tls.VersionTLS12,
	})
	require.NoError(t, err)
	defer l.Close()
	handshakes := make(chan error, 2)
	go func() {
		for range 2 {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			handshakes <- conn.(*tls.Conn).HandshakeContext(t.Context())
			_ = conn.Close()
		}
	}()
	c := rabbitmq.ForAgent(cookie, nil, func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, l.Addr().String())
	})
	// presents writes text to a file, and reports whether the server presents the certificate in that file.
	// The client also offers that certificate to the server as its own.
	presents := func(text string) (bool, error) {
		file := filepath.Join(t.TempDir(), "inter-node.pem")
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return c.PresentsCertificate(t.Context(), node, topology.DistributionPort, file)
	}
	presented, err := presents(own.PEM())
	require.NoError(t, err)
	assert.True(t, presented)
	require.NoError(t, <-handshakes)
	_, err = presents(newCAPair(t).PEM())
	require.Error(t, err)
	assert.Error(t, <-handshakes, "a certificate from another CA must be rejected")
}

// newCAPair returns the certificate and key of a new CA. Some tests also use it as a self-signed server
// certificate.
func newCAPair(t *testing.T) certificate.Pair {
	t.Helper()
	pair, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	return pair
}

// A node may accept client certificates only from a CA that did not issue the node's own certificate. The
// agent must then connect without a client certificate, because offering the node's certificate would make
// the handshake fail.
func TestCertificateFromAnotherCAIsNotOffered(t *testing.T) {
	own := newCAPair(t)
	clientCA, err := certificate.NewAuthority("clients", time.Now())
	require.NoError(t, err)
	pair, err := tls.X509KeyPair([]byte(own.Chain), []byte(own.Key))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(clientCA.Chain)))
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: roots,
	})
	require.NoError(t, err)
	defer l.Close()
	handshakes := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			err = conn.(*tls.Conn).HandshakeContext(t.Context())
			_ = conn.Close()
		}
		handshakes <- err
	}()
	c := rabbitmq.ForAgent(cookie, nil, func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, l.Addr().String())
	})
	file := filepath.Join(t.TempDir(), "certificate.pem")
	require.NoError(t, os.WriteFile(file, []byte(own.PEM()), 0o600))
	presented, err := c.PresentsCertificate(t.Context(), node, topology.AMQPTLSPort, file)
	require.NoError(t, err)
	assert.True(t, presented)
	assert.NoError(t, <-handshakes)
}
