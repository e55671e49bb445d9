package node

import (
	"context"
	"io"
	"net"
	"os"
	"time"

	"warren/topology"
)

// A backup needs a node's files at rest. It does not stop the container, which nobody would start again if
// the backup was killed. It asks the agent for a pause instead, and the agent ends that by itself.

// pauseTimeout ends a pause of which the backup says nothing: it has lost its network, or nobody reads what
// it writes.
const pauseTimeout = 2 * time.Minute

// pauseRequests delivers the connection of the first backup that asks for a pause.
func (a *Agent) pauseRequests(ctx context.Context) <-chan net.Conn {
	requests := make(chan net.Conn, 1)
	_ = os.Remove(topology.PauseSocketPath) // of the container's last run, if any
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", topology.PauseSocketPath)
	if err != nil {
		a.log.Warn("this node can't be backed up", "error", err)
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

// hold tells a backup that RabbitMQ has stopped. It returns when the backup hangs up, has sent nothing for
// timeout, or stop is closed.
func hold(backup net.Conn, timeout time.Duration, stop <-chan struct{}) {
	defer backup.Close()
	over := make(chan struct{})
	go func() {
		defer close(over)
		_, err := backup.Write([]byte{'\n'})
		for err == nil {
			if err = backup.SetReadDeadline(time.Now().Add(timeout)); err == nil {
				_, err = backup.Read(make([]byte, 64))
			}
		}
	}()
	select {
	case <-over:
	case <-stop:
	}
}

// Pause has the agent of this container stop RabbitMQ, and writes a line when that is done. RabbitMQ stays
// stopped as long as input keeps coming. Then the container starts again.
func Pause(ctx context.Context, input io.Reader, output io.Writer) error {
	agent, err := new(net.Dialer).DialContext(ctx, "unix", topology.PauseSocketPath)
	if err != nil {
		return err
	}
	defer agent.Close()
	ended := make(chan error, 2)
	go func() { _, err := io.Copy(agent, input); ended <- err }()
	go func() { _, err := io.Copy(output, agent); ended <- err }()
	return <-ended
}
