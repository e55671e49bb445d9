package engine

import (
	"context"
	"io"
	"net"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
)

// relay joins its standard input and output to a TCP connection, and ends when either side closes.
const relay = `exec 3<>"/dev/tcp/$0/$1" || exit; cat <&3 & cat <&0 >&3 & wait -n; kill $(jobs -p)`

// Dial opens a TCP connection to an address as a container sees it, through the engine's API. So it works
// wherever the engine is reached, whatever ports are published. The container needs bash. If nothing listens
// at the address, reading from the connection finds its end.
func (c *Client) Dial(ctx context.Context, container, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return c.Pipe(ctx, container, "bash", "-c", relay, host, port)
}

// Pipe runs a command in a container, and returns a connection to its standard input and output. Its input
// ends when the connection is closed, or this process ends.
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
	near, far := net.Pipe()
	go func() {
		_, _ = io.Copy(attached.Conn, far) // until one of them is closed
		attached.Close()
	}()
	go func() {
		_, _ = stdcopy.StdCopy(far, io.Discard, attached.Reader)
		_ = far.Close()
	}()
	return near, nil
}
