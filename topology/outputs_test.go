package topology_test

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

func TestOutputsHaveTheExpectedKeys(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	text, err := json.Marshal(c.Outputs(sampleSecrets))
	require.NoError(t, err)
	var outputs map[string]any
	require.NoError(t, json.Unmarshal(text, &outputs))
	assert.Equal(t, []string{
		"amqpUrl", "amqpUrls", "application", "autoRepair", "balancedAmqpUrls", "connectionMax",
		"failureDetection", "internalAmqpUrl", "loadBalancer",
		"loadBalancers", "managementUrl", "managementUrls", "network", "nodes", "owner", "password", "protected",
		"rabbitmqSeries", "reconcileJob", "selfTest", "stack", "statsPassword", "statsUrl", "tls", "username",
		"users",
		"warrenVersion",
	}, slices.Sorted(maps.Keys(outputs)))
	assert.Equal(t, map[string]any{
		"name": "rabbit2", "nodeName": "rabbit@rabbit2", "container": "warren-dev-rabbit2", "type": "disc",
		"amqpPort": 5674.0, "managementPort": 15674.0, "joinJob": "warren-dev-rabbit2-join",
	}, outputs["nodes"].([]any)[1])
	assert.Equal(t, map[string]any{
		"container": "warren-dev-haproxy", "configJob": "warren-dev-haproxy-config",
		"amqpPort": 5672.0, "managementPort": 15672.0, "statsPort": 8404.0,
	}, outputs["loadBalancer"])
	assert.Equal(t, []any{outputs["loadBalancer"]}, outputs["loadBalancers"])
	assert.Equal(t, "dev", outputs["stack"])
	assert.Equal(t, "warren-dev-reconcile", outputs["reconcileJob"])
	assert.Equal(t, "warren-dev", outputs["network"])
	assert.Equal(t, "http://127.0.0.1:15672", outputs["managementUrl"])
	assert.Equal(t, []any{"http://127.0.0.1:15672"}, outputs["managementUrls"])
	assert.Equal(t, "http://127.0.0.1:8404/stats", outputs["statsUrl"])
	assert.Equal(t, "4.4", outputs["rabbitmqSeries"])
}

func TestAMQPURLsEscapeCredentials(t *testing.T) {
	for _, password := range []string{"simple", `p:a@s/s?w#o%r&d ä"'\`, "%2F", "://@"} {
		c, err := stackconfig.New("dev", topology.Config{})
		require.NoError(t, err)
		out := c.Outputs(topology.Secrets{AdminPassword: password})
		require.Len(t, out.AMQPURLs, 3)
		// urls maps each expected port to its URL: the load balancer, the first node and the third node.
		urls := map[int]string{5672: out.AMQPURL, 5673: out.AMQPURLs[0], 5675: out.AMQPURLs[2]}
		for port, text := range urls {
			uri, err := amqp.ParseURI(text)
			require.NoError(t, err)
			assert.Equal(t, "admin", uri.Username)
			assert.Equal(t, password, uri.Password)
			assert.Equal(t, "127.0.0.1", uri.Host)
			assert.Equal(t, port, uri.Port)
			assert.Equal(t, "/", uri.Vhost)
		}
		uri, err := amqp.ParseURI(c.Outputs(topology.Secrets{AdminPassword: password}).InternalAMQPURL)
		require.NoError(t, err)
		assert.Equal(t, amqp.URI{
			Scheme: "amqp", Host: topology.LoadBalancerHost, Port: topology.AMQPPort,
			Username: "admin", Password: password, Vhost: "/",
		}, uri)
	}
}

func TestURLsUseAConnectableAddress(t *testing.T) {
	for bind, want := range map[string]string{
		"0.0.0.0": "http://127.0.0.1:15672", "::": "http://[::1]:15672", "::1": "http://[::1]:15672",
		"192.0.2.7": "http://192.0.2.7:15672",
	} {
		c, err := stackconfig.New("dev", topology.Config{BindAddress: bind, TLS: topology.TLSOff})
		require.NoError(t, err)
		assert.Equal(t, want, c.Outputs(sampleSecrets).ManagementURL)
	}
}

func TestNamesIncludeTheStackName(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	n := c.Nodes[0]
	assert.Equal(t, "warren-dev", c.NetworkName())
	assert.Equal(t, "warren-dev-rabbit1", c.ContainerName(n))
	assert.Equal(t, "warren-dev-rabbit1-data", c.VolumeName(n))
	assert.Equal(t, "warren-dev-rabbit1-join", c.JoinJobName(n))
	assert.Equal(t, "warren-dev-haproxy", c.Balancers()[0].ContainerName())
	assert.Equal(t, "rabbit@rabbit1", n.NodeName())
}

// AsUser switches the AMQP URLs in the outputs to an application user, as the default endpoints have it.
// AsAdministrator switches them back, for commands that operate on the stack itself.
func TestEndpointsOfUsers(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{TLS: topology.TLSRequired})
	require.NoError(t, err)
	adminOutputs := c.Outputs(topology.Secrets{AdminPassword: "admin's"})
	adminOutputs.Users = map[string]topology.UserOutput{"app": c.UserOutput("app", "p@ss", "shop")}
	appOutputs := adminOutputs.AsUser("app")
	// The load balancer has the standard TLS port, and a node has its plain-text port plus 100.
	assert.Equal(t, "amqps://app:p%40ss@127.0.0.1:5671/shop", appOutputs.AMQPURL)
	assert.Equal(t, []string{appOutputs.AMQPURL}, appOutputs.BalancedAMQPURLs)
	assert.Equal(t, "amqps://app:p%40ss@127.0.0.1:5774/shop", appOutputs.AMQPURLs[1])
	assert.Equal(t, "admin's", appOutputs.Password, "the administrator's password must not change")
	assert.Equal(t, adminOutputs, appOutputs.AsAdministrator())
	assert.Equal(t, adminOutputs, adminOutputs.AsAdministrator())
	assert.Empty(t, topology.Outputs{}.AsAdministrator().AMQPURL)
}

func TestRedactedOutputsHaveNoSecret(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{Monitoring: topology.MonitoringConfig{Enabled: true}})
	require.NoError(t, err)
	out := c.Outputs(topology.Secrets{AdminPassword: "s3cret", StatsPassword: "s3cret"})
	out.Users["app"] = c.UserOutput("app", "s3cret", "/")
	text, err := json.Marshal(out.AsUser("app").Redacted())
	require.NoError(t, err)
	assert.NotContains(t, string(text), "s3cret")
	assert.Contains(t, string(text), "amqp://app:xxxxx@127.0.0.1:5672/%2F")
}
