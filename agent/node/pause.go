package node

import (
	"context"
	"io"
	"net"
	"os"
	"time"

	"warren/topology"
)

// A backup needs a node's files to stay unchanged while it copies them. It does not stop the container,
// because the container would stay stopped if the backup were killed. Instead, it asks the agent for a
// pause: the agent stops RabbitMQ, and keeps it stopped only for as long as the backup stays connected and
// sends keepalives.

// pauseTimeout ends a pause if the backup stops sending keepalives, for example because it has lost its
// network connection or its output is blocked.
const pauseTimeout = 2 * time.Minute

// pauseRequests returns a channel that receives the connection of the first backup that requests a pause.
func (a *Agent) pauseRequests(ctx context.Context) <-chan net.Conn {
	requests := make(chan net.Conn, 1)
	_ = os.Remove(topology.PauseSocketPath) // The socket may be left over from the previous run.
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", topology.PauseSocketPath)
	if err != nil {
		a.log.Warn("cannot listen for pause requests, so this node cannot be backed up", "error", err)
		return requests
	}
	go func() {
		defer listener.Close()
		if conn, err := listener.Accept(); err == nil {
			requests <- conn
		}
	}()
	return requests
}

// holdPause notifies a backup that RabbitMQ has stopped. It returns when the backup disconnects, when the
// backup has sent nothing for timeout, or when stop is closed.
func holdPause(backup net.Conn, timeout time.Duration, stop <-chan struct{}) {
	defer backup.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		if _, err := backup.Write([]byte{'\n'}); err != nil {
			return
		}
		for {
			if err := backup.SetReadDeadline(time.Now().Add(timeout)); err != nil {
				return
			}
			if _, err := backup.Read(make([]byte, 64)); err != nil {
				return
			}
		}
	}()
	select {
	case <-done:
	case <-stop:
	}
}

// Pause asks the agent in this container to stop RabbitMQ, and writes a line to output once it has stopped.
// RabbitMQ stays stopped for as long as input keeps arriving. The container is then restarted.
func Pause(ctx context.Context, input io.Reader, output io.Writer) error {
	agent, err := new(net.Dialer).DialContext(ctx, "unix", topology.PauseSocketPath)
	if err != nil {
		return err
	}
	defer agent.Close()
	results := make(chan error, 2)
	go func() {
		_, err := io.Copy(agent, input)
		results <- err
	}()
	go func() {
		_, err := io.Copy(output, agent)
		results <- err
	}()
	return <-results
}
