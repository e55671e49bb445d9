package stackconfig

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
)

// hostsWith returns three hosts as JSON, after applying change to the second host.
func hostsWith(change func(h *topology.Host)) string {
	// The arguments are the zones of the hosts h1, h2 and h3, which have none.
	hosts := sampleHosts("", "", "")
	change(&hosts[1])
	return mustJSON(hosts)
}

func TestNodesAndLoadBalancersHaveHosts(t *testing.T) {
	// The hosts h1 and h2 are both in zone a, so the nodes skip h2 to be in three different zones.
	c, err := New("dev", topology.Config{Hosts: sampleHosts("a", "a", "b", "c"), TLS: topology.TLSOff})
	require.NoError(t, err)
	require.Len(t, Warnings(c), 1)
	assert.Contains(t, Warnings(c)[0], "on several hosts without TLS")
	assert.Equal(t, []topology.Node{
		{Name: "rabbit1", Type: topology.Disc, AMQPPort: 5672, ManagementPort: 15672, Host: "h1"},
		{Name: "rabbit2", Type: topology.Disc, AMQPPort: 5672, ManagementPort: 15672, Host: "h3"},
		{Name: "rabbit3", Type: topology.Disc, AMQPPort: 5672, ManagementPort: 15672, Host: "h4"},
	}, c.Nodes)
	assert.Equal(t, []string{"h1", "h3"}, c.LoadBalancerHosts)
	assert.Equal(t, "192.0.2.3", c.PublishAddress("h3"))
	assert.Equal(t, "h1", c.ReconcileJobHostName())
	assert.Equal(t, map[string]string{"rabbit1": "192.0.2.1", "rabbit3": "192.0.2.4"},
		c.RemoteNodeAddresses("h3"))

	assert.Equal(t, map[string]string{"haproxy-h1": "haproxy", "haproxy-h3": "192.0.2.3"},
		c.BalancerAddressesFrom("h1"))
	b := c.Balancers()[1]
	assert.Equal(t, "warren-dev-haproxy-h3", b.ContainerName())
	assert.Equal(t, "warren-dev-haproxy-h3-config", b.ConfigJobName())
	assert.Contains(t, render.HAProxyConf(b, sampleSecrets), "server rabbit1 192.0.2.1:5672 check")
	assert.Contains(t, render.HAProxyConf(b, sampleSecrets), "server rabbit2 rabbit2:5672 check",
		"a node on the same host must be reached by name")
}

func TestWithoutHostsThereIsOneEngine(t *testing.T) {
	c, err := New("dev", topology.Config{})
	require.NoError(t, err)
	assert.False(t, c.HasHosts())
	assert.Equal(t, []string{""}, c.HostNames())
	assert.Empty(t, c.RemoteNodeAddresses(""))
	require.Len(t, c.Balancers(), 1)
	assert.Equal(t, "warren-dev-haproxy", c.Balancers()[0].ContainerName())
	assert.Equal(t, map[string]string{"haproxy": "haproxy"}, c.BalancerAddressesFrom(""))
	assert.Equal(t, "127.0.0.1", c.PublishAddress(""))
}

func TestOutputsOfHosts(t *testing.T) {
	c, err := New("dev", topology.Config{Hosts: sampleHosts("a", "b", "c"), TLS: topology.TLSOff})
	require.NoError(t, err)
	out := c.Outputs(topology.Secrets{AdminPassword: "p"})
	assert.Equal(t, []string{"amqp://admin:p@192.0.2.1:5672/%2F", "amqp://admin:p@192.0.2.2:5672/%2F",
		"amqp://admin:p@192.0.2.3:5672/%2F"}, out.AMQPURLs)
	assert.Equal(t, []string{"amqp://admin:p@192.0.2.1:5670/%2F", "amqp://admin:p@192.0.2.2:5670/%2F"},
		out.BalancedAMQPURLs)
	assert.Equal(t, out.BalancedAMQPURLs[0], out.AMQPURL)
	assert.Equal(t, "http://192.0.2.1:15670", out.ManagementURL)
	assert.Equal(t, "h2", out.Nodes[1].Host)
	assert.Equal(t, "h2", out.LoadBalancers[1].Host)
	assert.Equal(t, out.LoadBalancers[0], out.LoadBalancer)
	assert.Equal(t, c.Hosts, out.Hosts)
}

