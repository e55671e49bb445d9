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

// far is a node on another host than the client, which is on that of rabbit1.
const far = "rabbit@rabbit2"

// abroad is a client on the first of three hosts. All addresses lead to one management API, which has TLS at
// the ports that a node publishes with TLS, and none elsewhere.
type abroad struct {
	*rabbitmq.Client
	server *server
	// asked are the addresses to which the client has connected.
	asked  []string
	folder string
}

func newAbroad(
	t *testing.T, config topology.Config, authority *certificate.Authority, names ...string,
) *abroad {
	t.Helper()
	config.TLS = topology.TLSOptional
	for _, n := range []string{"1", "2", "3"} {
		config.Hosts = append(config.Hosts,
			topology.Host{Name: "h" + n, Engine: "ssh://root@192.0.2." + n, Address: "192.0.2." + n})
	}
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	own, err := authority.Issue(certificate.Subject{Name: "rabbit2", Names: names}, "", time.Now())
	require.NoError(t, err)
	pair, err := tls.X509KeyPair([]byte(own.Chain), []byte(own.Key))
	require.NoError(t, err)

	a := &abroad{
		server: &server{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(), users: "[]"},
		folder: t.TempDir(),
	}
	plain, secure := httptest.NewServer(a.server), httptest.NewUnstartedServer(a.server)
	secure.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
	a.Client = rabbitmq.ForAgentWithFiles(cookie, &tools{server: a.server},
		func(ctx context.Context, network, address string) (net.Conn, error) {
			a.asked = append(a.asked, address)
			_, port, _ := net.SplitHostPort(address)
			to := plain
			switch port {
			case "15772", "5772", "15691":
				to = secure
			}
			return new(net.Dialer).DialContext(ctx, network, to.Listener.Addr().String())
		}, filepath.Join(a.folder, "reach.json"), filepath.Join(a.folder, "ca.pem"))
	a.write(t, "reach.json", render.Reach(cluster, cluster.Nodes[0].Host))
	a.write(t, "ca.pem", authority.Certificate)
	return a
}

func (a *abroad) write(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(a.folder, name), []byte(text), 0o600))
}

func authority(t *testing.T) *certificate.Authority {
	t.Helper()
	a, err := certificate.ReadAuthority(drawn(t))
	require.NoError(t, err)
	return a
}

func TestNodesOnOtherHostsAreAskedOverTLS(t *testing.T) {
	a := newAbroad(t, topology.Config{}, authority(t), "127.0.0.1")
	_, err := a.Users(t.Context(), far)
	require.NoError(t, err)
	assert.Equal(t, []string{"GET /api/users"}, a.server.requests)
	assert.True(t, a.Listens(t.Context(), far, topology.AMQPPort))
	_, err = a.Certificates(t.Context(), "rabbit2", topology.AMQPTLSPort)
	require.NoError(t, err)
	_, err = a.Raft(t.Context(), far)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbit2:15772", "rabbit2:5772", "rabbit2:5772", "rabbit2:15691"}, a.asked)

	a.asked = nil
	_, err = a.Users(t.Context(), node)
	require.NoError(t, err)
	assert.True(t, a.Listens(t.Context(), node, topology.AMQPPort))
	assert.True(t, a.Listens(t.Context(), far, topology.DistributionPort))
	_, err = a.Raft(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbit1:15672", "rabbit1:5672", "rabbit2:25672", "rabbit1:15692"}, a.asked,
		"those of the own host")
}

// Nothing is said to who may be somebody else, in TLS or in plain text.
func TestNodesOnOtherHostsMustProveWhoTheyAre(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		names  []string
		change func(*abroad)
		says   string
	}{
		"another address": {names: []string{"192.0.2.77"}, says: "not 127.0.0.1"},
		"another name": {config: topology.Config{TLSNames: []string{"mq.example.com"}},
			names: []string{"127.0.0.1", "other.example.com"}, says: "not mq.example.com"},
		"another authority": {names: []string{"127.0.0.1"},
			change: func(a *abroad) { a.write(t, "ca.pem", authority(t).Certificate) }, says: "unknown authority"},
		"no authority": {names: []string{"127.0.0.1"},
			change: func(a *abroad) { a.write(t, "ca.pem", "") }, says: "ca.pem has no certificate"},
		"no way": {names: []string{"127.0.0.1"},
			change: func(a *abroad) { a.write(t, "reach.json", "{") }, says: "how to reach nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAbroad(t, test.config, authority(t), test.names...)
			if test.change != nil {
				test.change(a)
			}
			_, err := a.Users(t.Context(), far)
			require.ErrorContains(t, err, test.says)
			assert.Empty(t, a.server.requests)
			assert.NotContains(t, a.asked, "rabbit2:15672")
		})
	}
}

// An agent outlives the authority that it knew first.
func TestAnotherAuthorityCountsAtOnce(t *testing.T) {
	own := authority(t)
	a := newAbroad(t, topology.Config{TLSNames: []string{"mq.example.com"}}, own, "mq.example.com")
	a.write(t, "ca.pem", authority(t).Certificate)
	_, err := a.Users(t.Context(), far)
	require.ErrorContains(t, err, "unknown authority")
	a.write(t, "ca.pem", own.Certificate)
	_, err = a.Users(t.Context(), far)
	require.NoError(t, err)
	assert.Len(t, a.server.requests, 1)
}
