package preflight

import (
	"net/http"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func TestDescribeUnreachablePorts(t *testing.T) {
	// host describes a host. listening is true if the stack already runs there, and false for a new host, on
	// which a probe container opens the ports.
	host := func(name, address string, listening bool) engine.HostPorts {
		return engine.HostPorts{Client: &engine.Client{Host: name}, Address: address, Listening: listening}
	}
	newHosts := []engine.HostPorts{
		host("h1", "192.0.2.1", false), host("h2", "192.0.2.2", false), host("h3", "192.0.2.3", false),
	}
	allHostNames := []string{"h1", "h2", "h3"}
	assert.Empty(t, describeUnreachablePorts(newHosts, nil, allHostNames))
	assert.Equal(t, []string{
		"host h1 cannot be reached at 192.0.2.1 from host h2 and host h3, port 4369, 25672: open these ports " +
			"between the hosts",
		"host h3 cannot be reached at 192.0.2.3 from host h1, port 5672: open these ports between the hosts",
	}, describeUnreachablePorts(newHosts, []engine.UnreachablePort{
		{From: "h3", To: "h1", Port: 25672}, {From: "h2", To: "h1", Port: 25672},
		{From: "h2", To: "h1", Port: 4369}, {From: "h3", To: "h1", Port: 4369}, {From: "h1", To: "h3", Port: 5672},
	}, allHostNames))

	oneNewHost := []engine.HostPorts{host("h1", "192.0.2.1", true), host("h2", "192.0.2.2", true), newHosts[2]}
	assert.Empty(t, describeUnreachablePorts(oneNewHost, []engine.UnreachablePort{
		{From: "h2", To: "h1", Port: 25672}, {From: "h3", To: "h1", Port: 25672},
	}, allHostNames), "if no host reaches the port, the node is down")
	assert.Len(t, describeUnreachablePorts(oneNewHost,
		[]engine.UnreachablePort{{From: "h3", To: "h1", Port: 25672}}, allHostNames), 1,
		"the port is blocked, because another host reaches it")
	assert.Len(t, describeUnreachablePorts(oneNewHost, []engine.UnreachablePort{
		{From: "h1", To: "h3", Port: 25672}, {From: "h2", To: "h3", Port: 25672},
	}, allHostNames), 1, "the port is blocked, because the probe listens on it")
}

// A running stack publishes the stream replication ports, but nothing listens on them while there are no
// streams. It is therefore not a problem if no host reaches them. In this test, the stack runs on h1 and
// h2, which cannot reach each other's stream port, and h3 is a new host. If h3 does reach those ports, they
// are evidently open, and a firewall must be blocking them between h1 and h2. If h3 does not have the image
// for the probe container, it cannot test the ports, and no problem is reported.
func TestIdlePortsOfARunningStack(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff})
	require.NoError(t, err)
	// engineWith returns an engine whose probe reports the given address as unreachable, and on which the
	// stack publishes the given ports.
	engineWith := func(unreachable string, published ...container.PortSummary) *enginetest.Fake {
		docker := &enginetest.Fake{Run: enginetest.Prints(unreachable)}
		if len(published) > 0 {
			docker.Containers = []container.Summary{{
				Labels: map[string]string{topology.LabelStack: enginetest.Stack}, Ports: published,
			}}
		}
		return docker
	}
	streamPort := func(address string) container.PortSummary {
		return container.PortSummary{IP: netip.MustParseAddr(address), PublicPort: topology.FirstStreamPort}
	}
	checkWithNewHost := func(newHost *enginetest.Fake) ([]string, error) {
		return firewallProblems(t.Context(), []machine{
			{Client: engineWith("192.0.2.2:6000", streamPort("192.0.2.1")).ClientFor("h1")},
			{Client: engineWith("192.0.2.1:6000", streamPort("192.0.2.2")).ClientFor("h2")},
			{Client: newHost.ClientFor("h3")},
		}, cluster)
	}
	withoutImage := map[string]http.HandlerFunc{"POST /containers/create": enginetest.NotFound}
	problems, err := checkWithNewHost(&enginetest.Fake{Handlers: withoutImage})
	assert.Empty(t, problems)
	assert.ErrorContains(t, err, "host h3: ", "the check has not run on the new host")
	problems, err = checkWithNewHost(engineWith(""))
	require.NoError(t, err)
	assert.Len(t, problems, 2, "the new host reaches the ports, so they are blocked between the other hosts")
}

func TestPortsForHosts(t *testing.T) {
	config := topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff}
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	portsOf := func(host string) string {
		return formatPorts(slices.Sorted(slices.Values(portsUsedByOtherHosts(cluster, host))))
	}
	// The ports are those of epmd, AMQP, stream replication, HAProxy's metrics, the management API, RabbitMQ's
	// metrics, Warren's agent and the Erlang distribution.
	assert.Equal(t, "4369, 5672, 6000 to 6015, 8405, 15672, 15692, 15700, 25672", portsOf("h1"))
	assert.Equal(t, "4369, 5672, 6000 to 6015, 15672, 15692, 15700, 25672", portsOf("h3"),
		"h3 has no load balancer")
	config.TLS = topology.TLSRequired
	cluster, err = stackconfig.New("test", config)
	require.NoError(t, err)
	// With TLS required, AMQP (5772), the management API (15772) and the two metrics endpoints (8406 and
	// 15691) move to their TLS ports.
	assert.Equal(t, "4369, 5772, 6000 to 6015, 8406, 15691, 15700, 15772, 25672", portsOf("h1"))
	config.VirtualAddress = "192.0.2.99"
	cluster, err = stackconfig.New("test", config)
	require.NoError(t, err)
	assert.Equal(t, "4369, 5671, 5772, 6000 to 6015, 8406, 15691, 15700, 15772, 25672", portsOf("h1"),
		"a node's agent connects to the virtual address")
}
