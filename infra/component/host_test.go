package component

import (
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/preflight"
	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// threeHosts returns the hosts h1, h2 and h3.
func threeHosts() []topology.Host {
	return []topology.Host{
		{Name: "h1", Engine: "unix:///run/h1.sock", Address: "192.0.2.1", Zone: "a"},
		{Name: "h2", Engine: "tcp://192.0.2.2:2376", Address: "192.0.2.2", Zone: "b", CertPath: "/certs"},
		{Name: "h3", Engine: "ssh://root@192.0.2.3", Address: "192.0.2.3", Zone: "c", SSHOptions: []string{"-v"}},
	}
}

const dockerProviderType = "pulumi:providers:docker"

func TestEveryHostHasAProvider(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff})
	providers := r.OfType(dockerProviderType)
	assert.Len(t, providers, 3)
	assert.Equal(t, "unix:///run/h1.sock", providers["engine-h1"].Inputs["host"].StringValue())
	assert.Equal(t, "/certs", providers["engine-h2"].Inputs["certPath"].StringValue())
	assert.True(t, providers["engine-h3"].Inputs["sshOpts"].HasValue())
	assert.Equal(t, resource.NewProperty(""), providers["engine-h3"].Inputs["certPath"],
		"DOCKER_CERT_PATH must not apply to an ssh:// engine")

	want := map[string]string{
		"rabbit1": "h1", "rabbit1-join": "h1", "rabbit2": "h2", "rabbit2-join": "h2", "rabbit3": "h3",
		"rabbit3-join": "h3",
		"reconcile":    "h1", "haproxy-h1": "h1", "haproxy-h1-config": "h1", "haproxy-h2": "h2",
		"haproxy-h2-config": "h2",
		"node-template-h1":  "h1", "node-template-h2": "h2", "node-template-h3": "h3",
	}
	containers := r.OfType(pulumitest.Container)
	assert.ElementsMatch(t, mapKeys(want), mapKeys(containers))
	for name, host := range want {
		assert.Equal(t, "engine-"+host, containers[name].Provider, name)
	}
	for name, res := range r.OfType(pulumitest.Volume) {
		assert.NotEmpty(t, res.Provider, name)
	}
	assert.ElementsMatch(t, []string{"network-h1", "network-h2", "network-h3"},
		mapKeys(r.OfType(pulumitest.Network)))
	assert.Equal(t, "engine-h2", r.OfType(pulumitest.Network)["network-h2"].Provider)
	assert.Equal(t, "engine-h2", r.OfType(pulumitest.Image)["rabbitmq-image-h2"].Provider)
	assert.Equal(t, "engine-h2", r.OfType(pulumitest.Image)["haproxy-h2-image"].Provider)
}

func TestContainersAreReachedFromOtherHosts(t *testing.T) {
	config := topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff}
	containers := declare(t, &enginetest.Fake{}, config).OfType(pulumitest.Container)
	// ports maps each published port of a container to the IP address on which it is published.
	ports := func(name string) map[float64]string {
		addresses := map[float64]string{}
		for _, p := range pulumitest.Array(containers[name].Inputs["ports"]) {
			port := p.ObjectValue()
			assert.Equal(t, port["internal"], port["external"], name)
			addresses[port["internal"].NumberValue()] = port["ip"].StringValue()
		}
		return addresses
	}
	wantPorts := map[float64]string{5672: "192.0.2.2", 15672: "192.0.2.2"}
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	for _, port := range cluster.InterHostPorts() {
		wantPorts[float64(port)] = "192.0.2.2"
	}
	assert.Equal(t, wantPorts, ports("rabbit2"))
	assert.Empty(t, ports("reconcile"))
	assert.Empty(t, ports("rabbit2-join"), "a join job accepts no connections")

	// hosts returns a container's extra /etc/hosts entries, as a map from host name to IP address.
	hosts := func(name string) map[string]string {
		addresses := map[string]string{}
		for _, h := range pulumitest.Array(containers[name].Inputs["hosts"]) {
			addresses[h.ObjectValue()["host"].StringValue()] = h.ObjectValue()["ip"].StringValue()
		}
		return addresses
	}
	otherNodes := map[string]string{"rabbit1": "192.0.2.1", "rabbit3": "192.0.2.3"}
	assert.Equal(t, otherNodes, hosts("rabbit2"))
	assert.Equal(t, otherNodes, hosts("rabbit2-join"))
	assert.Equal(t, map[string]string{"rabbit2": "192.0.2.2", "rabbit3": "192.0.2.3"}, hosts("reconcile"))
}

