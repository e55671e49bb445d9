package restore

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"

	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/backup/sandbox"
	"warren/operate/cluster"
	"warren/topology"
)

// errKeepAliveLost is the reason why a restore stops when its queues are no longer kept from expiring.
var errKeepAliveLost = errors.New("lost the connection to the node that keeps queues with x-expires from " +
	"expiring during the restore")

// keepQueuesAlive calls restore, and keeps queues with x-expires from expiring until it returns. It first
// redeclares the queues in declarations (see checkpoint.Declarations), and protects them as well.
//
// If the protection ends early, the context of restore is canceled and the error wraps errKeepAliveLost.
// Otherwise, messages would be added to a queue whose expiry timer is already running, and could be deleted
// with that queue before they are dead-lettered.
func keepQueuesAlive(
	ctx context.Context, c *cluster.Cluster, declarations []string, queues []plan.QueueID,
	restore func(context.Context) error,
) error {
	if len(declarations)+len(queues) == 0 {
		return restore(ctx)
	}
	k, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (keepAlive, error) {
		return startKeepAlive(ctx, c, node, declarations, queues)
	})
	if err != nil {
		return err
	}
	defer k.shell.Close()
	if k.queues == 0 {
		return restore(ctx)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		// The shell prints nothing more, so this returns when the shell exits or the connection is closed.
		_, _ = io.Copy(io.Discard, k.shell)
		cancel(errKeepAliveLost)
	}()
	err = restore(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errKeepAliveLost) && !errors.Is(err, errKeepAliveLost) {
		return fmt.Errorf("%w: %w", errKeepAliveLost, err)
	}
	return err
}

// keepAlive is a process on one node that keeps resetting the expiry timers of queues. It runs for as long
// as a marker file exists in the node's container.
type keepAlive struct {
	// shell is the connection to a shell that has created the marker file. The shell removes the file when the
	// connection is closed, which also happens if this process is killed.
	shell net.Conn
	// queues is the number of queues that would otherwise expire.
	queues int
}

// startKeepAlive redeclares queues on a node, and starts a keepAlive there. The caller must close its shell.
func startKeepAlive(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, declarations []string,
	queues []plan.QueueID,
) (keepAlive, error) {
	file := "/tmp/warren-restore-" + rand.Text()
	const script = `touch "$0" && echo && read _; rm -f "$0"`
	shell, err := c.DockerOn(node.Host).Pipe(ctx, node.Container, "sh", "-c", script, file)
	if err != nil {
		return keepAlive{}, err
	}
	// The shell prints a newline once it has created the file.
	if _, err := bufio.NewReader(shell).ReadByte(); err != nil {
		return keepAlive{}, errors.Join(fmt.Errorf("creating %s: %w", file, err), shell.Close())
	}
	k := keepAlive{shell: shell}
	request := map[string]any{
		"declarations": sandbox.NonNil(declarations), "queues": sandbox.NonNil(queues), "file": file,
	}
	if err := c.Call(ctx, node, erlang.Replicas("keep_queues_alive", request), &k.queues); err != nil {
		return keepAlive{}, errors.Join(fmt.Errorf("declaring the queues that expire: %w", err), shell.Close())
	}
	return k, nil
}
