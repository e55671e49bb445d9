package topology_test

import (
	"crypto/tls"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

var tlsSecrets = topology.Secrets{AdminPassword: "a", StatsPassword: "b", ErlangCookie: "c"}

// clusterWithTLS returns the default cluster with the given TLS mode.
func clusterWithTLS(t *testing.T, mode topology.TLS) *topology.Cluster {
	t.Helper()
	c, err := stackconfig.New("test", topology.Config{TLS: mode})
	require.NoError(t, err)
	return c
}

func TestPortsWithTLS(t *testing.T) {
	// hostPorts returns the published ports of the second node (AMQP and management), followed by those of the
	// load balancer (AMQP, management and statistics). Each TLS port is the plain-text port plus 100.
	hostPorts := func(c *topology.Cluster) (ports []int) {
		for _, p := range append(c.ClientPorts(c.Nodes[1]), c.LoadBalancerPorts()...) {
			ports = append(ports, p.HostPort)
		}
		return ports
	}
	assert.Equal(t, []int{5674, 15674, 5672, 15672, 8404}, hostPorts(clusterWithTLS(t, topology.TLSOff)))
	assert.Equal(t, []int{5674, 5774, 15674, 15774, 5672, 5671, 15672, 15671, 8404, 8504},
		hostPorts(clusterWithTLS(t, topology.TLSOptional)))
	assert.Equal(t, []int{5774, 15774, 5671, 15671, 8504}, hostPorts(clusterWithTLS(t, topology.TLSRequired)))
	multiHost, err := stackconfig.New("test",
		topology.Config{TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c")})
	require.NoError(t, err)
	// On several hosts, each node uses the ports that the first node uses on a single machine.
	assert.Equal(t, []int{5772, 15772, 5671, 15671, 8504}, hostPorts(multiHost))
	assert.NotContains(t, multiHost.InterHostPorts(), topology.AMQPPort)
	assert.NotContains(t, multiHost.InterHostPorts(), topology.ManagementPort)
}

// A multi-host stack publishes its metrics ports, because Prometheus may run on another host. If TLS is
// enabled, Prometheus uses the TLS ports. Keepalived's check needs the load balancer's plain-text metrics
// port, which is then published only on 127.0.0.1.
func TestMetricsPortsArePublishedOnlyWithHosts(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		// node is the metrics port that the nodes must publish.
		node int
		// want lists the load balancer's ports other than its client ports, each as "address:port
		// usedByOtherHosts". Its metrics port is 8405, or 8406 with TLS.
		want []string
	}{
		"one engine": {config: topology.Config{TLS: topology.TLSRequired}},
		"hosts": {topology.Config{Hosts: sampleHosts("a", "b", "c"),
			TLS: topology.TLSOff, VirtualAddress: "192.0.2.99"},
			topology.PrometheusPort, []string{"192.0.2.1:8405 true"}},
		"hosts with TLS": {topology.Config{Hosts: sampleHosts("a", "b", "c"), TLS: topology.TLSOptional},
			topology.PrometheusTLSPort, []string{"192.0.2.1:8406 true"}},
		"a virtual address with TLS": {topology.Config{Hosts: sampleHosts("a", "b", "c"),
			TLS: topology.TLSRequired, VirtualAddress: "192.0.2.99"},
			topology.PrometheusTLSPort, []string{"192.0.2.1:8406 true", "127.0.0.1:8405 false"}},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := stackconfig.New("test", test.config)
			require.NoError(t, err)
			var got []string
			clientPorts := len(c.LoadBalancerPorts())
			if c.VirtualAddress != "" {
				clientPorts *= 2
			}
			for _, p := range c.Balancers()[0].Ports()[clientPorts:] {
				got = append(got, fmt.Sprintf("%s:%d %t", p.Address, p.HostPort, p.UsedByOtherHosts))
			}
			assert.Equal(t, test.want, got)
			if c.HasHosts() {
				assert.Contains(t, c.InterHostPorts(), test.node)
				// Subtracting the expected metrics port from the sum of the two yields the other metrics port.
				assert.NotContains(t, c.InterHostPorts(),
					topology.PrometheusPort+topology.PrometheusTLSPort-test.node,
					"only one of the two metrics ports may be published")
			}
		})
	}
}

