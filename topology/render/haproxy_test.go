package render_test

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

func TestHAProxyQuote(t *testing.T) {
	assert.Equal(t, `'a b"$x\'`, render.HAProxyQuote(`a b"$x\`))
	assert.Equal(t, `'it'\''s'`, render.HAProxyQuote("it's"))
	assert.Equal(t, `''`, render.HAProxyQuote(""))
}

func TestStatisticsPageIsReadOnlyAndRequiresAPassword(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	conf := render.HAProxyConf(c.Balancers()[0], topology.Secrets{AdminPassword: "a", StatsPassword: "s"})
	assert.Contains(t, conf, "stats auth 'admin:s'")
	assert.NotContains(t, conf, "stats admin")
}

// Health checks must not use RabbitMQ's API, which requires a password and gets slower as the number of
// queues grows.
func TestHealthChecksDoNotUseTheManagementAPI(t *testing.T) {
	for _, image := range []string{"rabbitmq:3.10", "rabbitmq:4.3"} {
		c, err := stackconfig.New("dev", topology.Config{Image: image})
		require.NoError(t, err)
		conf := render.HAProxyConf(c.Balancers()[0], sampleSecrets)
		assert.NotContains(t, conf, "/api/")
		assert.NotContains(t, conf, "Authorization")
		for _, uri := range regexp.MustCompile(`http-check send .* uri (\S+)`).FindAllStringSubmatch(conf, -1) {
			assert.Contains(t, []string{topology.AlivePath, topology.TakeoverPath}, uri[1])
		}
	}
}

// With TLS, HAProxy serves its metrics only over TLS. It listens on the plain-text metrics port only if the
// stack has a virtual address, because keepalived's health check needs that port.
func TestMetricsOfHAProxyOverTLS(t *testing.T) {
	metricsSection := func(config topology.Config) string {
		c, err := stackconfig.New("dev", config)
		require.NoError(t, err)
		_, text, found := strings.Cut(render.HAProxyConf(c.Balancers()[0], sampleSecrets), "\nlisten metrics\n")
		require.True(t, found)
		return text
	}
	const plainTextBind = "    bind :8405\n"
	assert.Contains(t, metricsSection(topology.Config{}), plainTextBind)
	assert.NotContains(t, metricsSection(topology.Config{TLS: topology.TLSOptional}), plainTextBind)
	withVirtualAddress := metricsSection(topology.Config{
		TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c"), VirtualAddress: "192.0.2.99",
	})
	assert.Contains(t, withVirtualAddress, plainTextBind)
	// ssl_fc is HAProxy's condition for a TLS connection, so the plain-text port does not serve the metrics.
	assert.Contains(t, withVirtualAddress, "prometheus-exporter if { path /metrics } { ssl_fc }\n")
}

// If TLS is required, all traffic between a load balancer and the nodes on other hosts must use TLS.
func TestHAProxyReachesOtherHostsOverTLS(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{
		TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c"),
		TLSNames: []string{"192.0.2.9", "mq.example.com"},
	})
	require.NoError(t, err)
	conf := render.HAProxyConf(c.Balancers()[0], sampleSecrets)
	// Find the server lines for the node on the second host, 192.0.2.2, and capture the port and the options
	// of each.
	servers := regexp.MustCompile(`(?m)^    server \S+ 192\.0\.2\.2:(\d+)(.*)$`).FindAllStringSubmatch(conf, -1)
	require.Len(t, servers, 9, "two servers each for AMQP and management, and five that are only checked")
	for _, server := range servers {
		// 15772 and 5772 are the published TLS ports for management and AMQP.
		if server[1] == "15772" {
			assert.Contains(t, server[2], " verify required ca-file /var/lib/warren/ca.pem sni str(mq.example.com) ")
		} else if server[1] != strconv.Itoa(topology.AgentPort) {
			assert.Equal(t, "5772", server[1])
		}
	}
	assert.Contains(t, conf, "server rabbit1 rabbit1:15672 track",
		"a node on the same host is reached in plain text")
	assert.NotContains(t, conf, "http-check connect port 5672", "no host publishes the plain-text port")
}

// With both settings, HAProxy 3.2 leaves new clients waiting in its queue although a backup server is up.
func TestLeastConnectionsIsNotCombinedWithAllBackups(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{
		TLS: topology.TLSOptional, Plugins: []string{"rabbitmq_mqtt", "rabbitmq_stream"},
	})
	require.NoError(t, err)
	for section := range strings.SplitSeq(render.HAProxyConf(c.Balancers()[0], sampleSecrets), "\nlisten ") {
		if strings.Contains(section, "\n    balance leastconn\n") {
			assert.NotContains(t, section, "\n    option allbackups\n")
		}
	}
}
