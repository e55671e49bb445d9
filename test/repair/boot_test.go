//go:build cluster

package repair

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/wait"
	"warren/test/livetest"
)

// holdGlobalLock starts a process that holds the lock of Erlang's global name server on all running nodes. A
// node that boots in the meantime waits for that lock indefinitely, in the feature flag controller.
const holdGlobalLock = `Caller = self(),
spawn(fun() ->
	register(warren_test_lock, self()),
	true = global:set_lock({global, self()}, [node() | nodes()]),
	Caller ! locked,
	timer:sleep(infinity)
end),
receive locked -> ok end.`

// TestAStalledBootIsExplainedAndRestarted blocks the boot of a node. Its agent must log where the boot is
// waiting, and then restart the node.
//
//cluster:long
func TestAStalledBootIsExplainedAndRestarted(t *testing.T) {
	const queue = "kept"
	_, c := deploy(t, nil)
	holder, node := c.Nodes()[0], c.Nodes()[2]
	fillQueue(t, c, queue)
	require.NoError(t, c.Stop(t.Context(), node.Container, timeout))
	eval(t, c, holder, holdGlobalLock)
	bootBegan := time.Now()
	require.NoError(t, c.Start(t.Context(), node.Container))
	before := startTimes(t, c)

	await(t, 2*stalledBootTime, "the node to be restarted", func(ctx context.Context) error {
		inspected, err := c.Inspect(ctx, node.Container)
		switch {
		case err != nil:
			return err
		case inspected.State.StartedAt != before[node.Name]:
			return nil
		case c.Serves(ctx, node):
			return wait.Abort(errors.New("the lock did not stall the boot"))
		}
		return errors.New("the node is still booting")
	})
	log, err := c.Logs(t.Context(), node.Container, bootBegan, time.Now())
	require.NoError(t, err)
	assert.Regexp(t, `the boot is slow.*(global|rabbit_ff_controller)`, log)
	assert.Regexp(t, `msg="?diagnostics`, log)
	assert.Contains(t, repairLogLine.FindString(log), string(peer.BootStalled))

	eval(t, c, holder, "exit(whereis(warren_test_lock), kill).")
	livetest.WaitHealthy(t, c)
	assert.Equal(t, 1, livetest.Repairs(t, c, node)[peer.BootStalled])
	after := startTimes(t, c)
	for _, other := range c.Nodes()[:2] {
		assert.Equal(t, before[other.Name], after[other.Name], "%s must not be restarted", other.Name)
	}
	requireAllMessages(t, c, node, queue)
}
