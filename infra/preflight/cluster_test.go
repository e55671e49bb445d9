//go:build cluster

package preflight

import (
	"context"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	lab "warren/lab/hosts"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// TestPortsBetweenHosts checks the ports of a new stack on three hosts. At first the hosts can reach each
// other, and then a firewall rule blocks a port on one of them.
//
//cluster:long
func TestPortsBetweenHosts(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("a lab of hosts needs root")
	}
	l, err := lab.Up(t.Context(), "ports", netip.Prefix{}, 3)
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, l.Down(context.WithoutCancel(t.Context()))) })
	require.NoError(t, l.Load(t.Context(), testimage.Reference()))
	var hosts []topology.Host
	for _, h := range l.Hosts {
		hosts = append(hosts, topology.Host{Name: h.Name, Engine: h.Engine, Address: h.Address.String()})
	}
	cluster, err := stackconfig.New("ports",
		topology.Config{Hosts: hosts, Image: testimage.Reference(), TLS: topology.TLSOff})
	require.NoError(t, err)
	engines, err := engine.ConnectAll(cluster, func(string) string { return "" })
	require.NoError(t, err)
	machines, _, unreachableProblems := inspectHosts(t.Context(), engines)
	require.Empty(t, unreachableProblems)
	problems, err := firewallProblems(t.Context(), machines, cluster)
	require.NoError(t, err)
	assert.Empty(t, problems)

	// In the network namespace of host h2, drop the packets from h1 to the inter-node port.
	filter := exec.CommandContext(t.Context(), "nsenter", "--net=/run/netns/wh-ports-h2", "iptables", "-w",
		"-t", "raw", "-I", "PREROUTING", "-s", l.Hosts[0].Address.String(), "-p", "tcp", "--dport", "25672",
		"-j", "DROP")
	output, err := filter.CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
	problems, err = firewallProblems(t.Context(), machines, cluster)
	require.NoError(t, err)
	assert.Equal(t, []string{"host h2 cannot be reached at " + hosts[1].Address +
		" from host h1, port 25672: open these ports between the hosts"}, problems)
	leftovers, err := engines[0].Containers(t.Context(), nil)
	require.NoError(t, err)
	assert.Empty(t, leftovers, "the probe containers must be removed")
}
