//go:build cluster

package hosts

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestAVirtualAddressOpensNothingElse deploys a stack on three hosts without a TLS setting. It must accept
// only TLS, and only on the hosts' addresses and the virtual address.
//
//cluster:long
func TestAVirtualAddressOpensNothingElse(t *testing.T) {
	l, hosts := newLab(t, "virtual", 3)
	require.NoError(t, l.Load(t.Context(), topology.KeepalivedImage))
	octets := l.Hosts[0].Address.As4()
	octets[3] = 100
	address := netip.AddrFrom4(octets).String()
	s := livestack.New(t, map[string]any{
		"warren:hosts": hosts, "warren:ports": nil, "warren:virtualAddress": address,
		"warren:tls": "", // This selects Warren's default instead of that of the tests.
	})
	c := livetest.Connect(t, s.MustUp())
	requireTLS(t, c, false)

	out := c.Outputs()
	requireServed := func() {
		require.NoError(t, wait.Within(t.Context(), detectionTimeout, time.Second, "the virtual address",
			func(ctx context.Context) error { return publishAndGet(ctx, c.TLS(), out.AMQPURL, out.AMQPURL) }))
	}
	requireServed()
	for i, balancer := range out.LoadBalancers {
		docker := c.DockerOn(balancer.Host)
		details, err := docker.Inspect(t.Context(), balancer.Container)
		require.NoError(t, err)
		for port, bindings := range details.NetworkSettings.Ports {
			allowed := []string{hosts[i].Address, address}
			if port.Num() == topology.BalancerMetricsPort {
				allowed = []string{"127.0.0.1"} // This is the health check of keepalived.
			}
			for _, binding := range bindings {
				assert.Contains(t, allowed, binding.HostIP.String(), port)
			}
		}

		t.Log("the other host serves the address, and HAProxy starts on a host that does not have it")
		_, err = s.Shell("docker -H " + l.Hosts[i].Engine + " stop " + balancer.Container)
		require.NoError(t, err)
		requireServed()
		require.NoError(t, docker.Start(t.Context(), balancer.Container))
	}
}
