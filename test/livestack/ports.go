// Package livestack creates temporary stacks on the real Docker engine for tests.
package livestack

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"warren/topology"
)

// lockSockets keeps a UDP socket open on each port that freeRange has returned, until the process exits. The
// stacks use only the TCP ports, and the UDP socket with the same number acts as a lock across processes.
// The function reserve rejects a port whose UDP socket is taken, so the tests of another package cannot
// choose that port even while no container is listening on it.
var lockSockets sync.Map

// freeRange reserves n consecutive free ports below the kernel's ephemeral range, and returns the first.
func freeRange(ctx context.Context, n int) (int, error) {
	for range 1000 {
		first := 30000 + rand.IntN(2000-n)
		if reserve(ctx, first, n) {
			return first, nil
		}
	}
	return 0, fmt.Errorf("cannot find %d consecutive free ports between 30000 and 32000", n)
}

// TLSOffset is the default of ports.tlsOffset, the difference between a TLS port and its plain-text port.
const TLSOffset = 100

// withTLSPorts returns n consecutive ports together with their TLS counterparts.
func withTLSPorts(first, n int) []int {
	var ports []int
	for port := first; port < first+n; port++ {
		ports = append(ports, port, port+TLSOffset)
	}
	return ports
}

// reserve reserves n consecutive ports and their TLS counterparts, and reports whether all of them were
// free.
func reserve(ctx context.Context, first, n int) bool {
	var sockets []net.PacketConn
	for _, port := range withTLSPorts(first, n) {
		address := fmt.Sprintf("127.0.0.1:%d", port)
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
		if err != nil {
			break
		}
		l.Close()
		socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", address)
		if err != nil {
			break
		}
		sockets = append(sockets, socket)
	}
	free := len(sockets) == 2*n
	for _, socket := range sockets {
		if free {
			lockSockets.Store(socket, true)
		} else {
			socket.Close()
		}
	}
	return free
}

// FreePorts reserves free ports for a stack of up to five nodes.
func FreePorts(t *testing.T) topology.PortsConfig {
	t.Helper()
	ports, err := freePorts(t.Context())
	require.NoError(t, err)
	return ports
}

// sparePorts contains the ports of removed stacks, which this process still has reserved. Reusing them
// keeps a process that deploys many stacks from running out of ports.
var sparePorts = make(chan topology.PortsConfig, 8)

// releasePorts makes the ports of a removed stack available for the next stack of this process.
func releasePorts(ports topology.PortsConfig) {
	select {
	case sparePorts <- ports:
	default: // There are enough spare ports.
	}
}

func freePorts(ctx context.Context) (topology.PortsConfig, error) {
	select {
	case ports := <-sparePorts:
		return ports, nil
	default:
	}

	var ports topology.PortsConfig
	// Settings for which every node needs its own port get five consecutive ports. The plugin protocols need a
	// sixth port for the load balancer.
	for _, part := range []struct {
		first *int
		n     int
	}{
		{&ports.AMQP, 5},
		{&ports.Management, 5},
		{&ports.LoadBalancerAMQP, 1},
		{&ports.LoadBalancerManagement, 1},
		{&ports.Stats, 1},
		{&ports.Prometheus, 1},
		{&ports.Alertmanager, 1},
		{&ports.Grafana, 1},
		{&ports.MQTT, 6},
		{&ports.STOMP, 6},
		{&ports.Stream, 6},
		{&ports.WebMQTT, 6},
		{&ports.WebSTOMP, 6},
	} {
		first, err := freeRange(ctx, part.n)
		if err != nil {
			return topology.PortsConfig{}, err
		}
		*part.first = first
	}
	return ports, nil
}
