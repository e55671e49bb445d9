package fault

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"syscall"

	"warren/operate/cluster"
)

// Claim locks a stack until release is called, so that only one process at a time injects or heals faults
// in it. A second process would mistake the faults of the first for the leftovers of an interrupted run,
// and would inject its own faults on top of them.
//
// The lock is a socket in Linux's abstract namespace, so it is released when the process exits for any
// reason, and it leaves no file behind. Processes on other machines cannot see it.
func Claim(ctx context.Context, c *cluster.Cluster) (release func(), err error) {
	name := fmt.Sprintf("@warren-faults-%x", sha256.Sum256([]byte(c.Stack()+" "+c.Outputs().Owner)))
	socket, err := new(net.ListenConfig).Listen(ctx, "unix", name)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("another warren command is injecting or healing faults in stack %s: wait for it "+
			"to finish, or stop it with Ctrl-C", c.Stack())
	}
	if err != nil {
		return nil, fmt.Errorf("locking stack %s: %w", c.Stack(), err)
	}
	return func() { _ = socket.Close() }, nil // The socket carries no data, so the error does not matter.
}
