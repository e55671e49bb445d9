package clients

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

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

// There is no use in trying again when all endpoints refuse the user. One that does may lack its database.
func TestAllEndpointsMustRefuse(t *testing.T) {
	c, err := newConnector([]string{"amqp://a", "amqp://b"}, connectionConfig{}, false)
	require.NoError(t, err)
	refuse, fail := ErrAuthentication, errors.New("connection refused")
	finish := func(err error) bool {
		d := new(dialAttempt)
		c.finishLocked(d, nil, err)
		return d.refused
	}
	for range 3 {
		require.False(t, finish(refuse))
		require.False(t, finish(fail))
	}
	require.False(t, finish(refuse))
	require.True(t, finish(refuse))
	require.True(t, finish(refuse), "it takes no other round")
	c.authenticated = true
	require.False(t, finish(refuse))
}

// An endpoint that can't be reached does not hide that another one refuses the user.
func TestRefusalIsRemembered(t *testing.T) {
	c, err := newConnector([]string{"amqp://a", "amqp://b"}, connectionConfig{}, false)
	require.NoError(t, err)
	lost := errors.New("connection refused")
	c.finishLocked(new(dialAttempt), nil, ErrAuthentication)
	d := new(dialAttempt)
	c.finishLocked(d, nil, lost)
	require.ErrorIs(t, d.err, lost)
	require.ErrorIs(t, d.err, ErrAuthentication)
	require.False(t, d.refused)
}

func TestStates(t *testing.T) {
	reported := make(chan StateChange, 10)
	s := stateTracker{log: slog.New(slog.DiscardHandler), notify: func(c StateChange) { reported <- c }}
	lost := errors.New("lost")
	s.set(Disconnected, "e", nil) // where it starts: no change
	s.set(Connecting, "e", nil)
	s.set(Connected, "e", nil)
	require.NoError(t, s.lastError())
	s.set(Disconnected, "e", lost)
	s.set(Connecting, "e", nil)
	require.ErrorIs(t, s.lastError(), lost, "still the reason")
	s.set(Closed, "", nil)
	var to []State
	for from := Disconnected; from != Closed; {
		change := <-reported
		require.Equal(t, from, change.From)
		from = change.To
		to = append(to, from)
	}
	require.Equal(t, []State{Connecting, Connected, Disconnected, Connecting, Closed}, to)
	require.Equal(t, "blocked", Blocked.String())
}
