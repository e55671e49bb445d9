//go:build cluster

package clients_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "warren/clients"
	"warren/internal/engine"
	"warren/internal/testimage"
)

// testCA is a certificate authority for tests.
type testCA struct {
	t           *testing.T
	key         *ecdsa.PrivateKey
	certificate *x509.Certificate
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	ca := &testCA{t: t, key: key}
	ca.certificate = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, ca.certificate, ca.certificate, key.Public(), key)
	require.NoError(t, err)
	ca.certificate, err = x509.ParseCertificate(der)
	require.NoError(t, err)
	return ca
}

func (ca *testCA) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.certificate)
	return pool
}

func (ca *testCA) pem() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.certificate.Raw})
}

// issue returns a PEM-encoded certificate and private key for the given common name.
func (ca *testCA) issue(name string) (certificate, key []byte) {
	ca.t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(ca.t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, ca.certificate, private.Public(), ca.key)
	require.NoError(ca.t, err)
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(ca.t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded})
}

// startTLSBroker starts a node that accepts only TLS connections, and returns its container ID and address.
func startTLSBroker(t *testing.T, e *testEngine, ca *testCA) (containerID, address string) {
	t.Helper()
	const configuration = `
listeners.tcp = none
listeners.ssl.1 = 5671
ssl_options.cacertfile = /etc/rabbitmq/ca.pem
ssl_options.certfile = /etc/rabbitmq/server.pem
ssl_options.keyfile = /etc/rabbitmq/server.key
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
ssl_cert_login_from = common_name
loopback_users = none
`
	certificate, key := ca.issue("server")
	ctx := testContext(t, testTimeout)
	port := network.MustParsePort("5671/tcp")
	file := func(containerID string, content []byte) engine.File {
		return engine.File{Path: "/etc/rabbitmq/" + containerID, Content: string(content)}
	}
	id, err := e.client.RunDetached(ctx,
		&container.Config{Image: testimage.Reference(), Hostname: "tls", ExposedPorts: network.PortSet{port: {}}},
		&container.HostConfig{PortBindings: network.PortMap{port: {{HostIP: netip.MustParseAddr("127.0.0.1")}}}},
		file("rabbitmq.conf", []byte(configuration)),
		file("enabled_plugins", []byte("[rabbitmq_auth_mechanism_ssl].")),
		file("ca.pem", ca.pem()), file("server.pem", certificate), file("server.key", key))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, e.client.Discard(ctx, id)) })
	inspected, err := e.client.Inspect(ctx, id)
	require.NoError(t, err)
	bindings := inspected.NetworkSettings.Ports[port]
	require.NotEmpty(t, bindings)
	return id, net.JoinHostPort("127.0.0.1", bindings[0].HostPort)
}

// A client that trusts the CA can log in with a password or with a client certificate. A client that does
// not trust the CA cannot connect.
//
//cluster:shared
func TestTLSAndExternalAuthentication(t *testing.T) {
	e := newEngine(t)
	ca := newTestCA(t)
	broker, address := startTLSBroker(t, e, ca)
	trusting := &tls.Config{RootCAs: ca.pool(), MinVersion: tls.VersionTLS12}

	c, err := NewClient([]string{"amqps://guest:guest@" + address + "/"}, WithTLSConfig(trusting))
	require.NoError(t, err)
	defer c.Close(context.Background())
	_, err = c.DeclareQueue(testContext(t, testTimeout), Queue{Name: "q"}) // waits until the node has booted
	require.NoError(t, err)
	p, err := c.NewProducer()
	require.NoError(t, err)
	require.NoError(t, p.Publish(testContext(t, testTimeout),
		Message{RoutingKey: "q", Body: make([]byte, 1<<20)}))
	require.NoError(t, p.Close(testContext(t, testTimeout)))

	e.exec(broker, "sh", "-c", "rabbitmqctl await_startup && rabbitmqctl add_user shop unused && "+
		"rabbitmqctl set_permissions shop '.*' '.*' '.*'")
	certificate, key := ca.issue("shop")
	pair, err := tls.X509KeyPair(certificate, key)
	require.NoError(t, err)
	external := "amqps://" + address + "/?auth_mechanism=external"
	withCertificate := trusting.Clone()
	withCertificate.Certificates = []tls.Certificate{pair}
	shop := newTestProducer(t, []string{external}, WithTLSConfig(withCertificate))
	require.NoError(t, shop.Publish(testContext(t, testTimeout), Message{RoutingKey: "q", UserID: "shop"}),
		"the broker should take the username from the certificate")
	// RabbitMQ rejects a message whose UserID differs from the user that the connection logged in as.
	require.ErrorIs(t, shop.Publish(testContext(t, testTimeout), Message{RoutingKey: "q", UserID: "guest"}),
		ErrChannelException)

	noCertificate := newTestProducer(t, []string{external}, WithTLSConfig(trusting))
	require.ErrorIs(t, noCertificate.Publish(testContext(t, testTimeout), Message{RoutingKey: "q"}),
		ErrAuthentication)

	untrusting := newTestProducer(t, []string{"amqps://guest:guest@" + address + "/"},
		WithTLSConfig(&tls.Config{MinVersion: tls.VersionTLS12}))
	err = untrusting.Publish(testContext(t, 2*time.Second), Message{RoutingKey: "q"})
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorContains(t, err, "certificate signed by unknown authority")
}
