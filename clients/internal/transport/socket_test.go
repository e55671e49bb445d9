package transport

import (
	"context"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWriteTimesOutOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 10
		client, server := net.Pipe()
		defer client.Close()
		go func() {
			for range size {
				time.Sleep(Patience * 2 / 3)
				_, _ = server.Read(make([]byte, 1))
			}
		}()
		s := &socket{Conn: client}
		n, err := s.Write(make([]byte, size))
		require.NoError(t, err)
		require.Equal(t, size, n)

		_, err = s.Write(make([]byte, size))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	})
}

func TestWriteWaitsWhileTheConnectionIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		s := &socket{Conn: client}
		s.owner.Store(&Conn{blocking: Blocking{Active: true}})
		time.AfterFunc(time.Hour+time.Second, func() { _, _ = server.Read(make([]byte, 1)) })
		_, err := s.Write([]byte{0})
		require.NoError(t, err)
	})
}

// amqp091-go does not renew the read deadline while one of its writes is blocked.
func TestEveryReadRenewsTheHeartbeatTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, heartbeats = 3 * time.Second, 10
		client, server := net.Pipe()
		go func() {
			for range heartbeats {
				time.Sleep(timeout / 2)
				_, _ = server.Write([]byte{0})
			}
		}()
		s := &socket{Conn: client}
		c := &Conn{socket: s}
		c.ctx, c.cancel = context.WithCancelCause(t.Context())
		s.owner.Store(c)
		require.NoError(t, s.SetReadDeadline(time.Now().Add(timeout)))
		received, err := io.ReadAll(s)
		require.Len(t, received, heartbeats)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.ErrorIs(t, c.Cause(), ErrNoHeartbeat)
	})
}
