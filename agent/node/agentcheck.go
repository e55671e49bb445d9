package node

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"
)

// agentCheckHandler answers the agent checks of HAProxy. It remembers which load balancer got which answer.
type agentCheckHandler struct {
	current func() readiness

	mu        sync.Mutex
	balancers map[string]lastAnswer
}

// lastAnswer is what a load balancer was told last, and when.
type lastAnswer struct {
	state readinessState
	at    time.Time
}

// balancerTimeout is how long a load balancer counts as present after its last question. That is several
// times the longest interval between checks, 2 s.
const balancerTimeout = 10 * time.Second

// maxBalancers is many more than a stack has load balancers. Anybody may ask.
const maxBalancers = 256

// newAgentCheckHandler returns a handler that answers with what current returns.
func newAgentCheckHandler(current func() readiness) *agentCheckHandler {
	return &agentCheckHandler{current: current, balancers: map[string]lastAnswer{}}
}

// words are the answers for HAProxy. Each says whether the node gets new clients ("ready" or "drain") and
// whether it keeps those it has ("up" or "down"). HAProxy does not change what an answer leaves out.
var words = map[readinessState]string{stateReady: "ready up", stateDrain: "drain up", stateDown: "ready down"}

// ServeHTTP answers with a single line of plain text, not with HTTP, because that is what HAProxy's agent
// check reads.
func (h *agentCheckHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	hijacker, ok := w.(http.Hijacker)
	if !ok {
		http.Error(w, "can't answer without HTTP", http.StatusInternalServerError)
		return
	}
	conn, _, err := hijacker.Hijack()
	if err != nil {
		return // the other side has left
	}
	defer conn.Close()
	answer := h.current()
	line := words[answer.State]
	if answer.Reason != "" {
		line += " #" + answer.Reason
	}
	const patience = time.Second
	if conn.SetDeadline(time.Now().Add(patience)) != nil {
		return
	}
	if _, err := fmt.Fprintf(conn, "%s\n", line); err == nil {
		h.note(r.RemoteAddr, answer.State, time.Now())
	}
}

func (h *agentCheckHandler) note(address string, state readinessState, at time.Time) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, known := h.balancers[host]; !known && len(h.balancers) >= maxBalancers {
		maps.DeleteFunc(h.balancers, func(_ string, last lastAnswer) bool {
			return at.Sub(last.at) > balancerTimeout
		})
		if len(h.balancers) >= maxBalancers {
			return
		}
	}
	h.balancers[host] = lastAnswer{state, at}
}

// Unaware counts the load balancers that have asked recently, and whose last answer was another state.
func (h *agentCheckHandler) Unaware(state readinessState, now time.Time) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	count := 0
	for asker, last := range h.balancers {
		switch {
		case now.Sub(last.at) > balancerTimeout:
			delete(h.balancers, asker)
		case last.state != state:
			count++
		}
	}
	return count
}
