//go:build cluster

package backup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
	"warren/test/livestack"
	"warren/test/released"
	"warren/test/usertest"
)

// releasedVariable is an environment variable that can name a warren binary of the earlier release. Otherwise
// that binary is built from the repository's history.
const releasedVariable = "WARREN_TEST_RELEASED"

//cluster:long
func TestUpgradeFromTheFirstRelease(t *testing.T) {
	t.Run("a stack is upgraded under traffic", upgradeUnderTraffic)
	t.Run("an archive restores with the same counts", restoreReleasedArchive)
}

func upgradeUnderTraffic(t *testing.T) {
	u := usertest.New(t)
	installCurrent := installRelease(t, u, released.Commit)
	s := deployBackupFixture(t, u, 3)
	queues := []string{"orders", "invoices", "stream"}
	s.declare(1, "invoices", classicArguments)
	s.declare(0, "stream", streamArguments)
	l := newLedger(t)
	var stops []func()
	for _, queue := range queues {
		s.fill(l, 0, queue, 500)
		stops = append(stops, s.repeatInBackground(50*time.Millisecond, func(channel *amqp.Channel) error {
			return l.publish(channel, "", queue, 1, 100)
		}))
	}
	nodeIDs := func() (ids []string) {
		for _, node := range s.c.Nodes() {
			inspected, err := s.c.Inspect(t.Context(), node.Container)
			require.NoError(t, err)
			ids = append(ids, inspected.ID)
		}
		return ids
	}
	oldNodes := nodeIDs()

	// This is the only upgrade step in CHANGELOG.md that applies to a project from `warren init`.
	installCurrent()
	t.Log(s.Run("warren", "up"))
	for _, stop := range stops {
		stop()
	}

	for _, id := range nodeIDs() {
		assert.NotContains(t, oldNodes, id, "every node must run the new agent")
	}
	s.Run("warren", "up", "--", "--expect-no-changes")
	before := s.c.Outputs()
	s.connect()
	assert.True(t, before.Password == s.c.Outputs().Password && before.AMQPURL == s.c.Outputs().AMQPURL,
		"the credentials must stay the same")
	s.waitHealthy()
	result := s.drainAndCheck(l, nil, queues...)
	assert.Zero(t, result.Lost.Count)
	assert.Greater(t, result.Confirmed, 500*len(queues), "messages must have been confirmed during the upgrade")
}

// installRelease replaces a user's warren command with that of an earlier commit, and returns a function that
// puts the current command back.
func installRelease(t *testing.T, u *usertest.User, commit string) (installCurrent func()) {
	root, err := project.Find(".")
	require.NoError(t, err)
	binary := os.Getenv(releasedVariable)
	if binary == "" {
		dir := t.TempDir()
		binary = filepath.Join(dir, "warren")
		build := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", `git -C "$0" archive "$1" | tar -x
			go run ./internal/agentbinary/embed "$2"
			go build -tags release -o warren ./cmd/warren`, root, commit, runtime.GOARCH)
		build.Dir = dir
		output, err := build.CombinedOutput()
		require.NoError(t, err, "building commit %s, which a shallow clone lacks:\n%s", commit, output)
	}

	// The first release uses an older Docker plugin, which Pulumi downloads unless tools/install failed to.
	const plugin = "pulumi-resource-docker"
	if substitute, err := exec.LookPath(filepath.Join(project.ToolsDir(root), plugin)); err == nil {
		dir := filepath.Join(u.Home, ".pulumi", "plugins", "resource-docker-v4.10.0")
		require.NoError(t, os.MkdirAll(dir, 0o700))
		require.NoError(t, os.Symlink(substitute, filepath.Join(dir, plugin)))
	}

	command := filepath.Join(u.Bin, "warren")
	require.NoError(t, os.Rename(command, command+"-current"))
	require.NoError(t, os.Symlink(binary, command))
	return func() { require.NoError(t, os.Rename(command+"-current", command)) }
}

func restoreReleasedArchive(t *testing.T) {
	s := &backupFixture{User: usertest.New(t), parent: t}
	s.Stack, s.ClusterName = released.Stack, released.Stack
	// A restore keeps an existing stack file, which lets the test choose free ports.
	settings := regexp.MustCompile(`warren:ports: .*`).ReplaceAllLiteral(
		released.Read(t, "project/"+s.stackFile()),
		fmt.Append(nil, "warren:ports: ", usertest.AsJSON(t, livestack.FreePorts(t))))
	require.NoError(t, os.WriteFile(filepath.Join(s.Dir, s.stackFile()), settings, 0o600))

	outcomes := s.outcomes("warren", "restore", released.Path(t, "throwaway.warren"),
		"--key", released.Path(t, "throwaway.key"))
	s.connect()
	assert.Equal(t, "throwaway-adminPassword", s.c.Outputs().Password)
	s.waitHealthy()
	for queue, count := range released.Messages {
		assert.Equal(t, outcome{saved: count, restored: count}, outcomes[queue], queue)
		assert.Equal(t, count, s.countDeliveries(queue, queue == "events"), queue)
	}
}

// countDeliveries consumes from a queue until no more messages arrive.
func (s *backupFixture) countDeliveries(queue string, isStream bool) (count int) {
	s.withChannel(0, func(channel *amqp.Channel) {
		arguments := amqp.Table{}
		if isStream {
			arguments["x-stream-offset"] = "first"
		}
		require.NoError(s.T, channel.Qos(1000, 0, false))
		deliveries, err := channel.Consume(queue, "", false, false, false, false, arguments)
		require.NoError(s.T, err)
		for {
			select {
			case _, open := <-deliveries:
				require.True(s.T, open, "the subscription has ended")
				count++
			case <-time.After(5 * time.Second):
				return
			}
		}
	})
	return count
}
