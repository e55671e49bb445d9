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
	judge func() readiness

	mu     sync.Mutex
	askers map[string]answer
}

// answer is what a load balancer was told last, and when.
type answer struct {
	state readinessState
	at    time.Time
}

// askerLasts is how long a load balancer counts as present after its last question. That is several times the
// longest interval between checks, 2 s.
const askerLasts = 10 * time.Second

// maxAskers is many more than a stack has load balancers. Anybody may ask.
const maxAskers = 256

// newAgentCheckHandler returns a desk that answers with what judge returns.
func newAgentCheckHandler(judge func() readiness) *agentCheckHandler {
	return &agentCheckHandler{judge: judge, askers: map[string]answer{}}
}

// words are the answers for HAProxy. Each says whether the node gets new clients ("ready" or "drain") and
// whether it keeps those it has ("up" or "down"). HAProxy does not change what an answer leaves out.
var words = map[readinessState]string{stateReady: "ready up", stateDrain: "drain up", stateDown: "ready down"}

// ServeHTTP answers with a single line of plain text, not with HTTP, because that is what HAProxy's agent
// check reads.
func (d *agentCheckHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
	verdict := d.judge()
	line := words[verdict.State]
	if verdict.Reason != "" {
		line += " #" + verdict.Reason
	}
	const patience = time.Second
	if conn.SetDeadline(time.Now().Add(patience)) != nil {
		return
	}
	if _, err := fmt.Fprintf(conn, "%s\n", line); err == nil {
		d.note(r.RemoteAddr, verdict.State, time.Now())
	}
}

func (d *agentCheckHandler) note(address string, state readinessState, at time.Time) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.askers[host]; !known && len(d.askers) >= maxAskers {
		maps.DeleteFunc(d.askers, func(_ string, last answer) bool { return at.Sub(last.at) > askerLasts })
		if len(d.askers) >= maxAskers {
			return
		}
	}
	d.askers[host] = answer{state, at}
}

// Unaware counts the load balancers that have asked recently, and whose last answer was another state.
func (d *agentCheckHandler) Unaware(state readinessState, now time.Time) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	count := 0
	for asker, last := range d.askers {
		switch {
		case now.Sub(last.at) > askerLasts:
			delete(d.askers, asker)
		case last.state != state:
			count++
		}
	}
	return count
}
