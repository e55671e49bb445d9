//go:build cluster

package tls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/topology/certificate"
	"warren/verify/traffic"
)

// TestTLSBetweenNodes deploys a stack whose nodes communicate over TLS. It checks that the nodes reject peers
// without a certificate from the stack's CA, and that the CLI tools work. No message may be lost while
// certificates are renewed, a leader is killed, and the nodes are restarted. Finally it switches the stack
// to plain text, which requires stopping all nodes, because a rolling restart cannot make that change.
//
//cluster:long
func TestTLSBetweenNodes(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:tls": "required", "warren:tlsInterNode": true})
	out := s.MustUp().AsAdministrator()
	c := livetest.Connect(t, out)
	livetest.WaitHealthyWithin(t, c, settleTimeout)

	t.Log("nodes reject peers without a certificate from the stack's CA")
	for _, node := range c.Nodes() {
		requireUntrustedPeersRejected(t, out, node.Name, distributionAddress(t, s, node.Container))
	}
	t.Log("rabbitmqctl works without extra options, and only over TLS")
	firstContainer := c.Nodes()[0].Container
	output, err := c.Run(t.Context(), firstContainer, "rabbitmqctl", "cluster_status")
	assert.NoError(t, err)
	assert.Contains(t, output, c.Nodes()[2].NodeName)
	_, err = c.Run(t.Context(), firstContainer, "env", "-u", "RABBITMQ_CTL_ERL_ARGS", "rabbitmqctl", "-t", "10",
		"status")
	assert.Error(t, err)

	t.Log("certificates are renewed while messages flow")
	before := interNodeSerials(t, s, c)
	started := startTimes(t, s)
	verdict := underTraffic(t, c, func() {
		// Any change to this arbitrary string renews all certificates.
		s.Configure(map[string]any{"warren:tlsRenew": "a second time"})
		s.MustUp()
	})
	assert.Zero(t, verdict.Lost.Count)
	assert.Equal(t, started, startTimes(t, s), "no node and no HAProxy was restarted")
	for name, after := range interNodeSerials(t, s, c) {
		assert.NotEqual(t, before[name], after, "%s has the new certificate", name)
	}

	t.Log("a leader is killed and restarted while messages flow, followed by a rolling restart")
	verdict = underTraffic(t, c, func() {
		q, err := c.Queue(t.Context(), traffic.VHost, queue)
		require.NoError(t, err)
		leader, err := c.Node(q.Leader)
		require.NoError(t, err)
		require.NoError(t, c.Kill(t.Context(), leader.Container))
		require.NoError(t, c.Start(t.Context(), leader.Container))
		livetest.WaitHealthyWithin(t, c, settleTimeout)
		// Changing a node setting causes the rolling restart.
		s.Configure(map[string]any{"warren:heartbeatSeconds": 30})
		s.MustUp()
	})
	assert.Zero(t, verdict.Lost.Count)
	livetest.WaitHealthyWithin(t, c, settleTimeout)

	t.Log("turning inter-node TLS off is refused until all nodes are stopped")
	started = startTimes(t, s)
	s.Configure(map[string]any{"warren:tlsInterNode": false})
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "cannot connect to nodes without it")
	assert.Equal(t, started, startTimes(t, s), "no container may have been restarted")
	publishBacklog(t, out)
	requireBacklog(t, c)
	var wg sync.WaitGroup
	for _, node := range c.Nodes() {
		wg.Go(func() { assert.NoError(t, c.Stop(t.Context(), node.Container, settleTimeout)) })
	}
	wg.Wait()
	s.MustUp()
	livetest.WaitHealthyWithin(t, c, settleTimeout)
	requireBacklog(t, c)
	// The distribution port now uses plain text, so a TLS handshake must fail.
	assert.Error(t,
		handshake(t, distributionAddress(t, s, firstContainer), &tls.Config{InsecureSkipVerify: true}))
	_, err = c.Run(t.Context(), firstContainer, "rabbitmqctl", "cluster_status")
	assert.NoError(t, err)
	s.Destroy()
	s.AssertNothingLeft()
}

// backlogSize is the number of messages that publishBacklog leaves in the queue.
const backlogSize = 10

