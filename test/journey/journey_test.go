//go:build cluster

package journey

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/verify/traffic"
)

// queue is the only queue of the journey's stack. The journey does not use the sample definitions, because
// users edit those.
const queue = "journey"

const definitions = `
users: [{name: app}]
permissions: [{user: app, configure: .*, write: .*, read: .*}]
queues: [{name: ` + queue + `, type: quorum}]
`

// consumeTimeout ends the wait for messages that were lost. Consuming all messages takes a few seconds.
const consumeTimeout = 2 * time.Minute

// TestJourney publishes messages during a rolling restart, and expects all of them back after the cluster has
// been deleted and restored. It is not in the short tier, because `make test` has already run it by then.
//
//cluster:long
//cluster:alone
func TestJourney(t *testing.T) {
	stack := livestack.New(t, map[string]any{"warren:application": "journey.yaml"})
	stack.WriteFile("journey.yaml", []byte(definitions))
	archive := filepath.Join(t.TempDir(), "journey.warren")
	key := filepath.Join(t.TempDir(), "backup.key")
	var confirmed int

	// Each step builds on the previous one, so the first failure ends the test.
	step := func(name string, do func(*testing.T, user)) {
		began := time.Now()
		if !t.Run(name, func(t *testing.T) { do(t, user{t, stack.ForSubtest(t)}) }) {
			t.FailNow()
		}
		// `make journey` shows only these lines, unless the test fails.
		fmt.Printf("ok  \tjourney: %s\t%.0fs\n", name, time.Since(began).Seconds())
	}
	step("deploy", func(t *testing.T, u user) {
		u.run("up")
		selfTest := u.stack.Outputs().SelfTest
		require.True(t, selfTest.HasRun(), "the self-test must not be skipped")
		require.Empty(t, selfTest.Failures, "the self-test has disabled features on %s", testimage.Reference())
	})
	step("verify", func(t *testing.T, u user) {
		u.run("verify", "--report", t.TempDir())
	})
	step("rolling restart under traffic", func(t *testing.T, u user) {
		oldContainers := u.stack.NodeIDs()
		require.Len(t, oldContainers, 3)
		u.stack.Configure(map[string]any{"warren:memoryLimit": "640MiB"})
		summary := u.produceDuring(func() { u.run("up") })
		for _, id := range u.stack.NodeIDs() {
			assert.NotContains(t, oldContainers, id, "every node must have been restarted")
		}
		assert.Positive(t, summary.Reconnects, "the producer must have noticed the restart")
		confirmed = int(summary.Confirmed)
		require.Positive(t, confirmed)
	})
	step("back up", func(_ *testing.T, u user) {
		u.run("backup", archive, "--key", key, "--yes")
	})
	step("delete and restore", func(t *testing.T, u user) {
		u.run("down")
		u.stack.AssertNothingLeft()
		u.run("restore", archive, "--key", key)
		require.Empty(t, missingIDs(u.consume(confirmed), confirmed), "confirmed messages were lost")
		livetest.AssertNoRepairs(t, livetest.Connect(t, u.stack.Outputs()))
		t.Logf("all %d confirmed messages have survived the rolling restart and the restore", confirmed)
	})
	step("destroy", func(_ *testing.T, u user) {
		u.run("down")
		u.stack.AssertNothingLeft()
	})
}

// user runs warren commands on a stack, and shows their output while they run.
type user struct {
	t     *testing.T
	stack *livestack.Stack
}

func (u user) command(args ...string) *exec.Cmd {
	fmt.Fprintln(u.t.Output(), "$ warren", strings.Join(args, " "))
	command := u.stack.Warren(args...)
	command.Stdout = u.t.Output()
	command.Stderr = command.Stdout
	return command
}

// run runs a command that must succeed.
func (u user) run(args ...string) {
	u.t.Helper()
	require.NoError(u.t, u.command(args...).Run(), "warren %s", args[0])
}

// produceDuring publishes messages while it calls do, and requires that all of them are confirmed.
func (u user) produceDuring(do func()) *traffic.Summary {
	u.t.Helper()
	var output bytes.Buffer
	producer := u.command("produce", "--queue", queue, "--count", "0", "--affinity=false", "--json")
	producer.Stdout = &output
	require.NoError(u.t, producer.Start())
	// If do fails, the end of the test kills the producer, whose remaining output must not outlive the test.
	u.t.Cleanup(func() { _ = producer.Wait() })
	do()
	require.NoError(u.t, producer.Process.Signal(os.Interrupt))
	require.NoError(u.t, producer.Wait(), "warren produce: %s", &output)

	var summary traffic.Summary
	require.NoError(u.t, json.Unmarshal(output.Bytes(), &summary))
	return &summary
}

// consume consumes up to count different messages, and returns the output, which includes their bodies.
func (u user) consume(count int) string {
	u.t.Helper()
	var output bytes.Buffer
	n := fmt.Sprint(count)
	consumer := u.command("consume", "--queue", queue, "--count", n, "--dedup", n, "--print")
	consumer.Stdout = &output
	require.NoError(u.t, consumer.Start())
	// An error from Signal means that the consumer has just exited.
	timeout := time.AfterFunc(consumeTimeout, func() { _ = consumer.Process.Signal(os.Interrupt) })
	defer timeout.Stop()
	require.NoError(u.t, consumer.Wait(), "warren consume")
	return output.String()
}
