package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/internal/wait"
	"warren/topology"
)

// health is what was seen of the node for the load balancers.
type health struct {
	mu     sync.Mutex
	memory pulseTracker
}

// readiness is what load balancers are told about the node.
func (a *Agent) readiness() readiness {
	seen := a.healthState()
	seen.Stopping = a.store.get().Phase == peer.Stopping
	return readinessOf(seen)
}

// healthState is what the node's pulses say until now.
func (a *Agent) healthState() healthState {
	a.health.mu.Lock()
	defer a.health.mu.Unlock()
	return a.health.memory.snapshot(time.Now())
}

// pulseLimit is more than a pulse has, in bytes.
const pulseLimit = 4 << 10

// listen takes the node's pulses until ctx ends.
func (a *Agent) listen(ctx context.Context) {
	const rest = time.Second
	for ctx.Err() == nil {
		if err := a.listenUntilItFails(ctx); err != nil && ctx.Err() == nil {
			a.log.Warn("can't receive the node's health reports", "error", err)
		}
		_ = wait.Sleep(ctx, rest) // the loop sees that ctx has ended
	}
}

func (a *Agent) listenUntilItFails(ctx context.Context) error {
	address := fmt.Sprintf("127.0.0.1:%d", topology.AgentPort)
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp4", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	buffer := make([]byte, pulseLimit)
	for {
		n, _, err := conn.ReadFrom(buffer)
		if err != nil {
			return err
		}
		var pulse pulseReport
		if err := json.Unmarshal(buffer[:n], &pulse); err != nil {
			return fmt.Errorf("%q is no pulse: %w", buffer[:n], err)
		}
		a.health.mu.Lock()
		a.health.memory.Add(pulse, time.Now())
		a.health.mu.Unlock()
	}
}

// probeSilentNode tries to connect to a node that has stopped sending pulses, until ctx ends. Silence alone
// does not count against a node.
func (a *Agent) probeSilentNode(ctx context.Context) {
	const interval = time.Second
	for wait.Sleep(ctx, interval) == nil {
		now := time.Now()
		a.health.mu.Lock()
		quiet := a.health.memory.Quiet(now)
		a.health.mu.Unlock()
		if !quiet {
			continue
		}
		asking, done := context.WithTimeout(ctx, interval)
		answered := a.rabbit.Greets(asking, string(a.desired.Self), topology.AMQPPort)
		done()
		a.health.mu.Lock()
		a.health.memory.Answered(answered, now)
		a.health.mu.Unlock()
	}
}

// awaitLoadBalancers waits until the load balancers know that the node stops, and send it no new clients.
// They ask several times a second. The wait has a limit, because a load balancer may be gone.
func (a *Agent) awaitLoadBalancers(ctx context.Context) {
	const (
		limit    = 3 * time.Second
		interval = 20 * time.Millisecond
	)
	err := wait.Within(ctx, limit, interval, "the load balancers to know that the node stops",
		func(context.Context) error {
			if n := a.agentCheck.Unaware(stateDrain, time.Now()); n > 0 {
				return fmt.Errorf("%d still send it clients", n)
			}
			return nil
		})
	if err != nil {
		a.log.Warn("stopping anyway", "error", err)
	}
}