// requireBacklog waits until the queue's statistics, which lag by a few seconds, show the messages from
// publishBacklog.
func requireBacklog(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	hasBacklog := func(ctx context.Context) error {
		q, err := c.Queue(ctx, traffic.VHost, queue)
		if err != nil {
			return err
		}
		if q.Messages != backlogSize {
			return fmt.Errorf("the queue contains %d messages", q.Messages)
		}
		return nil
	}
	require.NoError(t, wait.Within(t.Context(), settleTimeout, time.Second, "the messages", hasBacklog))
}

// publishBacklog publishes messages that stay in the queue.
func publishBacklog(t *testing.T, out topology.Outputs) {
	t.Helper()
	producer, err := clients.NewProducer(out.AMQPURLs, clients.WithTLSConfig(tlsConfig(t, out)))
	require.NoError(t, err)
	for range backlogSize {
		require.NoError(t, producer.Publish(t.Context(), clients.Message{RoutingKey: queue, Body: []byte("kept")}))
	}
	require.NoError(t, producer.Close(t.Context()))
}

// distributionAddress returns the address at which this machine reaches the Erlang distribution port of a
// node's container.
func distributionAddress(t *testing.T, s *livestack.Stack, container string) string {
	t.Helper()
	details, err := s.Docker.Inspect(t.Context(), container)
	require.NoError(t, err)
	for _, network := range details.NetworkSettings.Networks {
		return net.JoinHostPort(network.IPAddress.String(), strconv.Itoa(topology.DistributionPort))
	}
	require.Fail(t, "no network", container)
	return ""
}

// requireUntrustedPeersRejected requires that a node's Erlang distribution port rejects plain text, a peer
// without a certificate, and a peer with a certificate from a CA other than the stack's.
func requireUntrustedPeersRejected(t *testing.T, out topology.Outputs, name, address string) {
	t.Helper()
	// The greeting is the first message of the plain-text Erlang distribution handshake. It consists of a
	// two-byte length, the tag "N", the fixed fields below, and a node name. The fixed fields are the
	// capability flags (8 bytes), the creation number (4 bytes) and the length of the name (2 bytes).
	const fixedFields = "\x00\x00\x00\x0d\x07\xdf\x7f\xbd\x00\x00\x00\x01\x00\x01"
	greeting := fmt.Sprintf("\x00%cN%s%s", len("N")+len(fixedFields)+len(name), fixedFields, name)
	// The only acceptable responses are none at all, or a TLS alert, which starts with the byte 21.
	if response := plainTextResponse(t, address, greeting); len(response) > 0 && response[0] != 21 {
		assert.Failf(t, "the port responds in plain text", "%s: %q", name, response)
	}
	config := tlsConfig(t, out)
	// Use TLS 1.2, because with TLS 1.3 the client's handshake completes before the server checks its
	// certificate.
	config.ServerName, config.MaxVersion = name, tls.VersionTLS12
	assert.Error(t, handshake(t, address, config), "without a certificate")
	otherCA, err := certificate.NewAuthority("another", time.Now())
	require.NoError(t, err)
	authority, err := certificate.ReadAuthority(otherCA)
	require.NoError(t, err)
	subject := certificate.Subject{Name: name, AltNames: []string{name}, Peer: true}
	pair, err := authority.Issue(subject, "", time.Now())
	require.NoError(t, err)
	peerCert, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	require.NoError(t, err)
	config.Certificates = []tls.Certificate{peerCert}
	assert.Error(t, handshake(t, address, config), "with a certificate from another CA")
}

// interNodeSerials returns the serial number of the certificate that each node presents to other nodes.
func interNodeSerials(t *testing.T, s *livestack.Stack, c *cluster.Cluster) map[string]string {
	t.Helper()
	serials := map[string]string{}
	for _, node := range c.Nodes() {
		config := tlsConfig(t, c.Outputs())
		config.ServerName = node.Name
		// Capture the node's certificate during the handshake, because the node then rejects this client, which
		// has no certificate.
		config.VerifyConnection = func(state tls.ConnectionState) error {
			serials[node.Name] = state.PeerCertificates[0].SerialNumber.String()
			_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{
				Roots: config.RootCAs, DNSName: node.Name, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
			})
			assert.NoError(t, err, node.Name)
			return nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), responseTimeout)
		dialer := tls.Dialer{Config: config}
		conn, err := dialer.DialContext(ctx, "tcp", distributionAddress(t, s, node.Container))
		cancel()
		if err == nil {
			_ = conn.Close()
		}
		require.Contains(t, serials, node.Name, "%v", err)
	}
	return serials
}
