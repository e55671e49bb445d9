package node

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// During a pause, the agent keeps RabbitMQ stopped so that a backup can copy its files. In each case, a
// backup sends keepalives for an hour, and then something happens that must end the pause. wantDelay is how
// much longer the pause lasts after the last keepalive.
func TestPauseEndsAutomatically(t *testing.T) {
	for name, test := range map[string]struct {
		afterKeepalives func(backup net.Conn, stop chan struct{})
		wantDelay       time.Duration
	}{
		"the backup disconnects": {func(backup net.Conn, _ chan struct{}) { _ = backup.Close() }, 0},
		"the backup is silent":   {func(net.Conn, chan struct{}) {}, pauseTimeout},
		"the container stops":    {func(_ net.Conn, stop chan struct{}) { close(stop) }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			// The pipe stands for the connection between the agent and the backup.
			agentConn, backup := net.Pipe()
			began := time.Now()
			stop := make(chan struct{})
			go func() {
				// Read the agent's notification that RabbitMQ has stopped.
				_, _ = backup.Read(make([]byte, 1))
				for range 60 {
					time.Sleep(time.Minute)
					_, _ = backup.Write([]byte{'\n'})
				}
				test.afterKeepalives(backup, stop)
			}()
			holdPause(agentConn, pauseTimeout, stop)
			assert.Equal(t, time.Hour+test.wantDelay, time.Since(began), name)
		})
	}
}
