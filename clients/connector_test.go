package clients

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// There is no backoff until each of the three endpoints has failed once. After many failures, the random
// delay reaches almost the ceiling.
func TestEveryEndpointIsTriedBeforeAWait(t *testing.T) {
	c, err := newConnector([]string{"amqp://a", "amqp://b", "amqp://c"}, connectionConfig{
		reconnect: backoff{base: 20 * time.Millisecond, ceiling: 250 * time.Millisecond},
	}, false)
	require.NoError(t, err)
	for c.failures = range 3 {
		require.Zero(t, c.delayLocked())
	}
	c.failures = 8
	var longest time.Duration
	for range 1000 {
		longest = max(longest, c.delayLocked())
	}
	require.Greater(t, longest, c.cfg.reconnect.ceiling*9/10)
	require.LessOrEqual(t, longest, c.cfg.reconnect.ceiling)
}

// The connector gives up only if all endpoints refuse the login. A single endpoint that refuses it may be a
// node with an empty database, which does not know the user.
func TestAllEndpointsMustRefuse(t *testing.T) {
	c, err := newConnector([]string{"amqp://a", "amqp://b"}, connectionConfig{}, false)
	require.NoError(t, err)
	refusedErr := ErrAuthentication
	networkErr := errors.New("connection refused")
	// givesUpAfter records an attempt to connect that failed with err, and reports whether the connector
	// considers further attempts pointless.
	attempts := 0
	givesUpAfter := func(err error) bool {
		d := new(dialAttempt)
		c.finishLocked(d, dialResult{index: attempts % 2, err: err})
		attempts++
		return d.permanent
	}
	// The attempts alternate between the two endpoints, so here only one of the two refuses the login.
	for range 3 {
		require.False(t, givesUpAfter(refusedErr))
		require.False(t, givesUpAfter(networkErr))
	}
	// Two refusals in a row mean that both endpoints have refused.
	require.False(t, givesUpAfter(refusedErr))
	require.True(t, givesUpAfter(refusedErr))
	require.True(t, givesUpAfter(refusedErr), "every further refusal must be reported immediately")
	// Once a login has succeeded, refusals no longer make the connector give up.
	c.authenticated = true
	require.False(t, givesUpAfter(refusedErr))
}

// An unreachable endpoint does not hide the fact that another endpoint refused the login.
func TestRefusalIsRemembered(t *testing.T) {
	c, err := newConnector([]string{"amqp://a", "amqp://b"}, connectionConfig{}, false)
	require.NoError(t, err)
	networkErr := errors.New("connection refused")
	c.finishLocked(new(dialAttempt), dialResult{err: ErrAuthentication})
	d := new(dialAttempt)
	c.finishLocked(d, dialResult{index: 1, err: networkErr})
	require.ErrorIs(t, d.err, networkErr)
	require.ErrorIs(t, d.err, ErrAuthentication)
	require.False(t, d.permanent)
}

// A stateTracker reports every change of state in order, and remembers the last error while reconnecting.
func TestStates(t *testing.T) {
	reported := make(chan StateChange, 10)
	s := stateTracker{log: slog.New(slog.DiscardHandler), notify: func(c StateChange) { reported <- c }}
	networkErr := errors.New("lost")
	s.set(Disconnected, "e", nil) // the initial state, so no change is reported
	s.set(Connecting, "e", nil)
	s.set(Connected, "e", nil)
	require.NoError(t, s.lastError())
	s.set(Disconnected, "e", networkErr)
	s.set(Connecting, "e", nil)
	require.ErrorIs(t, s.lastError(), networkErr, "the error must be kept while reconnecting")
	s.set(Closed, "", nil)
	var states []State
	for from := Disconnected; from != Closed; {
		change := <-reported
		require.Equal(t, from, change.From)
		from = change.To
		states = append(states, from)
	}
	require.Equal(t, []State{Connecting, Connected, Disconnected, Connecting, Closed}, states)
	require.Equal(t, "blocked", Blocked.String())
}
