//go:build cluster

package backup

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
)

// A restore must not continue to fill a queue with x-expires once nothing keeps that queue from expiring.
//
//cluster:shared
func TestARestoreStopsWhenItsQueuesCanExpire(t *testing.T) {
	c := livetest.Open(t)

	t.Run("a queue with x-expires", func(t *testing.T) {
		queue := plan.QueueID{VHost: "/", Name: "keep-alive-expires"}
		livetest.DeclareQueue(t, c, queue.Name,
			map[string]any{"x-queue-type": cluster.Classic, "x-expires": 60_000})
		err := keepQueuesAlive(t.Context(), c, nil, []plan.QueueID{queue}, func(ctx context.Context) error {
			killKeepAliveShell(t, c)
			return wait.Sleep(ctx, time.Minute)
		})
		assert.ErrorIs(t, err, errKeepAliveLost)
	})

	t.Run("a queue that never expires", func(t *testing.T) {
		queue := plan.QueueID{VHost: "/", Name: "keep-alive-permanent"}
		livetest.DeclareQueue(t, c, queue.Name, map[string]any{"x-queue-type": cluster.Classic})
		err := keepQueuesAlive(t.Context(), c, nil, []plan.QueueID{queue}, func(ctx context.Context) error {
			killKeepAliveShell(t, c)
			return wait.Sleep(ctx, 2*time.Second)
		})
		assert.NoError(t, err)
	})
}

// killKeepAliveShell kills the shell of startKeepAlive on the first node, and removes its marker file.
func killKeepAliveShell(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	// The name of the marker file is an argument of the shell.
	const script = `file=$(ls -t /tmp/warren-restore-* | head -n 1) && test -n "$file" &&
		for process in $(grep -l "$file" /proc/[0-9]*/cmdline | cut -d / -f 3); do kill "$process"; done;
		rm "$file"`
	_, err := c.Run(t.Context(), c.Nodes()[0].Container, "sh", "-c", script)
	require.NoError(t, err)
}
