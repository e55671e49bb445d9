//go:build cluster

package tls

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/engine"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/topology/certificate"
	"warren/verify/checker"
	"warren/verify/traffic"
)

const (
	// settleTimeout is how long a cluster on a busy machine may take to become healthy. It is also how long
	// messages may take to arrive.
	settleTimeout = 2 * time.Minute
	// responseTimeout is how long a port may take to respond.
	responseTimeout = 5 * time.Second
	// queue is the queue that receives the test traffic.
	queue = "tls"
	// messagesPerSecond is the number of messages per second for each producer. There is one producer for each
	// path, which is a way to connect: through the load balancer, to any node, or to one particular node.
	messagesPerSecond = 20
	// maxGap is the longest acceptable time without a confirm while certificates are renewed. It is generous,
	// at three times the longest gap that was measured on a machine with a load average of 12 per core.
	// TestOnlyTLS also requires that no connection is closed, which is the stricter check.
	maxGap = 3 * time.Second
)

// TestOnlyTLS deploys a stack that requires TLS, checks it from the perspective of clients, and renews its
// certificates.
//
//cluster:long
func TestOnlyTLS(t *testing.T) {
	clientCA := newClientCA(t)
	s := livestack.New(t, map[string]any{
		"warren:tls": "required", "warren:tlsClientCaCertificate": clientCA.Chain, "warren:monitoring": true,
	})
	out := s.MustUp().AsAdministrator()
	c := livetest.Connect(t, out)
	livetest.WaitHealthyWithin(t, c, settleTimeout)

	t.Log("every published port accepts TLS, and none accepts plain text")
	ports := publishedPorts(t, s)
	assert.Len(t, ports, 2*len(out.Nodes)+3+2,
		"expected two ports per node, three for HAProxy and two for monitoring")
	for name, port := range ports {
		requireOnlyTLS(t, out, name, port)
	}

	t.Log("clients reject invalid server certificates, and report why")
	requireVerificationFailures(t, out)
	t.Log("clients log in with certificates, and anonymous logins are rejected")
	requireClientCertificates(t, c, out, clientCA)
	requireNoAnonymous(t, out)
	t.Log("openssl and pika connect")
	requireOpenSSL(t, out)
	requirePika(t, out)
	t.Log("the doctor reads the management API, the statistics and the spread of connections over TLS")
	spread, err := doctor.MeasureSpread(t.Context(), c)
	require.NoError(t, err)
	assert.Len(t, spread.Nodes, len(out.Nodes))

	t.Log("certificates are renewed under traffic, without affecting clients")
	started := startTimes(t, s)
	before := certificateSerials(t, c)
	connection, lost := holdConnection(t, out)
	verdict := underTraffic(t, c, func() {
		s.Configure(map[string]any{"warren:tlsRenew": "a second time"})
		s.MustUp()
	})
	assert.Zero(t, lost.Load(), "connections that were closed")
	_, err = connection.Channel()
	assert.NoError(t, err, "an existing connection must stay open")
	assert.Equal(t, started, startTimes(t, s), "no node and no HAProxy was restarted")
	for name, after := range certificateSerials(t, c) {
		assert.NotEqual(t, before[name], after, "%s has the new certificate", name)
	}
	assert.Zero(t, verdict.Lost.Count, "messages that were confirmed and did not arrive")
	assert.Less(t, verdict.Overall.Confirms.Longest.Length(), maxGap, "longest time without a confirm")
	for name, port := range publishedPorts(t, s) {
		requireOnlyTLS(t, out, name, port)
	}
	s.Destroy()
	s.AssertNothingLeft()
}

// publishedPorts returns the host addresses of the ports that the stack's containers publish, keyed by
// container name and container port.
func publishedPorts(t *testing.T, s *livestack.Stack) map[string]string {
	t.Helper()
	containers, err := s.Docker.Running(t.Context(), engine.OfStack(s.Cluster))
	require.NoError(t, err)
	ports := map[string]string{}
	for _, c := range containers {
		for _, p := range c.Ports {
			if p.PublicPort != 0 {
				address := net.JoinHostPort(p.IP.String(), strconv.Itoa(int(p.PublicPort)))
				ports[fmt.Sprintf("%s:%d", strings.TrimPrefix(c.Names[0], "/"), p.PrivatePort)] = address
			}
		}
	}
	return ports
}

// httpsRequiredResponse is how a Go server's response to a plain HTTP request on an HTTPS port begins.
const httpsRequiredResponse = "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS " +
	"server."

// requireOnlyTLS requires that a port accepts TLS 1.2 and 1.3, and does not accept older versions, plain
// HTTP or plain AMQP.
func requireOnlyTLS(t *testing.T, out topology.Outputs, name, address string) {
	t.Helper()
	for _, greeting := range []string{"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", "AMQP\x00\x00\x09\x01"} {
		response := plainTextResponse(t, address, greeting)
		// A TLS alert starts with the byte 21. An empty response is also acceptable.
		if len(response) > 0 && response[0] != 21 && !strings.HasPrefix(string(response), httpsRequiredResponse) {
			assert.Failf(t, "the port responds in plain text", "%s responds to %q with %q", name, greeting, response)
		}
	}
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		config := tlsConfig(t, out)
		config.MinVersion, config.MaxVersion = version, version
		assert.NoErrorf(t, handshake(t, address, config), "%s, %s", name, tls.VersionName(version))
	}
	config := tlsConfig(t, out)
	config.MinVersion, config.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
	assert.Errorf(t, handshake(t, address, config), "%s accepts an obsolete TLS version", name)
}

