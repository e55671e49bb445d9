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

// Claim reserves a stack for one program that injects or heals faults, until release is called. A second one
// would take the faults of the first for leftovers, and add its own to them.
//
// The claim is a socket in Linux's abstract namespace. So it ends with its process, however that ends, and
// leaves no file. Programs on other machines do not see it.
func Claim(ctx context.Context, c *cluster.Cluster) (release func(), err error) {
	name := fmt.Sprintf("@warren-faults-%x", sha256.Sum256([]byte(c.Stack()+" "+c.Outputs().Owner)))
	socket, err := new(net.ListenConfig).Listen(ctx, "unix", name)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("another run of warren is breaking or healing stack %s: wait for it, or end it "+
			"with Ctrl-C", c.Stack())
	}
	if err != nil {
		return nil, fmt.Errorf("reserve stack %s: %w", c.Stack(), err)
	}
	return func() { _ = socket.Close() }, nil // it was only held
}
