//go:build cluster

package tls

import (
	"crypto/tls"
	"net/http"
	"net/url"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
	"warren/topology/certificate"
)

// clientUser is the user that a client with a certificate logs in as.
const clientUser = "with-certificate"

// newClientCA creates a CA for client certificates.
func newClientCA(t *testing.T) certificate.Pair {
	t.Helper()
	pair, err := certificate.NewAuthority("clients", time.Now())
	require.NoError(t, err)
	return pair
}

// requireClientCertificates requires that a client can log in without a password using a certificate from
// the given CA, that a certificate from another CA is rejected, and that passwords still work.
func requireClientCertificates(
	t *testing.T, c *cluster.Cluster, out topology.Outputs, clientCA certificate.Pair,
) {
	t.Helper()
	require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.PutUserWithoutPassword(clientUser, rabbithole.UserSettings{})
	}))
	require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
		noPermissions := rabbithole.Permissions{Configure: "^$", Write: "^$", Read: "^$"}
		return api.UpdatePermissionsIn("/", clientUser, noPermissions)
	}))
	logInWith := func(clientCert *tls.Certificate) error {
		endpoint, err := url.Parse(out.AMQPURL)
		require.NoError(t, err)
		endpoint.User = nil
		config := tlsConfig(t, out)
		if clientCert != nil {
			config.Certificates = []tls.Certificate{*clientCert}
		}
		connection, err := amqp.DialConfig(endpoint.String(), amqp.Config{
			TLSClientConfig: config, SASL: []amqp.Authentication{&amqp.ExternalAuth{}}, Vhost: "/",
		})
		if err != nil {
			return err
		}
		return connection.Close()
	}
	assert.NoError(t, logInWith(issueClientCertificate(t, clientCA, clientUser)))
	assert.Error(t, logInWith(issueClientCertificate(t, clientCA, "nobody")),
		"with a certificate for an unknown user")
	assert.Error(t, logInWith(issueClientCertificate(t, newClientCA(t), clientUser)),
		"with a certificate from another CA")
	assert.Error(t, logInWith(nil), "without a certificate")
	connection, err := amqp.DialTLS(out.AMQPURL, tlsConfig(t, out))
	if assert.NoError(t, err, "with a password") {
		assert.NoError(t, connection.Close())
	}
}

// issueClientCertificate issues a client certificate for a user from clientCA.
func issueClientCertificate(t *testing.T, clientCA certificate.Pair, user string) *tls.Certificate {
	t.Helper()
	authority, err := certificate.ReadAuthority(clientCA)
	require.NoError(t, err)
	// Peer makes the certificate valid as a client certificate.
	leaf, err := authority.Issue(certificate.Subject{Name: user, Peer: true}, "", time.Now())
	require.NoError(t, err)
	clientCert, err := tls.X509KeyPair([]byte(leaf.Chain), []byte(leaf.Key))
	require.NoError(t, err)
	return &clientCert
}

// requireNoAnonymous requires that clients can log in neither anonymously nor as guest.
func requireNoAnonymous(t *testing.T, out topology.Outputs) {
	t.Helper()
	for name, auth := range map[string]amqp.Authentication{
		"anonymous": anonymousAuth{}, "guest": &amqp.PlainAuth{Username: "guest", Password: "guest"},
	} {
		endpoint, err := url.Parse(out.AMQPURL)
		require.NoError(t, err)
		endpoint.User = nil
		connection, err := amqp.DialConfig(endpoint.String(), amqp.Config{
			TLSClientConfig: tlsConfig(t, out), SASL: []amqp.Authentication{auth}, Vhost: "/",
		})
		if !assert.Error(t, err, name) {
			assert.NoError(t, connection.Close())
		}
	}
}

// anonymousAuth implements the SASL ANONYMOUS mechanism.
type anonymousAuth struct{}

func (anonymousAuth) Mechanism() string { return "ANONYMOUS" }
func (anonymousAuth) Response() string  { return "" }