// plainTextResponse sends a greeting to a port without TLS, and returns the start of the response.
func plainTextResponse(t *testing.T, address, greeting string) []byte {
	t.Helper()
	conn, err := net.DialTimeout("tcp", address, responseTimeout)
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(responseTimeout)))
	if _, err := conn.Write([]byte(greeting)); err != nil {
		return nil
	}
	response := make([]byte, 256)
	n, _ := conn.Read(response) // The server may close the connection immediately.
	return response[:n]
}

func tlsConfig(t *testing.T, out topology.Outputs) *tls.Config {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	require.NotNil(t, config)
	return config
}

func handshake(t *testing.T, address string, config *tls.Config) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), responseTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// requireVerificationFailures requires that clients reject every endpoint, and report the reason, if they
// expect a different CA or host name, or if the certificate has expired by their clock.
func requireVerificationFailures(t *testing.T, out topology.Outputs) {
	t.Helper()
	otherCA, err := certificate.NewAuthority("another", time.Now())
	require.NoError(t, err)
	otherRoots := x509.NewCertPool()
	require.True(t, otherRoots.AppendCertsFromPEM([]byte(otherCA.Chain)))
	for name, test := range map[string]struct {
		change  func(*tls.Config)
		wantErr string
	}{
		"wrong CA": {func(c *tls.Config) { c.RootCAs = otherRoots }, "unknown authority"},
		"wrong name": {func(c *tls.Config) {
			c.ServerName = "elsewhere.example.com"
		}, "not elsewhere.example.com"},
		"expired": {func(c *tls.Config) {
			c.Time = func() time.Time {
				return time.Now().Add(2 * certificate.Lifetime)
			}
		}, "expired"},
	} {
		config := tlsConfig(t, out)
		test.change(config)
		for _, endpoint := range append([]string{out.AMQPURL}, out.AMQPURLs...) {
			_, err := amqp.DialTLS(endpoint, config)
			require.Error(t, err, name)
			assert.ErrorContains(t, err, test.wantErr, name)
		}
		producer, err := clients.NewProducer([]string{out.AMQPURL}, clients.WithTLSConfig(config))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), responseTimeout)
		err = producer.Publish(ctx, clients.Message{RoutingKey: "tls"})
		cancel()
		assert.ErrorContains(t, err, test.wantErr, name)
		require.NoError(t, producer.Close(t.Context()))
	}
}

// writeCA writes the stack's CA certificate to a file, and returns its path.
func writeCA(t *testing.T, out topology.Outputs) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(file, []byte(out.CACertificate), 0o600))
	return file
}

// requireOpenSSL requires that openssl accepts the certificates on the load balancer's ports and on two
// ports of the nodes, by address and by name. It must reject them for a wrong name.
func requireOpenSSL(t *testing.T, out topology.Outputs) {
	t.Helper()
	ca := writeCA(t, out)
	for _, port := range []int{
		out.LoadBalancer.AMQPPort, out.LoadBalancer.ManagementPort, out.LoadBalancer.StatsPort,
		out.Nodes[0].AMQPPort, out.Nodes[1].ManagementPort,
	} {
		for _, verifyOption := range []string{"-verify_ip=127.0.0.1", "-verify_hostname=localhost"} {
			flag, value, _ := strings.Cut(verifyOption, "=")
			output, err := openssl(t, ca, port, flag, value)
			assert.NoErrorf(t, err, "port %d: %s", port, output)
			assert.Containsf(t, output, "Verify return code: 0 (ok)", "port %d", port)
		}
		output, err := openssl(t, ca, port, "-verify_hostname", "elsewhere.example.com")
		assert.Errorf(t, err, "port %d: %s", port, output)
		// The first letter of "hostname" is omitted, so that either capitalization matches.
		assert.Containsf(t, output, "ostname mismatch", "port %d", port)
	}
}

func openssl(t *testing.T, caFile string, port int, flags ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*responseTimeout)
	defer cancel()
	args := append([]string{
		"s_client", "-connect", fmt.Sprintf("127.0.0.1:%d", port), "-CAfile", caFile, "-verify_return_error",
	}, flags...)
	command := exec.CommandContext(ctx, "openssl", args...)
	command.Stdin = strings.NewReader("")
	output, err := command.CombinedOutput()
	return string(output), err
}

