package clients

import (
	"cmp"
	"log/slog"
	"sync"
	"time"
)

// State is the state of a producer's or a consumer's connection.
type State int

// These are the connection states. The initial state is Disconnected and the final state is Closed. A
// consumer leaves the Closed state if Run is called again.
const (
	// Disconnected means that there is no connection. The client will reconnect automatically.
	Disconnected State = iota
	// Connecting means that the client is trying to connect to an endpoint.
	Connecting
	// Connected means that the client can send or receive messages.
	Connected
	// Blocked means that the broker has stopped reading from the connection because it is low on memory or
	// disk space. Only connections that publish are blocked. The client waits instead of reconnecting, because
	// a new connection would also be blocked.
	Blocked
	// Closed means that the application has closed the client.
	Closed
)

// String returns the name of the state in lower case.
func (s State) String() string {
	names := map[State]string{
		Disconnected: "disconnected", Connecting: "connecting", Connected: "connected",
		Blocked: "blocked", Closed: "closed",
	}
	return cmp.Or(names[s], "unknown")
}

// StateChange describes a transition between two states.
type StateChange struct {
	From, To State
	// Endpoint is the URI of the endpoint, without credentials. It is empty if To is Closed.
	Endpoint string
	// Err is the reason for the change if To is Disconnected or Blocked.
	Err error
	At  time.Time // when the state changed
}

// maxPendingChanges is the maximum number of state changes that are queued for a slow callback. Beyond
// that, the oldest are dropped.
const maxPendingChanges = 100

// stateTracker holds the state of one producer, consumer or requester, and reports changes in order, one at
// a time.
type stateTracker struct {
	log    *slog.Logger
	notify func(StateChange) // may be nil

	callbacks callbackQueue
	mu        sync.Mutex
	state     State
	lastErr   error // the last reason for not being Connected
}

func newStateTracker(cfg *connectionConfig) *stateTracker {
	return &stateTracker{log: cfg.logger, notify: cfg.stateChange}
}

// set changes the state. Setting the current state again has no effect.
func (s *stateTracker) set(to State, endpoint string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == to {
		return
	}
	change := StateChange{From: s.state, To: to, Endpoint: endpoint, Err: err, At: time.Now()}
	s.state = to
	switch {
	case to == Connected:
		s.lastErr = nil
	case err != nil:
		s.lastErr = err
	}
	s.callbacks.add(func() {
		s.logChange(change)
		if s.notify != nil {
			s.notify(change)
		}
	}, maxPendingChanges)
}

// lastError returns the most recent reason for not being connected, or nil while connected.
func (s *stateTracker) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastErr
}

// logChange logs a state change. Problems are logged as warnings, and normal changes at lower levels.
func (s *stateTracker) logChange(change StateChange) {
	switch change.To {
	case Disconnected:
		s.log.Warn("disconnected", "endpoint", change.Endpoint, "error", change.Err)
	case Blocked:
		s.log.Warn("blocked by the broker", "endpoint", change.Endpoint, "reason", change.Err)
	case Connecting:
		s.log.Debug("connecting", "endpoint", change.Endpoint)
	case Connected:
		s.log.Info("connected", "endpoint", change.Endpoint, "was", change.From.String())
	case Closed:
		s.log.Debug("closed")
	}
}

// callbackQueue runs application callbacks in order, one at a time, on a goroutine that exits when the
// queue is empty. No lock is held during a callback, so callbacks can safely call any method.
type callbackQueue struct {
	mu      sync.Mutex
	waiting []func()
	running bool
}

// add queues a call to f. If limit is positive and that many calls are already waiting, the oldest call is
// dropped.
func (q *callbackQueue) add(f func(), limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if limit > 0 && len(q.waiting) >= limit {
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
	}
	q.waiting = append(q.waiting, f)
	if !q.running {
		q.running = true
		go q.run()
	}
}

func (q *callbackQueue) run() {
	for {
		q.mu.Lock()
		if len(q.waiting) == 0 {
			q.running = false
			q.waiting = nil
			q.mu.Unlock()
			return
		}
		f := q.waiting[0]
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
		q.mu.Unlock()
		f()
	}
}
