//go:build cluster

package hosts

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// responseTimeout is how long a port may take to respond.
const responseTimeout = 5 * time.Second

// plainTextBalancerPorts are the default AMQP, management and statistics ports of a load balancer on several
// hosts. The outputs of a stack with TLS list only the TLS ports.
var plainTextBalancerPorts = []int{5670, 15670, topology.StatsPort}

// TestHostsWithTLSOnly deploys a three-host stack that requires TLS, and renews its certificates. It then
// allows plain-text connections, and forbids them again. Each of these two changes causes a rolling
// restart.
//
//cluster:long
func TestHostsWithTLSOnly(t *testing.T) {
	_, hosts := newLab(t, "tls", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil, "warren:tls": "required"})
	c := livetest.Connect(t, s.MustUp())
	s.UpExpectingNoChanges()
	requireTLS(t, c, false)

	for _, step := range []struct {
		name            string
		change          map[string]any
		restartsNodes   bool
		allowsPlainText bool
	}{
		{"the certificates are renewed", map[string]any{"warren:tlsRenew": "a second time"}, false, false},
		{"plain text is allowed", map[string]any{"warren:tls": "optional"}, true, true},
		{"plain text is disabled on a running stack", map[string]any{"warren:tls": "required"}, true, false},
	} {
		t.Log(step.name)
		before := nodeContainerIDs(t, c, "h1", "h2", "h3")
		start := time.Now()
		s.Configure(step.change)
		s.MustUp()
		t.Logf("deployed after %.0f s", time.Since(start).Seconds())
		for name, id := range nodeContainerIDs(t, c, "h1", "h2", "h3") {
			assert.Equal(t, step.restartsNodes, id != before[name], "%s: whether %s was replaced", step.name, name)
		}
		requireTLS(t, c, step.allowsPlainText)
	}
	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// requireTLS requires that the cluster is healthy and serves clients over TLS on every endpoint. The
// plain-text client ports on the hosts must be open if and only if allowsPlainText is true.
func requireTLS(t *testing.T, c *cluster.Cluster, allowsPlainText bool) {
	t.Helper()
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
	status, err := doctor.Observe(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, failures(status))
	config := c.TLS()
	require.NotNil(t, config)
	out := c.Outputs()
	for i, from := range append(out.BalancedAMQPURLs, out.AMQPURLs...) {
		to := out.AMQPURLs[i%len(out.AMQPURLs)]
		require.NoError(t, wait.Within(t.Context(), detectionTimeout, time.Second, "a message over TLS",
			func(ctx context.Context) error { return publishAndGet(ctx, config, from, to) }))
	}
	for _, balancer := range out.LoadBalancers {
		requireBalancerReachesAllNodes(t, out, config, balancer)
	}

	for _, host := range out.Hosts {
		requireMetrics(t, config, host.Address, topology.PrometheusPort, topology.PrometheusTLSPort)
		ports := []int{topology.AMQPPort, topology.ManagementPort}
		for _, b := range out.LoadBalancers {
			if b.Host == host.Name {
				requireMetrics(t, config, host.Address, topology.BalancerMetricsPort, topology.BalancerMetricsTLSPort)
				ports = append(ports, plainTextBalancerPorts...)
			}
		}
		for _, port := range ports {
			address := net.JoinHostPort(host.Address, strconv.Itoa(port))
			conn, err := net.DialTimeout("tcp", address, responseTimeout)
			assert.Equal(t, allowsPlainText, err == nil, "whether %s accepts plain text: %v", address, err)
			if err == nil {
				_ = conn.Close()
			}
		}
	}
}

// requireMetrics requires that a host publishes metrics over TLS, and not in plain text.
func requireMetrics(t *testing.T, config *tls.Config, host string, plainPort, tlsPort int) {
	t.Helper()
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(host, strconv.Itoa(plainPort)), responseTimeout)
	if !assert.Error(t, err, "%s publishes metrics in plain text at port %d", host, plainPort) {
		_ = conn.Close()
	}
	client := http.Client{Timeout: 2 * responseTimeout,
		Transport: &http.Transport{TLSClientConfig: config.Clone(), DisableKeepAlives: true}}
	response, err := client.Get("https://" + net.JoinHostPort(host, strconv.Itoa(tlsPort)) + "/metrics")
	if assert.NoError(t, err) {
		assert.Equal(t, http.StatusOK, response.StatusCode)
		assert.NoError(t, response.Body.Close())
	}
}

// publishAndGet publishes a message through one endpoint, waits for the confirm, and gets a message through
// another endpoint.
func publishAndGet(ctx context.Context, config *tls.Config, publishURL, getURL string) error {
	dial := func(url string) (*amqp.Connection, error) {
		return amqp.DialConfig(url,
			amqp.Config{TLSClientConfig: config.Clone(), Dial: amqp.DefaultDial(responseTimeout)})
	}

	producer, err := dial(publishURL)
	if err != nil {
		return err
	}
	defer producer.Close()
	channel, err := producer.Channel()
	if err != nil {
		return err
	}
	_, err = channel.QueueDeclare(replicatedQueue, true, false, false, false,
		amqp.Table{"x-queue-type": "quorum"})
	if err != nil {
		return err
	}
	if err := channel.Confirm(false); err != nil {
		return err
	}
	deferred, err := channel.PublishWithDeferredConfirmWithContext(ctx, "", replicatedQueue, true, false,
		amqp.Publishing{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*responseTimeout)
	defer cancel()
	confirmed, err := deferred.WaitContext(ctx)
	if err != nil {
		return err
	}
	if !confirmed {
		return errors.New("the message was rejected")
	}

	consumer, err := dial(getURL)
	if err != nil {
		return err
	}
	defer consumer.Close()
	channel, err = consumer.Channel()
	if err != nil {
		return err
	}
	_, received, err := channel.Get(replicatedQueue, true)
	if err != nil {
		return err
	}
	if !received {
		return errors.New("the queue is empty")
	}
	return nil
}

// requireBalancerReachesAllNodes requires that a load balancer forwards management API requests to every
// node.
func requireBalancerReachesAllNodes(
	t *testing.T, out topology.Outputs, config *tls.Config, balancer topology.LoadBalancerOutput,
) {
	t.Helper()
	client := http.Client{Timeout: 2 * responseTimeout,
		Transport: &http.Transport{TLSClientConfig: config.Clone(), DisableKeepAlives: true}}
	address := ""
	for _, host := range out.Hosts {
		if host.Name == balancer.Host {
			address = net.JoinHostPort(host.Address, strconv.Itoa(balancer.ManagementPort))
		}
	}
	responders := map[string]bool{}
	require.NoError(t, wait.Within(t.Context(), detectionTimeout, 100*time.Millisecond,
		"responses from all nodes through "+balancer.Container, func(ctx context.Context) error {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/api/overview", nil)
			if err != nil {
				return err
			}
			request.SetBasicAuth(out.Username, out.Password)
			response, err := client.Do(request)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			var overview struct{ Node string }
			if err := json.NewDecoder(response.Body).Decode(&overview); err != nil {
				return fmt.Errorf("%s: %w", response.Status, err)
			}
			responders[overview.Node] = true
			if len(responders) < len(out.Nodes) {
				return fmt.Errorf("only %v have responded", responders)
			}
			return nil
		}))
}
