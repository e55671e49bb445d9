package engine

import (
	"context"
	"io"
	"net"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
)

// relayScript is a bash script that connects its standard input and output to a TCP connection to host $0
// and port $1. It exits when either side closes.
const relayScript = `exec 3<>"/dev/tcp/$0/$1" || exit; cat <&3 & cat <&0 >&3 & wait -n; kill $(jobs -p)`

// Dial opens a TCP connection from inside a container to an address, and tunnels it through the engine's
// API. It therefore works wherever the engine is reachable, regardless of which ports are published. The
// container must have bash. If nothing is listening at the address, reading from the connection returns
// io.EOF.
func (c *Client) Dial(ctx context.Context, container, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return c.Pipe(ctx, container, "bash", "-c", relayScript, host, port)
}

// Pipe runs a command in a container, and returns a connection to the command's standard input and output.
// The command's input is closed when the connection is closed or this process exits.
func (c *Client) Pipe(ctx context.Context, container string, command ...string) (net.Conn, error) {
	created, err := c.ExecCreate(ctx, container,
		client.ExecCreateOptions{Cmd: command, AttachStdin: true, AttachStdout: true})
	if err != nil {
		return nil, err
	}
	attached, err := c.ExecAttach(ctx, created.ID, client.ExecAttachOptions{})
	if err != nil {
		return nil, err
	}
	return relay(attached.HijackedResponse), nil
}

// Attach is like [Client.Pipe] for the main process of a container, which does not have to be running yet.
func (c *Client) Attach(ctx context.Context, container string) (net.Conn, error) {
	attached, err := c.ContainerAttach(ctx, container,
		client.ContainerAttachOptions{Stream: true, Stdin: true, Stdout: true})
	if err != nil {
		return nil, err
	}
	return relay(attached.HijackedResponse), nil
}

// relay returns a connection to the standard input and output of an attached process.
func relay(attached client.HijackedResponse) net.Conn {
	callerEnd, relayEnd := net.Pipe()
	go func() {
		_, _ = io.Copy(attached.Conn, relayEnd) // This returns when either connection is closed.
		attached.Close()
	}()
	go func() {
		_, _ = stdcopy.StdCopy(relayEnd, io.Discard, attached.Reader)
		_ = relayEnd.Close()
	}()
	return callerEnd
}
