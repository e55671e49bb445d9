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

const (
	// answerTimeout is how long a port may take to answer.
	answerTimeout = 5 * time.Second
)

// TestHostsWithTLSOnly brings up a stack on three hosts whose clients must use TLS, and renews its
// certificates. Then it allows plain text and closes it again, which rolls the nodes each time.
func TestHostsWithTLSOnly(t *testing.T) {
	_, hosts := newLab(t, "tls", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil, "warren:tls": "required"})
	c := livetest.Connect(t, s.MustUp())
	s.Unchanged()
	requireTLS(t, c, false)

	for _, step := range []struct {
		name   string
		change map[string]any
		rolls  bool
		plain  bool
	}{
		{"other certificates", map[string]any{"warren:tlsRenew": "a second time"}, false, false},
		{"plain text is allowed", map[string]any{"warren:tls": "optional"}, true, true},
		{"plain text is closed on a running stack", map[string]any{"warren:tls": "required"}, true, false},
	} {
		t.Log(step.name)
		before, start := nodesOf(t, c, "h1", "h2", "h3"), time.Now()
		s.Configure(step.change)
		s.MustUp()
		t.Logf("deployed after %.0f s", time.Since(start).Seconds())
		for name, id := range nodesOf(t, c, "h1", "h2", "h3") {
			assert.Equal(t, step.rolls, id != before[name], "%s: %s is another container", step.name, name)
		}
		requireTLS(t, c, step.plain)
	}
	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// requireTLS requires that the cluster is healthy and serves clients over TLS by all ways, and that clients'
// ports on the hosts' addresses answer in plain text only if they may.
func requireTLS(t *testing.T, c *cluster.Cluster, plain bool) {
	t.Helper()
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStall))
	status, err := doctor.Observe(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, failures(status))
	config := c.TLS()
	require.NotNil(t, config)
	out := c.Outputs()
	for i, from := range append(out.BalancedAMQPURLs, out.AMQPURLs...) {
		to := out.AMQPURLs[i%len(out.AMQPURLs)]
		require.NoError(t, wait.Within(t.Context(), noticeLimit, time.Second, "a message over TLS",
			func(ctx context.Context) error { return exchange(ctx, config, from, to) }))
	}
	for _, balancer := range out.LoadBalancers {
		requireAllNodes(t, out, config, balancer)
	}

	for _, host := range out.Hosts {
		requireMetrics(t, config, host.Address, topology.PrometheusPort, topology.PrometheusTLSPort)
		ports := []int{topology.AMQPPort, topology.ManagementPort}
		for _, b := range out.LoadBalancers {
			if b.Host == host.Name {
				requireMetrics(t, config, host.Address, topology.BalancerMetricsPort, topology.BalancerMetricsTLSPort)
				ports = append(ports, b.AMQPPort-livestack.TLSOffset, b.ManagementPort-livestack.TLSOffset,
					b.StatsPort-livestack.TLSOffset)
			}
		}
		for _, port := range ports {
			address := net.JoinHostPort(host.Address, strconv.Itoa(port))
			conn, err := net.DialTimeout("tcp", address, answerTimeout)
			assert.Equal(t, plain, err == nil, "%s answers in plain text: %v", address, err)
			if err == nil {
				_ = conn.Close()
			}
		}
	}
}

// requireMetrics requires that a host publishes metrics over TLS, and not in plain text.
func requireMetrics(t *testing.T, config *tls.Config, host string, plain, secure int) {
	t.Helper()
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(host, strconv.Itoa(plain)), answerTimeout)
	if !assert.Error(t, err, "%s publishes metrics in plain text at port %d", host, plain) {
		_ = conn.Close()
	}
	client := http.Client{Timeout: 2 * answerTimeout,
		Transport: &http.Transport{TLSClientConfig: config.Clone(), DisableKeepAlives: true}}
	response, err := client.Get("https://" + net.JoinHostPort(host, strconv.Itoa(secure)) + "/metrics")
	if assert.NoError(t, err) {
		assert.Equal(t, http.StatusOK, response.StatusCode)
		assert.NoError(t, response.Body.Close())
	}
}

// exchange publishes a message over an endpoint, waits for its confirm, and gets a message over another.
func exchange(ctx context.Context, config *tls.Config, from, to string) error {
	channelTo := func(url string) (*amqp.Connection, *amqp.Channel, error) {
		connection, err := amqp.DialConfig(url,
			amqp.Config{TLSClientConfig: config.Clone(), Dial: amqp.DefaultDial(answerTimeout)})
		if err != nil {
			return nil, nil, err
		}
		channel, err := connection.Channel()
		return connection, channel, errors.Join(err, ctx.Err())
	}
	producer, channel, err := channelTo(from)
	if producer != nil {
		defer producer.Close()
	}
	if err != nil {
		return err
	}
	_, err = channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	if err == nil {
		err = channel.Confirm(false)
	}
	if err != nil {
		return err
	}
	deferred, err := channel.PublishWithDeferredConfirmWithContext(ctx, "", queue, true, false,
		amqp.Publishing{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*answerTimeout)
	defer cancel()
	switch confirmed, err := deferred.WaitContext(ctx); {
	case err != nil:
		return err
	case !confirmed:
		return errors.New("the message was rejected")
	}
	consumer, channel, err := channelTo(to)
	if consumer != nil {
		defer consumer.Close()
	}
	if err != nil {
		return err
	}
	_, there, err := channel.Get(queue, true)
	if err == nil && !there {
		err = errors.New("the queue is empty")
	}
	return err
}

// requireAllNodes requires that a load balancer passes requests for the management interface to every node.
func requireAllNodes(
	t *testing.T, out topology.Outputs, config *tls.Config, balancer topology.LoadBalancerOutput,
) {
	t.Helper()
	client := http.Client{Timeout: 2 * answerTimeout,
		Transport: &http.Transport{TLSClientConfig: config.Clone(), DisableKeepAlives: true}}
	address := ""
	for _, host := range out.Hosts {
		if host.Name == balancer.Host {
			address = net.JoinHostPort(host.Address, strconv.Itoa(balancer.ManagementPort))
		}
	}
	answered := map[string]bool{}
	require.NoError(t, wait.Within(t.Context(), noticeLimit, 100*time.Millisecond,
		"answers of all nodes through "+balancer.Container, func(ctx context.Context) error {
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
			answered[overview.Node] = true
			if len(answered) < len(out.Nodes) {
				return fmt.Errorf("only %v have answered", answered)
			}
			return nil
		}))
}