func TestOutputsWithTLS(t *testing.T) {
	for _, mode := range []topology.TLS{topology.TLSOptional, topology.TLSRequired} {
		c := clusterWithTLS(t, mode)
		out := c.Outputs(tlsSecrets)
		for _, url := range append([]string{out.AMQPURL, out.InternalAMQPURL}, out.AMQPURLs...) {
			assert.True(t, strings.HasPrefix(url, "amqps://"), mode)
		}
		assert.Equal(t, "https://127.0.0.1:15671", out.ManagementURL)
		assert.Equal(t, "https://127.0.0.1:8504/stats", out.StatsURL)
		assert.Equal(t, 5773, out.Nodes[0].AMQPPort)
		assert.Equal(t, 15773, out.Nodes[0].ManagementPort)
		assert.Equal(t, 8504, out.LoadBalancer.StatsPort)
		assert.Contains(t, c.UserOutput("app", "x", "/").AMQPURL, "amqps://")
	}
}

func TestNamesOfCertificates(t *testing.T) {
	c, err := stackconfig.New("test", topology.Config{TLS: topology.TLSRequired, BindAddress: "192.0.2.1",
		TLSNames: []string{"mq.example.com"}})
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbit1", "haproxy", "localhost", "127.0.0.1", "::1", "192.0.2.1",
		"mq.example.com"},
		c.CertificateNames("rabbit1"))
	assert.Equal(t, []string{"mq.example.com"}, c.ServerNames())
	assert.Equal(t, "mq.example.com", c.Outputs(tlsSecrets).TLSServerName)
	assert.Equal(t, []string{"127.0.0.1"}, clusterWithTLS(t, topology.TLSOptional).ServerNames())
}

// HAProxy verifies a node on another host by host name, never by IP address, so a custom certificate must
// include that name. ServerNames therefore adds the nodes' names if TLS is required and warren:tlsNames
// contains no host name.
func TestNamesBetweenHosts(t *testing.T) {
	for name, test := range map[string]struct {
		mode topology.TLS
		// names is the value of warren:tlsNames, and want is the expected result of ServerNames.
		names []string
		want  []string
	}{
		"plain text allowed": {topology.TLSOptional, nil, []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}},
		"no names": {topology.TLSRequired, nil,
			[]string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "rabbit1", "rabbit2", "rabbit3"}},
		"addresses": {topology.TLSRequired, []string{"192.0.2.9"},
			[]string{"192.0.2.9", "rabbit1", "rabbit2", "rabbit3"}},
		"a name": {topology.TLSRequired, []string{"192.0.2.9", "mq.example.com"},
			[]string{"192.0.2.9", "mq.example.com"}},
	} {
		c, err := stackconfig.New("test", topology.Config{TLS: test.mode, TLSNames: test.names,
			Hosts: sampleHosts("a", "b", "c")})
		require.NoError(t, err, name)
		assert.Equal(t, test.want, c.ServerNames(), name)
		for _, n := range c.Nodes {
			assert.Contains(t, c.CertificateNames(n.Name), c.BackendName(n), name)
		}
	}
}

func TestTLSConfigOfOutputs(t *testing.T) {
	config, err := topology.Outputs{}.TLSConfig()
	require.NoError(t, err)
	assert.Nil(t, config)
	_, err = topology.Outputs{CACertificate: "none"}.TLSConfig()
	require.ErrorContains(t, err, "caCertificate")
	pair, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	config, err = topology.Outputs{CACertificate: pair.Chain, TLSServerName: "mq.example.com"}.TLSConfig()
	require.NoError(t, err)
	assert.Equal(t, "mq.example.com", config.ServerName)
	assert.Equal(t, uint16(tls.VersionTLS12), config.MinVersion)
}
