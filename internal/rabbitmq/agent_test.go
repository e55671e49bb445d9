package rabbitmq_test

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// remoteNode is on a different host than the client. The client shares its host with rabbit1, which the
// constant node names.
const remoteNode = "rabbit@rabbit2"

// multiHostClient is a client on the first of three hosts. Whichever address it dials, it reaches the same
// fake management API. That API is served over TLS on the ports that a node publishes with TLS, and over
// plain HTTP on all other ports.
type multiHostClient struct {
	*rabbitmq.Client
	server *fakeAPI
	// dialed lists the addresses that the client has connected to.
	dialed []string
	// directory contains the client's files: reach.json, which describes how to reach nodes on other hosts,
	// and ca.pem.
	directory string
}

// newMultiHostClient returns a client that trusts authority. The fake API presents a certificate from that
// CA for the given names.
func newMultiHostClient(
	t *testing.T, config topology.Config, authority *certificate.Authority, names ...string,
) *multiHostClient {
	t.Helper()
	config.TLS = topology.TLSOptional
	for _, n := range []string{"1", "2", "3"} {
		config.Hosts = append(config.Hosts,
			topology.Host{Name: "h" + n, Engine: "ssh://root@192.0.2." + n, Address: "192.0.2." + n})
	}
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	nodeCertificate, err :=
		authority.Issue(certificate.Subject{Name: "rabbit2", AltNames: names}, "", time.Now())
	require.NoError(t, err)
	pair, err := tls.X509KeyPair([]byte(nodeCertificate.Chain), []byte(nodeCertificate.Key))
	require.NoError(t, err)

	client := &multiHostClient{
		server:    &fakeAPI{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(), usersJSON: "[]"},
		directory: t.TempDir(),
	}
	plain := httptest.NewServer(client.server)
	secure := httptest.NewUnstartedServer(client.server)
	secure.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
	client.Client = rabbitmq.ForAgentWithFiles(cookie, &fakeTools{server: client.server},
		func(ctx context.Context, network, address string) (net.Conn, error) {
			client.dialed = append(client.dialed, address)
			_, port, _ := net.SplitHostPort(address)
			to := plain
			switch port {
			// These are the TLS ports of the management API, AMQP and the metrics, in that order. The tests expect
			// them for rabbit2.
			case "15772", "5772", "15691":
				to = secure
			}
			return new(net.Dialer).DialContext(ctx, network, to.Listener.Addr().String())
		}, filepath.Join(client.directory, "reach.json"), filepath.Join(client.directory, "ca.pem"))
	client.write(t, "reach.json", render.Reach(cluster, cluster.Nodes[0].Host))
	client.write(t, "ca.pem", authority.Certificate)
	return client
}

// write replaces one of the files that the client reads: "reach.json" or "ca.pem".
func (client *multiHostClient) write(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(client.directory, name), []byte(text), 0o600))
}

func newTestCA(t *testing.T) *certificate.Authority {
	t.Helper()
	authority, err := certificate.ReadAuthority(newCAPair(t))
	require.NoError(t, err)
	return authority
}

func TestNodesOnOtherHostsAreQueriedOverTLS(t *testing.T) {
	client := newMultiHostClient(t, topology.Config{}, newTestCA(t), "127.0.0.1")
	_, err := client.Users(t.Context(), remoteNode)
	require.NoError(t, err)
	assert.Equal(t, []string{"GET /api/users"}, client.server.requests)
	assert.True(t, client.Listens(t.Context(), remoteNode, topology.AMQPPort))
	_, err = client.Certificates(t.Context(), "rabbit2", topology.AMQPTLSPort)
	require.NoError(t, err)
	_, err = client.Raft(t.Context(), remoteNode)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbit2:15772", "rabbit2:5772", "rabbit2:5772", "rabbit2:15691"}, client.dialed)

	// Repeat the requests for the node on the client's own host.
	client.dialed = nil
	_, err = client.Users(t.Context(), node)
	require.NoError(t, err)
	assert.True(t, client.Listens(t.Context(), node, topology.AMQPPort))
	assert.True(t, client.Listens(t.Context(), remoteNode, topology.DistributionPort))
	_, err = client.Raft(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbit1:15672", "rabbit1:5672", "rabbit2:25672", "rabbit1:15692"}, client.dialed,
		"the local node and the distribution port use their ordinary ports")
}

// No request may be sent to a node that cannot be verified, either over TLS or in plain text.
func TestNodesOnOtherHostsMustProveWhoTheyAre(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		// names lists the names and addresses in the node's certificate.
		names     []string
		change    func(*multiHostClient)
		wantError string
	}{
		"another address": {names: []string{"192.0.2.77"}, wantError: "not 127.0.0.1"},
		"another name": {config: topology.Config{TLSNames: []string{"mq.example.com"}},
			names: []string{"127.0.0.1", "other.example.com"}, wantError: "not mq.example.com"},
		"another CA": {names: []string{"127.0.0.1"},
			change:    func(client *multiHostClient) { client.write(t, "ca.pem", newTestCA(t).Certificate) },
			wantError: "unknown authority"},
		"no CA": {names: []string{"127.0.0.1"},
			change:    func(client *multiHostClient) { client.write(t, "ca.pem", "") },
			wantError: "ca.pem contains no certificate"},
		"invalid reach file": {names: []string{"127.0.0.1"},
			change:    func(client *multiHostClient) { client.write(t, "reach.json", "{") },
			wantError: "how to reach nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			client := newMultiHostClient(t, test.config, newTestCA(t), test.names...)
			if test.change != nil {
				test.change(client)
			}
			_, err := client.Users(t.Context(), remoteNode)
			require.ErrorContains(t, err, test.wantError)
			assert.Empty(t, client.server.requests)
			assert.NotContains(t, client.dialed, "rabbit2:15672")
		})
	}
}

// The CA can be replaced while an agent is running.
func TestNewCATakesEffectImmediately(t *testing.T) {
	nodeCA := newTestCA(t)
	client := newMultiHostClient(t, topology.Config{TLSNames: []string{"mq.example.com"}}, nodeCA,
		"mq.example.com")
	client.write(t, "ca.pem", newTestCA(t).Certificate)
	_, err := client.Users(t.Context(), remoteNode)
	require.ErrorContains(t, err, "unknown authority")
	client.write(t, "ca.pem", nodeCA.Certificate)
	_, err = client.Users(t.Context(), remoteNode)
	require.NoError(t, err)
	assert.Len(t, client.server.requests, 1)
}
