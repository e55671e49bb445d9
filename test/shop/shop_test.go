//go:build cluster

package shop

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/livetest"
)

// backlog is the number of messages that wait in each queue while the consumers are off.
const backlog = 100

// TestShopSmall has its classic queues on the last node, so that a backup restarts only that node, and a
// rolling restart would change the other nodes before it reaches them.
func TestShopSmall(t *testing.T) {
	s := openShop(t)
	s.applications = append(s.applications, s.plain("mail", true, 2), s.plain("audit", false, 2))
	s.withBacklogs(s.routineCommands)
	s.whileBusy(func(t *testing.T) { s.mustRun(t, s.backup(t.TempDir())...) })
}

// TestShopWithBacklogs runs every command that changes a cluster.
//
//cluster:long
func TestShopWithBacklogs(t *testing.T) {
	s := openWholeShop(t)
	s.withBacklogs(func(t *testing.T) {
		s.routineCommands(t)
		s.otherCommands(t)
	})
}

// TestShopWhileBusy takes three scheduled backups, and makes a rolling restart.
//
//cluster:long
func TestShopWhileBusy(t *testing.T) {
	s := openWholeShop(t)
	s.startConsumers()
	s.whileBusy(func(t *testing.T) {
		dir := t.TempDir()
		for range 3 {
			s.mustRun(t, s.backup(dir)...)
		}
		before := s.stack.NodeIDs()
		s.mustRun(t, append([]string{"preview"}, restartingChange...)...)
		s.mustRun(t, append([]string{"up", "--yes"}, restartingChange...)...)
		for _, id := range s.stack.NodeIDs() {
			assert.NotContains(t, before, id, "every node must have been restarted")
		}
	})
}

var restartingChange = []string{"--config", "warren:heartbeatSeconds=30"}

func openShop(t *testing.T) *shop {
	definitions, err := os.ReadFile("testdata/app.yaml")
	require.NoError(t, err)
	s := &shop{
		t: t, stack: livestack.New(t, map[string]any{"warren:application": "app.yaml"}),
		confirmed: map[string]map[string]bool{}, handled: map[string]map[string]bool{},
	}
	s.stack.WriteFile("app.yaml", definitions)
	s.stack.WarrenUp()
	s.outputs = s.stack.Outputs()
	s.cluster = livetest.Connect(t, s.outputs)
	s.applications = []*application{
		s.retryLoop("payments", "quorum", 2), s.retryLoop("shipping", "classic", 2), s.goClient(t, "returns"),
	}
	s.inBackground(func(ctx context.Context, _ *application) { s.subscribe(ctx) })
	return s
}

func openWholeShop(t *testing.T) *shop {
	s := openShop(t)
	for node := range s.outputs.Nodes {
		s.applications = append(s.applications, s.plain(fmt.Sprint("mail-", node+1), true, node))
	}
	s.applications = append(s.applications, s.retryLoop("refunds", "classic", 1), s.plain("audit", false, 2),
		s.celery(t))
	return s
}