// The jobs and the load balancers get the files that they need to reach nodes on other hosts over TLS.
// These files are not uploaded to the nodes' own containers, so that changing the CA does not restart any
// node.
func TestNodesOnOtherHostsAreReachedOverTLS(t *testing.T) {
	containers := declare(t, &enginetest.Fake{},
		topology.Config{Hosts: threeHosts(), TLS: topology.TLSRequired}).OfType(pulumitest.Container)
	for _, name := range []string{"rabbit2-join", "reconcile"} {
		files := containers[name].Permissions()
		assert.Equal(t, "0444", files[topology.UploadedReachPath], name)
		assert.Equal(t, "0444", files[topology.UploadedAuthorityPath], name)
	}
	assert.Equal(t, "0444", containers["haproxy-h2-config"].Permissions()[AuthorityPath])
	assert.NotContains(t, containers["rabbit2"].Permissions(), topology.UploadedReachPath)
	for _, name := range []string{"rabbit2", "haproxy-h2"} {
		for _, p := range pulumitest.Array(containers[name].Inputs["ports"]) {
			assert.NotContains(t, []float64{topology.AMQPPort, topology.ManagementPort, topology.PrometheusPort,
				topology.StatsPort, topology.BalancerMetricsPort},
				p.ObjectValue()["internal"].NumberValue(), "plain-text ports must not be published")
		}
	}
	for _, upload := range pulumitest.Array(containers["rabbit2-join"].Inputs["uploads"]) {
		if fields := upload.ObjectValue(); fields["file"].StringValue() == topology.UploadedReachPath {
			// The file tells the job which containers are on its own host ("near"), and what to add to a plain-text
			// port to get the TLS port with which it reaches the other containers.
			assert.JSONEq(t, `{"near": ["haproxy", "rabbit2"], "tlsPortOffset": 100}`, fields["content"].StringValue())
		}
	}
}

func TestOneEngineHasNoHosts(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	assert.Empty(t, r.OfType(dockerProviderType))
	for name, res := range r.OfType(pulumitest.Container) {
		assert.NotContains(t, res.Inputs, "hosts", name)
		assert.Empty(t, res.Provider, name)
	}
}

// reachableNode returns an observed node whose host is reachable.
func reachableNode(name plan.NodeName, state plan.NodeState) plan.Node {
	return plan.Node{Name: name, State: state, Member: plan.Known(true), Deployed: plan.Known(true),
		HasData: plan.Known(true)}
}

// unreachableNode returns an observed node whose host is unreachable.
func unreachableNode(name plan.NodeName) plan.Node {
	return plan.Node{Name: name, State: plan.Down, Member: plan.Known(true), Deployed: plan.Known(true)}
}

// assertUnchanged declares a cluster with monitoring while the given host is unreachable, and checks which
// resources are left unchanged. want maps resource names to whether they must be left unchanged. nodes are
// the observed nodes.
func assertUnchanged(t *testing.T, host string, want map[string]bool, nodes ...plan.Node) {
	t.Helper()
	config := monitoredConfig
	config.Hosts = threeHosts()
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	live := &preflight.LiveState{
		Observed:    plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true, Nodes: nodes},
		Unreachable: []string{host},
	}
	r := declareWithState(t, cluster, enginesFor(cluster, &enginetest.Fake{}), live)
	unchanged := map[string]bool{}
	for _, res := range r.Resources {
		// A resource is left unchanged if it has the option IgnoreChanges("*").
		unchanged[res.Name] = len(res.IgnoreChanges) > 0 && res.IgnoreChanges[len(res.IgnoreChanges)-1] == "*"
	}
	for name, wantUnchanged := range want {
		assert.Contains(t, unchanged, name)
		assert.Equal(t, wantUnchanged, unchanged[name], name)
	}
}