func TestInvalidHostsAreReported(t *testing.T) {
	threeHosts := hostsWith(func(*topology.Host) {})
	// nodesPinnedTo returns three nodes as JSON, of which the first two are pinned to the given hosts. An
	// empty host name leaves the node unpinned.
	nodesPinnedTo := func(first, second string) string {
		return fmt.Sprintf(`[{"name":"a","host":%q},{"name":"b","host":%q},{"name":"c"}]`, first, second)
	}
	for name, test := range map[string]struct {
		// raw must cause exactly one problem. key is the setting that the problem is about, and want is part of
		// its text.
		raw  rawSettings
		key  string
		want string
	}{
		"not a list":         {rawSettings{"hosts": "h1"}, "hosts", "use a list such as"},
		"entry is not a map": {rawSettings{"hosts": `["h1"]`}, "hosts[0]", "use a map with the keys address"},
		"unknown key": {rawSettings{"hosts": hostsWithField(`"zoned":"192.0.2.2"`)}, "hosts[1].zoned",
			`did you mean "zone"?`},
		"fewer hosts than nodes": {rawSettings{"hosts": threeHosts, "nodes": "5"}, "hosts",
			"has 3 hosts for 5 nodes"},
		"no name": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Name = ""
		})}, "hosts[1].name", "lower-case"},
		"duplicate name": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Name = "h1"
		})}, "hosts[1].name", "the same as in hosts[0]"},
		"duplicate address": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Address = "192.0.2.1" })},
			"hosts[1].address", "the same as in hosts[0]"},
		"duplicate " +
			"engine": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Engine = "ssh://root@192.0.2.1" })},
			"hosts[1].engine", "the same as in hosts[0]"},
		"a loopback address": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Address = "127.0.0.1" })},
			"hosts[1].address", "a loopback address"},
		"unspecified address": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Address = "0.0.0.0"
		})}, "hosts[1].address", "not a valid host address"},
		"host name instead of an " +
			"address": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Address = "example.com" })},
			"hosts[1].address", "use the IP address"},
		"no engine": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Engine = ""
		})}, "hosts[1].engine", "use unix://"},
		"unsupported scheme": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Engine = "http://a:1"
		})}, "hosts[1].engine", "use unix://"},
		"tcp with no port": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Engine = "tcp://a"
		})}, "hosts[1].engine", "use unix://"},
		"password in the engine " +
			"URL": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Engine = "ssh://root:p@192.0.2.2" })},
			"hosts[1].engine", "contains a password"},
		"certificates for ssh": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.CertPath = "/c"
		})}, "hosts[1].certPath", "does not apply to ssh:// engines: remove it"},
		"SSH options for tcp": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Engine, h.SSHOptions = "tcp://a:1", []string{"-v"}
		})},
			"hosts[1].sshOptions", "does not apply to tcp:// engines: remove it"},
		"zone on only one host": {rawSettings{"hosts": hostsWith(func(h *topology.Host) {
			h.Zone = "a"
		})}, "hosts[1].zone", "a zone for all hosts or for none"},
		"node pinned to an unknown host": {rawSettings{"hosts": threeHosts, "nodes": nodesPinnedTo("h9", "")},
			"nodes[0].host",
			"which is not in warren:hosts"},
		"two nodes pinned to one host": {rawSettings{"hosts": threeHosts, "nodes": nodesPinnedTo("h2", "h2")},
			"nodes[1].host",
			"the same as in nodes[0]"},
		"pinned node without hosts": {rawSettings{"nodes": nodesPinnedTo("h2", "")}, "nodes[0].host",
			"warren:hosts is not set"},
		"more load balancers than hosts": {rawSettings{"hosts": threeHosts, "loadBalancers": "4"}, "loadBalancers",
			"is 4, but the stack has 3 hosts"},
		"two load balancers and no hosts": {rawSettings{"loadBalancers": "2"}, "loadBalancers",
			"warren:hosts is not set"},
		"non-standard AMQP port": {rawSettings{"hosts": threeHosts, "ports": `{"amqp":6000}`}, "ports.amqp",
			"must use port 5672"},
		"non-standard port on one node": {rawSettings{"hosts": threeHosts,
			"nodes": `[{"name":"a","managementPort":1},{"name":"b"},{"name":"c"}]`},
			"nodes[0].managementPort", "must use port 15672"},
		"load balancer port used by the nodes": {rawSettings{"hosts": threeHosts, "tls": "off",
			"ports": `{"stats":15692}`}, "ports",
			"which the nodes use"},
		"duplicate load balancer port": {rawSettings{"hosts": threeHosts, "tls": "off",
			"ports": `{"stats":5670}`}, "ports",
			"assigns port 5670 to AMQP of the load balancer and to statistics of the load balancer"},
		"TLS port collides with an inter-host port": {rawSettings{"hosts": threeHosts, "tls": "required",
			// The offset moves the AMQP port 5672 to 15691, which serves the nodes' metrics over TLS.
			"ports": `{"tlsOffset":10019}`}, "ports", "assigns AMQP over TLS of the nodes port 15691"},
		"an IPv6 address": {rawSettings{"hosts": hostsWith(func(h *topology.Host) { h.Address = "2001:db8::2" })},
			"hosts[1].address", "use an IPv4 address"},
		"a bind address": {rawSettings{"hosts": threeHosts, "bindAddress": "0.0.0.0"}, "bindAddress",
			"published on the hosts' addresses"},
		"node named like a load balancer": {rawSettings{"hosts": threeHosts,
			"nodes": `[{"name":"haproxy-h2"},{"name":"b"},{"name":"c"}]`},
			"nodes[0].name", "the name of the load balancer on h2"},
		"a zone with a majority": {rawSettings{"hosts": mustJSON(sampleHosts("a", "a", "b", "c")),
			"nodes": `[{"name":"a","host":"h1"},{"name":"b","host":"h2"},{"name":"c"}]`},
			"hosts", "half of the nodes or more in zone a"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse("dev", test.raw)
			var problems topology.Problems
			require.ErrorAs(t, err, &problems)
			index := slices.IndexFunc(problems, func(p topology.Problem) bool { return p.Key == test.key })
			require.GreaterOrEqual(t, index, 0, "%v", err)
			assert.Contains(t, problems[index].String(), test.want)
			assert.Len(t, problems, 1, "one mistake must be reported as one problem: %v", err)
		})
	}
}

