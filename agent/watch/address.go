package watch

import (
	"context"
	"net"

	"warren/agent/peer"
	"warren/internal/wait"
)

// watchAddress tries the virtual address repeatedly, and publishes whether a load balancer takes clients
// there. It publishes nothing until the address has answered once: a firewall on the host may refuse this
// container, and let clients in.
func (c Exporter) watchAddress(ctx context.Context, put func([]peer.Gauge)) {
	reached := false
	for c.VirtualAddress != "" && ctx.Err() == nil {
		answers := c.addressAnswers(ctx)
		if reached = reached || answers; reached && ctx.Err() == nil {
			put([]peer.Gauge{addressGauge(answers)})
		}
		_ = wait.Sleep(ctx, lookInterval) // the loop sees that ctx has ended
	}
}

func addressGauge(answers bool) peer.Gauge {
	gauge := peer.Gauge{
		Name: "warren_virtual_address_answers",
		Help: "Whether a load balancer takes clients at the virtual address.",
	}
	if answers {
		gauge.Value = 1
	}
	return gauge
}

func (c Exporter) addressAnswers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.VirtualAddress)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
