package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"warren/operate/cluster"
)

// turnTimeout is how long an examination waits for its turn, and how long it can keep others waiting.
const turnTimeout = 10 * time.Minute

// turnScript prints a line once it has a lock, and keeps the lock until its input ends or $0 seconds have
// passed.
const turnScript = `exec 9>/dev/shm/warren-doctor && flock 9 && echo && exec timeout "$0" cat`

// awaitTurn waits until no other examination of the cluster is running. Otherwise, several examinations could
// inspect a majority of the nodes at once, and their queries would time out while they wait for each other.
// The turn ends when release is called or this process ends.
//
// The lock is in the first container that can provide it. If there is none, there is no node to protect
// either.
func awaitTurn(ctx context.Context, c *cluster.Cluster) (release func(), err error) {
	for _, node := range c.Nodes() {
		if state, err := c.State(ctx, node.Container); err != nil || state != stateRunning {
			continue
		}
		lock, err := c.DockerOn(node.Host).Pipe(ctx, node.Container, "bash", "-c", turnScript,
			fmt.Sprint(turnTimeout.Seconds()))
		if err != nil {
			continue
		}
		release = func() { _ = lock.Close() }
		stopWatching := context.AfterFunc(ctx, release)
		_ = lock.SetReadDeadline(time.Now().Add(turnTimeout)) // If this fails, so does the read.
		_, err = lock.Read(make([]byte, 1))
		stopWatching()
		if err == nil {
			return release, nil
		}
		release()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, fmt.Errorf("other runs of `warren doctor` have been in progress for %s. Stop them, and "+
				"run this command again", turnTimeout)
		}
	}
	return func() {}, context.Cause(ctx)
}
