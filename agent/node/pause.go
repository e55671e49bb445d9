package node

import (
	"context"
	"fmt"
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

// listenForPauseRequest starts listening on the pause socket. The returned channel receives the connection
// of the first backup that requests a pause. If listening fails, the channel never receives anything.
func (a *Agent) listenForPauseRequest(ctx context.Context) <-chan net.Conn {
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

// stopForBackup stops the node, and returns an error if RabbitMQ is still running after StopTimeout. The
// Docker engine does not know about a pause, so it does not kill a shutdown that hangs. The agent must
// therefore exit on an error, which kills the Erlang VM, fails the backup, and restarts the container.
func (a *Agent) stopForBackup(ctx context.Context) error {
	a.log.Info("stopping for a backup")
	ctx, cancel := context.WithTimeout(ctx, StopTimeout)
	defer cancel()
	a.stop(ctx)
	select {
	case <-a.exited:
		return nil
	default:
		return fmt.Errorf("restarting the node, because RabbitMQ did not stop for a backup within %s", StopTimeout)
	}
}

// holdPause notifies a backup that RabbitMQ has stopped. It returns when the backup disconnects, when the
// backup has sent nothing for timeout, or when stop is closed.
func holdPause(backup net.Conn, timeout time.Duration, stop <-chan struct{}) {
	defer backup.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// A single newline tells the backup that RabbitMQ has stopped.
		if _, err := backup.Write([]byte{'\n'}); err != nil {
			return
		}
		for {
			if err := backup.SetReadDeadline(time.Now().Add(timeout)); err != nil {
				return
			}
			// Any data counts as a keepalive, so the content is discarded.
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

// Pause is the backup's end of a pause. It asks the agent in this container to stop RabbitMQ, and writes a
// line to output once RabbitMQ has stopped. Everything read from input is forwarded to the agent as a
// keepalive, so RabbitMQ stays stopped for as long as input keeps arriving. When the pause ends, the
// container is restarted.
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
