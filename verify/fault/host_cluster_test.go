//go:build cluster

package fault

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/lab/hosts"
	"warren/operate/cluster"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// bareHosts creates three simulated hosts that run a Docker engine and nothing else. It returns their lab,
// and a handle to a stack that is configured for those hosts but has not been deployed. Tests that can
// run at the same time need different lab names.
func bareHosts(t *testing.T, labName string) (*hosts.Lab, *cluster.Cluster) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("simulating hosts needs root")
	}
	livestack.InstallLab(t)
	l := labtest.Start(t, labName, 3)
	require.NoError(t, l.Load(t.Context(), topology.NetworkToolsImage))
	var hosts []topology.Host
	for i, h := range l.Hosts {
		hosts = append(hosts, topology.Host{
			// The first two hosts are in zone "a", and the third is in zone "b".
			Name: h.Name, Engine: h.Engine, Address: h.Address.String(), Zone: string(rune('a' + i/2)),
		})
	}
	stack, err := stackconfig.New("bare",
		topology.Config{Hosts: hosts, TLS: topology.TLSOff, Protect: new(false)})
	require.NoError(t, err)
	c, err := cluster.Open(stack.Outputs(topology.Secrets{}))
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return l, c
}

// This test partitions hosts and adds latency between them. Each fault verifies by itself that it takes
// effect and that it is healed.
//
//cluster:long
func TestHostNetworkFaults(t *testing.T) {
	_, c := bareHosts(t, "network")
	hosts := c.Outputs().Hosts
	require.NoError(t, needsHosts(c))
	require.NoError(t, needsLab(c))
	inZoneA := func(h topology.Host) bool { return h.Zone == "a" } // h1 and h2

	cut, err := isolateHosts(t.Context(), c, "cut zone a off", inZoneA)
	require.NoError(t, err)
	require.NoError(t, awaitLink(t.Context(), c, hosts[0], hosts[1], 0),
		"hosts in the same zone must still reach each other")
	require.NoError(t, awaitNoLink(t.Context(), c, hosts[2], hosts[0]),
		"the partition must apply in both directions")
	require.NoError(t, cut.Heal(t.Context()))

	baseline, answered, err := probeHost(t.Context(), c, hosts[1], hosts[2])
	require.NoError(t, err)
	assert.True(t, answered)
	assert.Less(t, baseline, 50*time.Millisecond, "connection time without added latency")
	for _, delay := range []time.Duration{5 * time.Millisecond, 50 * time.Millisecond} {
		slow, err := delayHosts(delay)(t.Context(), c, Target{})
		require.NoError(t, err)
		took, answered, err := probeHost(t.Context(), c, hosts[1], hosts[2])
		require.NoError(t, err)
		assert.True(t, answered)
		assert.GreaterOrEqual(t, took, 2*delay)
		t.Logf("with %s: connected in %s", delay, took)
		require.NoError(t, slow.Heal(t.Context()))
	}

	t.Log("filters left behind by a killed run are removed")
	_, err = isolateHosts(t.Context(), c, "cut zone a off", inZoneA)
	require.NoError(t, err)
	require.NoError(t, clearHosts(t.Context(), c, hosts))
	require.NoError(t, awaitLink(t.Context(), c, hosts[0], hosts[2], 0))

	t.Log("a fault that has no effect is an error")
	_, err = isolateHosts(t.Context(), c, "cut nobody off", func(topology.Host) bool { return false })
	require.ErrorContains(t, err, "cannot partition the hosts")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	require.Error(t, awaitNoLink(ctx, c, hosts[0], hosts[1]), "the hosts are not partitioned")
	ctx, cancel = context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	require.Error(t, awaitLink(ctx, c, hosts[0], hosts[1], time.Second), "the link has no added latency")

	t.Log("a fault is refused if a host's containers join the network of another machine")
	outputs := c.Outputs()
	outputs.Hosts[0].Engine = hosts[1].Engine
	misdirected, err := cluster.Open(outputs)
	require.NoError(t, err)
	defer misdirected.Close()
	assertNetworkFaultsFail(t, misdirected, "host h1: refusing to change the network of another machine")
}

// startFakeNodes starts a stand-in for each node on its host. The stand-in is an HAProxy container that has
// the node's container name and listens on the agent's port.
func startFakeNodes(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	const conf = "defaults\n mode http\n timeout client 5s\nfrontend agent\n bind :15700\n " +
		"http-request return status 204\n"
	for _, n := range c.Nodes() {
		docker := c.DockerOn(n.Host)
		created, err := docker.ContainerCreate(t.Context(), client.ContainerCreateOptions{
			Name: n.Container,
			Config: &container.Config{
				Image:      topology.LocalHAProxyImage,
				Entrypoint: []string{"sh", "-c", "printf '" + conf + "' >/tmp/c && exec haproxy -db -f /tmp/c"},
			},
			HostConfig: &container.HostConfig{
				NetworkMode: "host", RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyUnlessStopped},
			},
		})
		require.NoError(t, err)
		require.NoError(t, docker.Start(t.Context(), created.ID))
	}
}

// awaitFakeNode waits until the fake node on a host is listening. The wait is needed because a host that
// has been powered on responds before its containers have started.
func awaitFakeNode(t *testing.T, h hosts.Host) {
	t.Helper()
	require.NoError(t, await(t.Context(), effectTimeout, func(ctx context.Context) error {
		return h.Dial(ctx, topology.AgentPort)
	}))
}

// This test powers hosts off, unplugs them and restarts their engines, and heals each fault.
//
//cluster:long
func TestHostPowerFaults(t *testing.T) {
	l, c := bareHosts(t, "power")
	require.NoError(t, l.Load(t.Context(), topology.LocalHAProxyImage))
	startFakeNodes(t, c)
	hosts := c.Outputs().Hosts
	for _, h := range l.Hosts {
		awaitFakeNode(t, h)
	}

	powerOff, err := takeHostOffline(t.Context(), c, hosts[0], "off", "powered off host h1")
	require.NoError(t, err)
	require.Error(t, l.Hosts[0].Dial(t.Context(), topology.AgentPort))
	err = c.DockerOn("h1").Ping(t.Context())
	require.Error(t, err, "the host's engine must be down")
	require.NoError(t, l.Hosts[1].Dial(t.Context(), topology.AgentPort), "the other hosts must stay up")
	_, err = takeHostOffline(t.Context(), c, hosts[0], "off", "powered off host h1 again")
	require.Error(t, err, "powering off a host that is already off must fail")
	require.NoError(t, powerOff.Heal(t.Context()),
		"healing succeeds even though the failed injection already healed the host")
	awaitFakeNode(t, l.Hosts[0])

	unplugged, err := takeHostOffline(t.Context(), c, hosts[1], "unplug", "unplugged host h2")
	require.NoError(t, err)
	err = c.DockerOn("h2").Ping(t.Context())
	require.NoError(t, err, "the host's engine must keep running")
	require.NoError(t, unplugged.Heal(t.Context()))

	restarted, err := restartEngineOf(t.Context(), c, hosts[2], "restarted the engine of host h3")
	require.NoError(t, err)
	require.NoError(t, restarted.Heal(t.Context()))

	t.Log("faults left behind by a killed run are healed")
	_, err = takeHostOffline(t.Context(), c, hosts[0], "off", "powered off host h1")
	require.NoError(t, err)
	_, err = takeHostOffline(t.Context(), c, hosts[1], "unplug", "pulled the cable of host h2")
	require.NoError(t, err)
	require.NoError(t, healHosts(t.Context(), c))
	for _, h := range l.Hosts {
		awaitFakeNode(t, h)
	}
}