// hostsWithField returns three hosts as JSON, with an additional field in the second host.
func hostsWithField(field string) string {
	return `[{"name":"h1","engine":"ssh://a","address":"192.0.2.1"},` +
		`{"name":"h2","engine":"ssh://b","address":"192.0.2.2",` + field + `},` +
		`{"name":"h3","engine":"ssh://c","address":"192.0.2.3"}]`
}

func mustJSON(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}

func TestAllMistakesAboutHostsAreReportedAtOnce(t *testing.T) {
	// The settings contain nine independent mistakes, and each must be reported once.
	_, err := Parse("dev", rawSettings{
		"hosts": `[{"name":"H","engine":"e","address":"127.0.0.1"},{"name":"h2","engine":"tcp://a:1","address":"x"}]`,
		"nodes": `[{"name":"a","host":"h9"},{"name":"b"},{"name":"c"}]`, "loadBalancers": "3",
		"ports": `{"amqp":1}`, "bindAddress": "::",
	})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	assert.Len(t, problems, 9, "%v", err)
}

func TestWarningsAboutHosts(t *testing.T) {
	c, err := New("dev", topology.Config{Hosts: sampleHosts("a", "a", "b"), TLS: topology.TLSRequired})
	require.NoError(t, err)
	require.Len(t, Warnings(c), 1)
	assert.Contains(t, Warnings(c)[0], "losing zone a would stop the cluster")

	for _, config := range []topology.Config{{Hosts: sampleHosts("", "", "")}, {BindAddress: "0.0.0.0"}} {
		config.TLS = topology.TLSOff
		c, err = New("dev", config)
		require.NoError(t, err)
		require.Len(t, Warnings(c), 1)
		assert.Contains(t, Warnings(c)[0], "without TLS")
	}
}

func TestVirtualAddress(t *testing.T) {
	hosts := sampleHosts("a", "b", "c")
	for name, test := range map[string]struct {
		config  topology.Config
		wantErr string
	}{
		"a free address": {topology.Config{Hosts: hosts, VirtualAddress: "192.0.2.99"}, ""},
		"no hosts":       {topology.Config{VirtualAddress: "192.0.2.99"}, "warren:hosts is not set"},
		"not an address": {topology.Config{Hosts: hosts, VirtualAddress: "vip"}, `virtualAddress is "vip"`},
		"a prefix": {topology.Config{Hosts: hosts, VirtualAddress: "192.0.2.99/24"},
			"use a free IP address"},
		"loopback": {topology.Config{Hosts: hosts, VirtualAddress: "127.0.0.1"}, "which hosts cannot share"},
		"address of a host": {topology.Config{Hosts: hosts, VirtualAddress: hosts[1].Address},
			"the address of hosts[1]"},
		"different address family": {topology.Config{Hosts: hosts, VirtualAddress: "2001:db8::1"},
			"use an IPv4 address"},
		"one load balancer": {topology.Config{Hosts: hosts, LoadBalancers: 1, VirtualAddress: "192.0.2.99"},
			"1 load balancer"},
		"three load balancers": {topology.Config{Hosts: hosts, LoadBalancers: 3, VirtualAddress: "192.0.2.99"}, ""},
	} {
		cluster, err := New("test", test.config)
		if test.wantErr != "" {
			assert.ErrorContains(t, err, test.wantErr, name)
			continue
		}
		require.NoError(t, err, name)
		out := cluster.Outputs(sampleSecrets)
		assert.Contains(t, out.AMQPURL, "@192.0.2.99:5671/", name)
		assert.Equal(t, "https://192.0.2.99:15671", out.ManagementURL, name)
		assert.Contains(t, out.BalancedAMQPURLs[0], "@"+hosts[0].Address, name)
		assert.NotEmpty(t, out.LoadBalancers[1].Keepalived, name)
		assert.Contains(t, cluster.CertificateNames("haproxy"), "192.0.2.99", name)
		assert.Contains(t, cluster.Images(), "warren/keepalived:2.3", name)
	}
}
