package node

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"
)

// agentCheckHandler responds to HAProxy's agent checks, with which a load balancer polls whether to send
// clients to this node. "Agent check" is HAProxy's own term for this kind of check. The handler records the
// last response sent to each load balancer, so that countUninformed can tell whether all of them know the
// node's state.
type agentCheckHandler struct {
	// currentReadiness returns the node's readiness at the time of the call.
	currentReadiness func() readiness

	mu sync.Mutex
	// balancers maps the IP address of each load balancer to the last response that it was sent.
	balancers map[string]lastResponse
}

// lastResponse is the last state that was sent to a load balancer, and the time at which it was sent.
type lastResponse struct {
	state  readinessState
	sentAt time.Time
}

// balancerTimeout is how long a load balancer is considered present after its last check. It is several
// times the longest check interval, which is 2 s.
const balancerTimeout = 10 * time.Second

// maxBalancers limits the number of recorded load balancers, because any client can send a check. It is far
// more than a stack has.
const maxBalancers = 256

// newAgentCheckHandler returns a handler that responds with the result of current.
func newAgentCheckHandler(current func() readiness) *agentCheckHandler {
	return &agentCheckHandler{currentReadiness: current, balancers: map[string]lastResponse{}}
}

// haproxyStates maps each state to its agent check response. The first word controls whether the node gets
// new clients ("ready" or "drain"), and the second whether it keeps its existing clients ("up" or "down").
// Both are always sent, because HAProxy leaves an omitted setting unchanged.
var haproxyStates = map[readinessState]string{stateReady: "ready up", stateDrain: "drain up",
	stateDown: "ready down"}

// ServeHTTP responds with a single line of plain text rather than an HTTP response, because that is what
// HAProxy's agent check expects.
func (h *agentCheckHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	hijacker, ok := w.(http.Hijacker)
	if !ok {
		http.Error(w, "cannot send a plain-text response on this connection", http.StatusInternalServerError)
		return
	}
	conn, _, err := hijacker.Hijack()
	if err != nil {
		return // The client has disconnected.
	}
	defer conn.Close()

	current := h.currentReadiness()
	line := haproxyStates[current.State]
	if current.Reason != "" {
		line += " #" + current.Reason
	}

	const writeTimeout = time.Second
	if err := conn.SetDeadline(time.Now().Add(writeTimeout)); err != nil {
		return
	}
	if _, err := fmt.Fprintf(conn, "%s\n", line); err != nil {
		return
	}
	h.recordResponse(r.RemoteAddr, current.State, time.Now())
}

// recordResponse records the state that was sent to the load balancer at address. If maxBalancers other
// addresses have been seen within balancerTimeout, a new address is not recorded.
func (h *agentCheckHandler) recordResponse(address string, state readinessState, now time.Time) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, known := h.balancers[host]; !known && len(h.balancers) >= maxBalancers {
		maps.DeleteFunc(h.balancers, func(_ string, last lastResponse) bool {
			return now.Sub(last.sentAt) > balancerTimeout
		})
		if len(h.balancers) >= maxBalancers {
			return
		}
	}
	h.balancers[host] = lastResponse{state, now}
}

// countUninformed returns the number of recently seen load balancers that have not been told that the node
// is draining, because the last response that they were sent contained a different state.
func (h *agentCheckHandler) countUninformed(now time.Time) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	count := 0
	for address, last := range h.balancers {
		switch {
		case now.Sub(last.sentAt) > balancerTimeout:
			delete(h.balancers, address)
		case last.state != stateDrain:
			count++
		}
	}
	return count
}

// serveTakeover tells a load balancer whether the clients of a failed node would be better off on this node.
func (a *Agent) serveTakeover(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(takeoverStatus(a.healthState()))
}

// takeoverStatus returns the status with which to respond to [topology.TakeoverPath].
func takeoverStatus(s healthState) int {
	switch {
	case s.ProbeFailed:
		return http.StatusGatewayTimeout
	case s.canTakeOver():
		return http.StatusOK
	default:
		return http.StatusServiceUnavailable
	}
}
