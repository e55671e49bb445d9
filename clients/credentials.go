package clients

import (
	"context"
	"fmt"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// credentialsTimeout is the timeout for the application's credentials function, which may need to query a
// secret store.
const credentialsTimeout = 10 * time.Second

// credentialsRetryDelay is how long to wait before calling the credentials function again if the previous
// call has not returned. That call may be waiting for a server that no longer exists.
const credentialsRetryDelay = time.Minute

// credentialsCall is a single call to the application's credentials function.
type credentialsCall struct {
	startedAt          time.Time
	done               chan struct{} // closed when the fields below have been set
	username, password string
	err                error
}

// credentialsSource calls the application's credentials function. That function may ignore its context, so
// only one call runs at a time, and later attempts wait for the result of the same call.
type credentialsSource struct {
	mu   sync.Mutex
	call *credentialsCall // the call in progress, or nil
}

// get waits for the result of fetch until ctx is done. The context of fetch is derived from callCtx.
func (s *credentialsSource) get(
	ctx, callCtx context.Context, fetch credentialsFunc,
) (username, password string, err error) {
	s.mu.Lock()
	call := s.call
	if call == nil || time.Since(call.startedAt) > credentialsRetryDelay {
		call = &credentialsCall{startedAt: time.Now(), done: make(chan struct{})}
		s.call = call
		go s.run(callCtx, call, fetch)
	}
	s.mu.Unlock()
	ctx, cancel := transport.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	select {
	case <-call.done:
		return call.username, call.password, call.err
	case <-ctx.Done():
		return "", "", fmt.Errorf("the credentials function did not return: %w", context.Cause(ctx))
	}
}

// run calls fetch and stores the result in call.
func (s *credentialsSource) run(ctx context.Context, call *credentialsCall, fetch credentialsFunc) {
	ctx, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	call.username, call.password, call.err = fetch(ctx)
	s.mu.Lock()
	if s.call == call {
		s.call = nil
	}
	s.mu.Unlock()
	close(call.done)
}
