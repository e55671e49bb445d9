package clients

import (
	"log/slog"
	"sync"
	"time"
)

// State is the state of a producer's or a consumer's connection.
type State int

// The states of a connection. It starts out Disconnected and ends up Closed; a consumer that is run again
// leaves that.
const (
	// Disconnected: there is no connection; the next attempt follows by itself.
	Disconnected State = iota
	// Connecting: an endpoint is being tried.
	Connecting
	// Connected: messages flow.
	Connected
	// Blocked: the broker has stopped reading from the connection because it is short of memory or disk
	// space. Only publishing is affected. It is waited out, not reconnected: a new connection would be
	// blocked as well.
	Blocked
	// Closed: closed for good, by the application.
	Closed
)

// String is the state's name in lower case.
func (s State) String() string {
	switch s {
	case Disconnected:
		return "disconnected"
	case Connecting:
		return "connecting"
	case Connected:
		return "connected"
	case Blocked:
		return "blocked"
	case Closed:
		return "closed"
	default:
		return "unknown"
	}
}

// StateChange is one change of state.
type StateChange struct {
	From, To State
	// Endpoint is the endpoint concerned, without credentials; empty for Closed.
	Endpoint string
	// Err says why, for Disconnected and Blocked.
	Err error
	At  time.Time
}

// maxPendingChanges is how many changes of state may wait for a callback that is slow.
const maxPendingChanges = 100

// stateTracker holds a user's state, and reports its changes in order, one at a time.
type stateTracker struct {
	log    *slog.Logger
	notify func(StateChange) // nil for nobody

	calls   callbackQueue
	mu      sync.Mutex
	state   State
	lastErr error // the last reason for not being Connected
}

func newStateTracker(cfg *connectionConfig) *stateTracker {
	return &stateTracker{log: cfg.logger, notify: cfg.stateChange}
}

// set changes the state; setting the same state again is no change.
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
	s.calls.add(func() {
		s.report(change)
		if s.notify != nil {
			s.notify(change)
		}
	}, maxPendingChanges)
}

// lastError is why messages do not flow right now; nil while they do.
func (s *stateTracker) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastErr
}

// report logs a change: what goes wrong as a warning, what is normal as information.
func (s *stateTracker) report(change StateChange) {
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

// callbackQueue calls functions of the application one at a time and in order, on a goroutine of its own that
// lasts as long as there are any. No lock is held meanwhile, so that they may call whatever they want.
type callbackQueue struct {
	mu      sync.Mutex
	waiting []func()
	running bool
}

// add has f called. If there are most waiting already, and most is not 0, the oldest of them is dropped.
func (q *callbackQueue) add(f func(), most int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if most > 0 && len(q.waiting) >= most {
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
			q.running, q.waiting = false, nil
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
