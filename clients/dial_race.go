package clients

import (
	"context"
	"fmt"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// hedgeDelay is the delay between two connection attempts that RFC 8305, section 5, recommends.
const hedgeDelay = 250 * time.Millisecond

// dialRace contains the dials from the loss of one connection until the next one is open.
//
// A client cannot tell a slow endpoint from a dead one. When an endpoint is silent for the connect timeout,
// the next attempt therefore starts, but the dial stays in the race. The first dial to succeed wins.
// Only one dial to each endpoint outlasts its attempt, which bounds the load on a slow broker.
type dialRace struct {
	connector *connector
	ctx       context.Context // cancelled when the race ends
	end       context.CancelFunc
	results   chan dialResult
	lasting   sync.Map // the indexes of the endpoints that have a dial that can outlast its attempt
}

// dialResult is the outcome of a dial.
type dialResult struct {
	index int // the index of the endpoint
	conn  *transport.Conn
	err   error
}

func newDialRace(c *connector) *dialRace {
	r := &dialRace{connector: c, results: make(chan dialResult)}
	r.ctx, r.end = context.WithCancel(c.ctx)
	return r
}

// attempt dials the endpoint with the given index, and returns the next result of any dial in the race. It
// returns a timeout if no dial receives anything for the connect timeout.
func (r *dialRace) attempt(index int) dialResult {
	c := r.connector
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	e, err := c.withCredentials(ctx, c.endpoints[index])
	if err != nil {
		return dialResult{index: index, err: err}
	}
	var hedge <-chan time.Time
	if _, exists := r.lasting.LoadOrStore(index, true); exists {
		c.background.Go(func() { r.dial(ctx, index, e, func() {}) })
	} else {
		c.background.Go(func() { r.dial(r.ctx, index, e, func() { r.lasting.Delete(index) }) })
		hedge = time.After(hedgeDelay)
	}
	timeout := time.NewTimer(c.cfg.connectTimeout)
	for {
		select {
		case result := <-r.results:
			return result
		case <-hedge:
			// A packet that is lost on the way to a load balancer that is starting is only retransmitted after a
			// second, whereas a second dial succeeds at once.
			if c.handshakeLatency.Age() > hedgeDelay {
				c.background.Go(func() { r.dial(ctx, index, e, func() {}) })
			}
		case <-timeout.C:
			remaining := c.cfg.connectTimeout - c.handshakeLatency.Age()
			if remaining <= 0 {
				err := fmt.Errorf("no response: %w", transport.Timeout(c.cfg.connectTimeout))
				return dialResult{index: index, err: connectError(e, err)}
			}
			timeout.Reset(remaining)
		case <-ctx.Done():
			return dialResult{index: index, err: ErrClosed}
		}
	}
}

// dial connects to e and calls finished. It then passes the result to an attempt, unless ctx is done first.
func (r *dialRace) dial(ctx context.Context, index int, e transport.Endpoint, finished func()) {
	conn, err := r.connector.dial(ctx, e)
	finished()
	ctx, cancel := context.WithTimeout(ctx, transport.Patience)
	defer cancel()
	if ctx.Err() == nil && !isTimeout(err) { // each attempt reports its own timeout
		select {
		case r.results <- dialResult{index, conn, err}:
			return
		case <-ctx.Done():
		}
	}
	if conn != nil {
		_ = conn.Close(r.connector.ctx)
	}
}