// requirePika requires that pika, the most common Python client, can publish a message with a confirm and
// receive it again. It must succeed with the stack's CA, and fail without it.
func requirePika(t *testing.T, out topology.Outputs) {
	t.Helper()
	const script = `
import os, ssl, pika
context = ssl.create_default_context(cafile=os.environ["CA"] or None)
parameters = pika.URLParameters(os.environ["AMQP_URL"])
parameters.ssl_options = pika.SSLOptions(context, parameters.host)
connection = pika.BlockingConnection(parameters)
channel = connection.channel()
channel.confirm_delivery()
channel.queue_declare("pika", durable=True, arguments={"x-queue-type": "quorum"})
channel.basic_publish("", "pika", b"over TLS", mandatory=True)
_, _, body = next(channel.consume("pika", inactivity_timeout=20, auto_ack=True))
print(body.decode())
channel.queue_delete("pika")
connection.close()
`
	python := ""
	for _, candidate := range []string{"python3", "/usr/bin/python3"} {
		// Debian's pika package is only visible to Debian's own interpreter.
		if exec.CommandContext(t.Context(), candidate, "-c", "import pika").Run() == nil {
			python = candidate
			break
		}
	}
	require.NotEmpty(t, python, "no Python has pika: install it with `apt-get install python3-pika`")
	run := func(ca string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		command := exec.CommandContext(ctx, python, "-c", script)
		command.Env = append(os.Environ(), "CA="+ca, "AMQP_URL="+out.AMQPURL)
		var output bytes.Buffer
		command.Stdout, command.Stderr = &output, &output
		err := command.Run()
		return output.String(), err
	}
	output, err := run(writeCA(t, out))
	assert.NoError(t, err, output)
	assert.Contains(t, output, "over TLS")
	output, err = run("")
	assert.Error(t, err)
	assert.Contains(t, output, "CERTIFICATE_VERIFY_FAILED")
}

// startTimes maps the IDs of the node and HAProxy containers to their start times.
func startTimes(t *testing.T, s *livestack.Stack) map[string]string {
	t.Helper()
	times := map[string]string{}
	for _, role := range []string{topology.RoleNode, topology.RoleLoadBalancer} {
		containers, err := s.Docker.Running(t.Context(), engine.Labeled(
			topology.StackLabel(s.Cluster), topology.RoleLabel(role)))
		require.NoError(t, err)
		for _, c := range containers {
			details, err := s.Docker.Inspect(t.Context(), c.ID)
			require.NoError(t, err)
			times[c.ID] = details.State.StartedAt
		}
	}
	require.Len(t, times, 4, "expected three nodes and HAProxy")
	return times
}

// certificateSerials returns the serial number of the certificate that each node and load balancer
// presents.
func certificateSerials(t *testing.T, c *cluster.Cluster) map[string]string {
	t.Helper()
	serials := map[string]string{}
	for _, node := range c.Nodes() {
		chain, err := c.CertificateOf(t.Context(), node)
		require.NoError(t, err, node.Name)
		serials[node.Name] = chain[0].SerialNumber.String()
	}
	for _, balancer := range c.LoadBalancers() {
		chain, err := c.CertificateOfBalancer(t.Context(), balancer)
		require.NoError(t, err, balancer.Container)
		serials[balancer.Container] = chain[0].SerialNumber.String()
	}
	return serials
}

// holdConnection opens a connection through the load balancer. The returned counter is incremented if the
// connection is closed unexpectedly.
func holdConnection(t *testing.T, out topology.Outputs) (*amqp.Connection, *atomic.Int32) {
	t.Helper()
	u, err := url.Parse(out.AMQPURL)
	require.NoError(t, err)
	connection, err := amqp.DialTLS(u.String(), tlsConfig(t, out))
	require.NoError(t, err)
	var lost atomic.Int32
	closed := connection.NotifyClose(make(chan *amqp.Error, 1))
	go func() {
		if err := <-closed; err != nil {
			lost.Add(1)
		}
	}()
	t.Cleanup(func() {
		if err := connection.Close(); !errors.Is(err, amqp.ErrClosed) {
			assert.NoError(t, err)
		}
	})
	return connection, &lost
}

// underTraffic runs an action while messages flow over all paths. It requires that every message arrives,
// and returns the checker's result.
func underTraffic(t *testing.T, c *cluster.Cluster, action func()) checker.Result {
	t.Helper()

	require.NoError(t, traffic.Queue{Name: queue, Type: "quorum", Replicas: 3}.Declare(t.Context(), c))
	h, missing, err := traffic.Background{
		Config: traffic.Config{
			Queue: queue, Paths: traffic.Paths(c.Outputs()), Rate: messagesPerSecond, Size: 256, TLS: c.TLS(),
		},
		Name: "renewed certificates", After: time.Second, Timeout: settleTimeout, Drain: settleTimeout,
	}.Do(t.Context(), func() error {
		action()
		return nil
	})
	require.NoError(t, err)
	assert.Zero(t, missing, "messages that did not arrive")
	verdict := checker.Check(h, nil)
	t.Logf("%d confirmed, %d lost, longest gap %v in confirms and %v in deliveries", verdict.Confirmed,
		verdict.Lost.Count, verdict.Overall.Confirms.Longest.Length().Round(time.Millisecond),
		verdict.Overall.Deliveries.Longest.Length().Round(time.Millisecond))
	return verdict
}