// Resources on an unreachable host are left unchanged. A node that is down on a reachable host may be
// changed, so that it is brought back. A serving node is not marked as unchanged either, because the
// decision whether it may be replaced is only made when Pulumi is about to replace it.
func TestResourcesOnAnUnreachableHostAreLeftUnchanged(t *testing.T) {
	assertUnchanged(t, "h3", map[string]bool{
		"rabbit1": false, "rabbit1-data": false, "rabbit1-join": false, // This node is serving.
		"rabbit2": false, "rabbit2-data": false, "rabbit2-join": false, // This node is down on a reachable host.
		"rabbit3": true, "rabbit3-data": true, "rabbit3-join": true,
		"network-h3": true, "rabbitmq-image-h3": true,
		"network-h1": false, "haproxy-h1": false, "haproxy-h1-config": false, "haproxy-h2": false,
		"reconcile": true, "prometheus-h1": false, "alertmanager-h1": false,
	}, reachableNode("rabbit@rabbit1", plan.Serving), reachableNode("rabbit@rabbit2", plan.Down),
		unreachableNode("rabbit@rabbit3"))
	assertUnchanged(t, "h1", map[string]bool{
		"prometheus-h1": true, "prometheus-h1-data": true, "prometheus-h1-image": true, "alertmanager-h1": true,
		"prometheus-h2": false, "alertmanager-h2": false,
		"haproxy-h1": true, "haproxy-h2": false,
	}, unreachableNode("rabbit@rabbit1"), reachableNode("rabbit@rabbit2", plan.Serving),
		reachableNode("rabbit@rabbit3", plan.Serving))
}

func TestHostsOfLoadBalancersShareTheVirtualAddress(t *testing.T) {
	r := declare(t, &enginetest.Fake{},
		topology.Config{Hosts: threeHosts(), VirtualAddress: "192.0.2.99", TLS: topology.TLSOff})
	containers := r.OfType(pulumitest.Container)
	require.Contains(t, containers, "haproxy-h1-keepalived")
	assert.NotContains(t, containers, "haproxy-h3-keepalived", "h3 has no load balancer")
	keepalived := containers["haproxy-h2-keepalived"]
	assert.Equal(t, "engine-h2", keepalived.Provider)
	assert.Equal(t, "host", keepalived.Inputs["networkMode"].StringValue())
	assert.Equal(t, "warren-test-keepalived-h2", keepalived.Inputs["name"].StringValue())
	assert.Equal(t, map[string]any{"drops": []any{"ALL"}, "adds": []any{"CAP_KILL", "CAP_NET_ADMIN",
		"CAP_NET_BROADCAST", "CAP_NET_RAW", "CAP_SETGID", "CAP_SETUID"}},
		pulumitest.Plain(keepalived.Inputs["capabilities"]))
	assert.Contains(t, keepalived.DependsOn, "haproxy-h2-config",
		"only a working load balancer may get the address")
	assert.Equal(t, map[string]string{
		"/etc/warren/serve-keepalived": "0555", "/etc/warren/check-haproxy": "0555",
		"/etc/warren/keepalived.conf": "0444",
	}, keepalived.Permissions())
	addresses := map[float64][]string{}
	for _, p := range pulumitest.Array(containers["haproxy-h1"].Inputs["ports"]) {
		port := p.ObjectValue()["external"].NumberValue()
		addresses[port] = append(addresses[port], p.ObjectValue()["ip"].StringValue())
	}
	both := []string{"192.0.2.1", "192.0.2.99"}
	assert.Equal(t, map[float64][]string{
		5670: both, 15670: both, 8404: both, topology.BalancerMetricsPort: {"192.0.2.1"},
	}, addresses)
	assert.Equal(t, "192.0.2.1", pulumitest.Array(containers["rabbit1"].Inputs["ports"])[0].
		ObjectValue()["ip"].StringValue(), "nodes still publish on their host's address")

	without := declare(t, &enginetest.Fake{}, topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff})
	for name := range without.OfType(pulumitest.Container) {
		assert.NotContains(t, name, topology.KeepalivedHost)
	}
}
