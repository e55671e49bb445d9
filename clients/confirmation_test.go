package clients

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A message in flight is reported as unconfirmed. A confirmed message is reported as confirmed, even if the
// context passed to Wait is already done.
func TestConfirmationWithACancelledContext(t *testing.T) {
	releaseAck := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		<-releaseAck
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()})
	c, err := p.PublishAsync(context.Background(), Message{})
	require.NoError(t, err)
	cancelledCtx, cancel := context.WithCancel(context.Background())
	cancel()
	require.ErrorIs(t, c.Err(), ErrUnconfirmed)
	require.ErrorIs(t, c.Wait(cancelledCtx), ErrUnconfirmed)
	require.ErrorIs(t, c.Wait(cancelledCtx), context.Canceled)
	close(releaseAck)
	require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	// Repeat the call, because select chooses at random when both the outcome and the context are ready.
	for range 100 {
		require.NoError(t, c.Wait(cancelledCtx))
	}
}
