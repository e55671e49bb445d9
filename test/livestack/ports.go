// Package livestack gives tests stacks of their own on the real engine.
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

// reserved has a UDP socket for each port that freeRange has returned, until the process ends. That keeps the
// tests of other packages from choosing a TCP port while its container is not running.
var reserved sync.Map

// freeRange returns the first of n consecutive ports on which nothing listens, below those the kernel hands
// out.
func freeRange(ctx context.Context, n int) (int, error) {
	for range 1000 {
		if first := 30000 + rand.IntN(2000-n); reserve(ctx, first, n) {
			return first, nil
		}
	}
	return 0, fmt.Errorf("no %d consecutive free ports between 30000 and 32000", n)
}

// TLSOffset is the default of ports.tlsOffset: how much higher a port with TLS is than its plain one.
const TLSOffset = 100

// both are n ports, and those that take their place with TLS.
func both(first, n int) []int {
	var ports []int
	for port := first; port < first+n; port++ {
		ports = append(ports, port, port+TLSOffset)
	}
	return ports
}

// reserve reports whether n ports are free, and reserves them if so.
func reserve(ctx context.Context, first, n int) bool {
	var sockets []net.PacketConn
	for _, port := range both(first, n) {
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
			reserved.Store(socket, true)
		} else {
			socket.Close()
		}
	}
	return free
}

// FreePorts returns ports for a stack of up to five nodes on which nothing listens.
func FreePorts(t *testing.T) topology.PortsConfig {
	t.Helper()
	ports, err := freePorts(t.Context())
	require.NoError(t, err)
	return ports
}

func freePorts(ctx context.Context) (topology.PortsConfig, error) {
	var ports topology.PortsConfig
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
		var err error
		if *part.first, err = freeRange(ctx, part.n); err != nil {
			return topology.PortsConfig{}, err
		}
	}
	return ports, nil
}