// withBacklogs runs commands while each queue has a backlog. It then starts the consumers, which must get
// every message.
func (s *shop) withBacklogs(commands func(*testing.T)) {
	for _, a := range s.applications {
		s.onNode(0, func(channel *amqp.Channel) error {
			for range backlog {
				if err := s.publish(channel, a); err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.True(s.t, s.t.Run("with backlogs", commands))
	s.startConsumers()
	s.requireAllHandled(s.t, false)
}

// whileBusy runs commands while the consumers keep up with the publishers.
func (s *shop) whileBusy(commands func(*testing.T)) {
	stopPublishers := s.startPublishers()
	s.t.Run("while busy", commands)
	stopPublishers()
	livetest.WaitHealthy(s.t, s.cluster)
	s.requireAllHandled(s.t, true)
}

// routineCommands runs the commands of a working day.
func (s *shop) routineCommands(t *testing.T) {
	const counted = "100 transient messages of \"mail"
	assert.Contains(t, s.mustRefuse(t, s.backup(t.TempDir())...), counted)
	assert.Contains(t, s.mustRefuse(t, "stop", "rabbit3", "--yes"), `100 messages of "audit"`)
	assert.Contains(t, s.deploymentIsRefused(t, restartingChange...), counted)
	s.keepsAll(t, "produce", "--count", "5")
	s.keepsAll(t, "consume", "--count", "5")
	s.keepsAll(t, "dead-letters", "delete", "--all", "--save", filepath.Join(t.TempDir(), "saved"), "--yes")
}

// otherCommands runs the remaining commands that change a cluster.
func (s *shop) otherCommands(t *testing.T) {
	s.mustRun(t, "up", "--yes")
	s.mustRefuse(t, "stop", "--all", "--yes")
	s.mustRefuse(t, "verify", "--report", t.TempDir())
	s.mustRefuse(t, "soak", "--report", t.TempDir(), "--duration", "1m")
	s.mustRefuse(t, "recover", filepath.Join(t.TempDir(), "archive"), "--yes")
	s.keepsAll(t, "declare")
	s.keepsAll(t, "start", "--all")
	s.keepsAll(t, "dead-letters", "resend", "--all")

	definitions, err := os.ReadFile("testdata/app.yaml")
	require.NoError(t, err)
	defer s.stack.WriteFile("app.yaml", definitions)
	withoutQueues, _, _ := strings.Cut(string(definitions), "queues:")
	limited := string(definitions) + "policies:\n  - {name: cap, pattern: .*, definition: {max-length: 10}}\n"
	for _, content := range []string{"", withoutQueues, limited} {
		s.stack.WriteFile("app.yaml", []byte(content))
		s.deploymentIsRefused(t, "--prune")
		s.mustRefuse(t, "declare", "--prune")
	}
}

func (s *shop) backup(dir string) []string {
	return []string{"backup", dir + "/", "--key", filepath.Join(dir, "key"), "--yes"}
}

// run runs a command, and returns its output and whether it has succeeded.
func (s *shop) run(t *testing.T, args ...string) (string, bool) {
	t.Helper()
	began := time.Now()
	output, err := s.stack.ForSubtest(t).Warren(args...).CombinedOutput()
	t.Logf("warren %s (%.0f s, error: %v)\n%s", strings.Join(args, " "), time.Since(began).Seconds(),
		err, output)
	return string(output), err == nil
}

func (s *shop) mustRun(t *testing.T, args ...string) {
	t.Helper()
	_, succeeded := s.run(t, args...)
	require.True(t, succeeded, "warren %s", args[0])
}

// keepsAll runs a command, after which every queue must still have its backlog.
func (s *shop) keepsAll(t *testing.T, args ...string) (output string, succeeded bool) {
	t.Helper()
	output, succeeded = s.run(t, args...)
	want := map[string]int{}
	for _, a := range s.applications {
		want[a.queue] = backlog
	}
	require.Equal(t, want, s.counts(t), "the messages after warren %s", args[0])
	return output, succeeded
}

// mustRefuse runs a command that must fail without touching a message or a container.
func (s *shop) mustRefuse(t *testing.T, args ...string) string {
	t.Helper()
	before := s.containers(t)
	output, succeeded := s.keepsAll(t, args...)
	require.False(t, succeeded, "warren %s", args[0])
	require.Equal(t, before, s.containers(t), "the containers after warren %s", args[0])
	return output
}

// deploymentIsRefused requires that the preview and `warren up` both refuse, and returns the output of up.
func (s *shop) deploymentIsRefused(t *testing.T, flags ...string) string {
	t.Helper()
	s.mustRefuse(t, append([]string{"preview"}, flags...)...)
	return s.mustRefuse(t, append([]string{"up", "--yes"}, flags...)...)
}

// containers returns the ID and the start time of each node's container.
func (s *shop) containers(t *testing.T) (containers []string) {
	for _, node := range s.outputs.Nodes {
		inspected, err := s.stack.Docker.Inspect(t.Context(), node.Container)
		require.NoError(t, err)
		containers = append(containers, inspected.ID+" "+inspected.State.StartedAt)
	}
	return containers
}
