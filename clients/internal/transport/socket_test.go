package transport

import (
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
				time.Sleep(DefaultWriteTimeout * 2 / 3)
				_, _ = server.Read(make([]byte, 1))
			}
		}()
		s := &socket{Conn: client, writeTimeout: DefaultWriteTimeout}
		n, err := s.Write(make([]byte, size))
		require.NoError(t, err)
		require.Equal(t, size, n)
		require.False(t, s.writeTimedOut.Load())

		_, err = s.Write(make([]byte, size))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.True(t, s.writeTimedOut.Load())
	})
}
