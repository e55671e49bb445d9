//go:build cluster

package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/restore"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/test/usertest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/traffic"
)

// backupFixture is a running stack, together with a separate directory for backup archives and their key.
// The embedded user simulates a person who runs the warren command in a project directory.
type backupFixture struct {
	*usertest.User
	c          *cluster.Cluster
	archiveDir string
	// parent is the top-level test. While the step method runs a subtest, the field t of the embedded user is
	// that subtest.
	parent *testing.T
}

// newBackupFixture creates a project with `warren init` and deploys its stack. If initFlags are given, they
// name simulated hosts, and nodes is ignored.
func newBackupFixture(t *testing.T, nodes int, initFlags ...string) *backupFixture {
	return deployBackupFixture(t, usertest.New(t), nodes, initFlags...)
}

// deployBackupFixture is newBackupFixture for an existing user.
func deployBackupFixture(t *testing.T, u *usertest.User, nodes int, initFlags ...string) *backupFixture {
	s := &backupFixture{User: u, archiveDir: t.TempDir(), parent: t}
	s.Run(slices.Concat([]string{"warren", "init", s.Stack, "--image", testimage.Reference(), "--haproxy-image",
		topology.LocalHAProxyImage}, initFlags)...)
	s.Edit(s.stackFile(), "  warren:protect: true", "  warren:protect: false")
	if len(initFlags) == 0 { // Simulated hosts do not share ports with this machine.
		s.Edit(s.stackFile(), "  warren:nodes: 3", fmt.Sprintf("  warren:nodes: %d\n  warren:ports: %s", nodes,
			usertest.AsJSON(t, livestack.FreePorts(t))))
	}
	s.Run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "s3cret")
	s.Run("warren", "up")
	s.connect()
	return s
}

func (s *backupFixture) stackFile() string { return "Pulumi." + s.Stack + ".yaml" }

// connect sets s.c to a new handle to the running stack, based on the stack's current outputs.
func (s *backupFixture) connect() {
	outputs, err := cluster.DecodeOutputs(strings.NewReader(s.Run("warren", "output", "--json")))
	require.NoError(s.T, err)
	s.c = livetest.Connect(s.parent, outputs)
}

// step runs a subtest, and stops the whole test if the subtest fails.
func (s *backupFixture) step(name string, do func()) {
	defer func() { s.T = s.parent }()
	passed := s.parent.Run(name, func(t *testing.T) {
		s.T = t
		do()
	})
	if !passed {
		s.parent.FailNow()
	}
}

// archiveCommand returns a warren command line that uses the named archive and the key in archiveDir.
func (s *backupFixture) archiveCommand(command, archive string, flags ...string) []string {
	return append([]string{"warren", command, filepath.Join(s.archiveDir, archive), "--key",
		filepath.Join(s.archiveDir, "key")}, flags...)
}

// destroyEverything deletes the stack, its project directory, its state and its passphrase.
func (s *backupFixture) destroyEverything() {
	for _, docker := range s.c.Engines() {
		require.NoError(s.T, docker.RemoveStack(s.T.Context(), s.Stack))
	}
	s.loseWorkstation()
}

// killWhen starts a command, and kills its process group as soon as shouldKill returns true for the output
// so far. It reports whether the command was still running at that point.
func (s *backupFixture) killWhen(shouldKill func(output string) bool, command ...string) bool {
	log, err := os.CreateTemp(s.T.TempDir(), "")
	require.NoError(s.T, err)
	defer log.Close()
	readOutput := func() string {
		text, _ := os.ReadFile(log.Name()) // The file was just created.
		return strings.TrimSpace(string(text))
	}

	cmd := exec.Command(filepath.Join(s.Bin, command[0]), command[1:]...)
	cmd.Dir = s.Dir
	cmd.Env = s.Env
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(s.T, cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	for !shouldKill(readOutput()) {
		select {
		case err := <-exited:
			require.NoError(s.T, err, readOutput())
			return false
		case <-time.After(10 * time.Millisecond):
		}
	}
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // The command may just have exited.
	output := readOutput()
	lastLine := output[strings.LastIndex(output, "\n")+1:]
	s.T.Logf("%s was killed after printing: %s", command[1], lastLine)
	return <-exited != nil
}

// deploying is what a restore prints when it has filled the volumes.
const deploying = "Deploying the cluster"

// afterOutput returns a condition for killWhen. It becomes true after a random delay of up to maxDelay from
// the moment when the output first contains text.
func afterOutput(text string, maxDelay time.Duration) func(string) bool {
	var deadline time.Time
	return func(output string) bool {
		if deadline.IsZero() && strings.Contains(output, text) {
			deadline = time.Now().Add(mathrand.N(maxDelay))
		}
		return !deadline.IsZero() && time.Now().After(deadline)
	}
}

// waitHealthy waits until `warren doctor` would report no problems other than the existence of classic
// queues, and no temporary node is left.
func (s *backupFixture) waitHealthy() {
	s.T.Helper()
	require.NoError(s.T, wait.Within(s.T.Context(), livetest.RecoveryTimeout, time.Second, "a healthy cluster",
		func(ctx context.Context) error {
			livetest.WaitHealthy(s.T, s.c)
			running, err := s.c.Docker().Running(ctx, engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode)))
			if err != nil {
				return err
			}
			for _, c := range running {
				if len(c.Mounts) > 0 && strings.Contains(c.Mounts[0].Name, s.Stack) {
					return errors.New("a temporary node is still running")
				}
			}
			return nil
		}))
}

// openChannel connects to a node as the application user, and returns a channel in confirm mode and a
// function that closes the connection.
func (s *backupFixture) openChannel(node int) (*amqp.Channel, func(), error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	urls := s.c.Outputs().Users["app"].AMQPURLs
	connection, err := s.c.DialAMQP(ctx, urls[node%len(urls)], nil)
	if err != nil {
		return nil, nil, err
	}
	disconnect := func() { _ = connection.CloseDeadline(time.Now().Add(5 * time.Second)) }
	channel, err := connection.Channel()
	if err != nil {
		disconnect()
		return nil, nil, err
	}
	if err := channel.Confirm(false); err != nil {
		disconnect()
		return nil, nil, err
	}
	return channel, disconnect, nil
}

// withChannel calls work with a new channel to a node.
func (s *backupFixture) withChannel(node int, work func(*amqp.Channel)) {
	s.T.Helper()
	channel, disconnect, err := s.openChannel(node)
	require.NoError(s.T, err)
	defer disconnect()
	work(channel)
}

// declare declares a durable queue, which is a quorum queue unless the arguments specify another type.
func (s *backupFixture) declare(node int, name string, arguments amqp.Table) {
	s.withChannel(node, func(channel *amqp.Channel) {
		withType := amqp.Table{"x-queue-type": "quorum"}
		maps.Copy(withType, arguments)
		_, err := channel.QueueDeclare(name, true, false, false, false, withType)
		require.NoError(s.T, err)
	})
}

var (
	streamArguments  = amqp.Table{"x-queue-type": "stream"}
	classicArguments = amqp.Table{"x-queue-type": "classic", "x-queue-leader-locator": "client-local"}
)

// readyCount returns the number of ready messages in a queue.
func (s *backupFixture) readyCount(queue string) (n int) {
	s.withChannel(0, func(channel *amqp.Channel) {
		q, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		require.NoError(s.T, err)
		n = q.Messages
	})
	return n
}

// ledger records the published and delivered messages, so that the checker can tell whether a confirmed
// message was lost.
type ledger struct {
	*history.Recorder
	// backupStarted is set once the backup begins. Messages that are confirmed later need not be in the
	// archive.
	backupStarted atomic.Bool
	// sent counts the published messages, and provides their IDs.
	sent atomic.Int64
}

func newLedger(t *testing.T) *ledger {
	l := &ledger{Recorder: history.NewRecorder(t.Name(), history.LoadBalancer)}
	l.TrafficStarts()
	return l
}

// publish publishes count messages of the given size in batches, and waits for their confirms.
func (l *ledger) publish(channel *amqp.Channel, exchange, key string, count, size int) (err error) {
	const batchSize = 200
	for ; count > 0 && err == nil; count -= batchSize {
		var attempts []history.Attempt
		var confirms []*amqp.DeferredConfirmation
		for range min(count, batchSize) {
			m := amqp.Publishing{MessageId: fmt.Sprint(l.sent.Add(1)), UserId: "app", DeliveryMode: amqp.Persistent}
			m.Body = make([]byte, size)
			_, _ = rand.Read(m.Body) // Read never fails.
			// history.Stored is the path of messages that stay in their queue until the end of the run.
			attempts = append(attempts, l.Attempt(key, history.Stored, m.MessageId))
			// If publishing fails, confirm is nil, which the loop below treats as unconfirmed.
			confirm, _ := channel.PublishWithDeferredConfirm(exchange, key, false, false, m)
			confirms = append(confirms, confirm)
		}
		for i, attempt := range attempts {
			confirmed := confirms[i] != nil && confirms[i].Wait()
			if !confirmed {
				err = errors.New("a message was not confirmed")
			}
			if confirmed && !l.backupStarted.Load() {
				attempt.Done(history.Confirmed, nil)
			} else {
				attempt.Done(history.Unknown, err)
			}
		}
	}
	return err
}

// fill publishes count messages to a queue through a node, and records them in the ledger.
func (s *backupFixture) fill(l *ledger, node int, queue string, count int) {
	s.withChannel(node,
		func(channel *amqp.Channel) { require.NoError(s.T, l.publish(channel, "", queue, count, 100)) })
}

// repeatInBackground calls work repeatedly until stop is called. After an error, it reconnects to the next
// node.
func (s *backupFixture) repeatInBackground(
	pause time.Duration, work func(*amqp.Channel) error,
) (stop func()) {
	ctx, cancel := context.WithCancel(s.T.Context())
	workUntilError := func(node int) {
		channel, disconnect, err := s.openChannel(node)
		if err != nil {
			return
		}
		defer disconnect()
		for {
			if err := work(channel); err != nil {
				return
			}
			if err := wait.Sleep(ctx, pause); err != nil {
				return
			}
		}
	}

	var running sync.WaitGroup
	running.Go(func() {
		for node := 0; wait.Sleep(ctx, pause) == nil; node++ {
			workUntilError(node)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// drainAndCheck consumes all messages from the queues, and runs the checker on the ledger's history. If
// inspect is not nil, it is called for each delivery.
func (s *backupFixture) drainAndCheck(
	l *ledger, inspect func(amqp.Delivery), queues ...string,
) checker.Result {
	l.TrafficStops()
	for _, queue := range queues {
		s.withChannel(0, func(channel *amqp.Channel) {
			var arguments amqp.Table
			if strings.HasPrefix(queue, "stream") {
				arguments = amqp.Table{"x-stream-offset": "first"}
			}
			require.NoError(s.T, channel.Qos(1000, 0, false))
			deliveries, err := channel.Consume(queue, "", false, false, false, false, arguments)
			require.NoError(s.T, err)
			for more := true; more; {
				select {
				case d := <-deliveries:
					require.NoError(s.T, d.Ack(false))
					l.Received(history.Delivery{ID: d.MessageId, Consumer: queue, Path: history.LoadBalancer})
					if inspect != nil {
						inspect(d)
					}
				case <-time.After(3 * time.Second):
					// A stream, the only kind of queue with consumer arguments here, keeps its messages after they are
					// consumed. Its message count therefore does not show whether more will arrive.
					more = arguments == nil && s.readyCount(queue) > 0
				}
			}
		})
	}
	l.Drained()
	result := checker.Check(l.History(), nil)
	s.T.Logf("%d confirmed, %d lost, %d duplicated", result.Confirmed, result.Lost.Count,
		result.Duplicated.Count)
	require.Positive(s.T, result.Confirmed)
	return result
}

// backUpUnderTraffic takes a backup while messages are being published to the queues and consumed from the
// first queue.
func (s *backupFixture) backUpUnderTraffic(archive string, queues ...string) *ledger {
	l := newLedger(s.T)
	var stops []func()
	for _, queue := range queues {
		s.fill(l, 0, queue, 2000)
		stops = append(stops, s.repeatInBackground(50*time.Millisecond, func(channel *amqp.Channel) error {
			return l.publish(channel, "", queue, 1, 100)
		}))
	}
	stops = append(stops, s.repeatInBackground(100*time.Millisecond, func(channel *amqp.Channel) error {
		d, ok, err := channel.Get(queues[0], false)
		if err != nil || !ok {
			return err
		}
		l.Received(history.Delivery{ID: d.MessageId, Consumer: "during", Path: history.LoadBalancer})
		return d.Ack(false)
	}))
	time.Sleep(time.Second)
	l.backupStarted.Store(true)
	s.T.Log(s.Run(s.archiveCommand("backup", archive, "--yes")...))
	for _, stop := range slices.Backward(stops) {
		stop()
	}
	return l
}

// checkRestored checks that the restored cluster is healthy, has the same secrets as before, and has lost
// no confirmed messages.
func (s *backupFixture) checkRestored(l *ledger, queues ...string) {
	before := s.c.Outputs()
	s.connect()
	current := s.c.Outputs()
	assert.True(s.T, before.Password == current.Password && current.Users["app"].Password == "s3cret",
		"the passwords must be restored")
	assert.Equal(s.T, before.CACertificate, current.CACertificate)
	s.waitHealthy() // This fails if a queue is missing a replica.
	assert.Zero(s.T, s.drainAndCheck(l, nil, queues...).Lost.Count)
}

// destroyNodes removes nodes together with their data.
func (s *backupFixture) destroyNodes(nodes ...int) {
	for _, i := range nodes {
		node := s.c.Nodes()[i]
		require.NoError(s.T, s.Docker.Remove(s.T.Context(), node.Container))
		require.NoError(s.T, s.Docker.RemoveVolume(s.T.Context(), node.Container+topology.VolumeSuffix))
	}
}

//cluster:long
func TestBackupsOnOneEngine(t *testing.T) {
	s := newBackupFixture(t, 3)
	s.declare(0, "stream", streamArguments)
	var l *ledger
	s.step("a backup under traffic needs only one node", func() {
		l = s.backUpUnderTraffic("first", "orders", "stream")
		var report restore.Report
		// Skip the progress messages that precede the JSON report.
		_, output, _ := strings.Cut(s.Run(s.archiveCommand("backup", "first", "--check", "--json")...), "{")
		require.NoError(s.T, json.Unmarshal([]byte("{"+output), &report))
		assert.Len(s.T, report.Manifest.Nodes, 1)
		// Counts has one entry per queue: "stream", and the sample queues "orders" and "dead-letters".
		assert.Len(s.T, report.Counts, 3)
		s.T.Logf("the estimated restore time is %.0f s", report.EstimateSeconds)
	})
	s.step("a backup is killed, or its disk is full", func() {
		for _, killCondition := range []func(string) bool{
			afterOutput("", time.Second), afterOutput("The backup will restart", time.Second),
			afterOutput("Stopping", 3*time.Second),
			afterOutput("Copying", time.Millisecond), afterOutput("Starting", time.Second),
		} {
			require.True(s.T, s.killWhen(killCondition, s.archiveCommand("backup", "killed")...))
			// If the killed backup left an archive, that archive must be complete.
			if _, err := os.Stat(filepath.Join(s.archiveDir, "killed")); err == nil {
				s.Run(s.archiveCommand("backup", "killed", "--check")...)
			}
			s.waitHealthy()
		}
		s.MustFail("no space left on device", "warren", "backup", "/dev/full", "--key",
			filepath.Join(s.archiveDir, "key"))
		s.waitHealthy()
		s.Run(s.archiveCommand("backup", "killed")...)
	})
	s.step("a cluster with data is left alone", func() {
		nodes := s.ContainerIDs()
		s.MustFail("has data", s.archiveCommand("restore", "first", "--lost")...)
		assert.Equal(s.T, nodes, s.ContainerIDs())
	})
	s.destroyEverything()
	s.step("damaged or unsuitable archives are rejected", func() {
		intact, err := os.ReadFile(filepath.Join(s.archiveDir, "first"))
		require.NoError(s.T, err)
		flipped := slices.Clone(intact)
		flipped[len(intact)*2/3] ^= 1
		for name, content := range map[string][]byte{"short": intact[:len(intact)-1], "flipped": flipped} {
			require.NoError(s.T, os.WriteFile(filepath.Join(s.archiveDir, name), content, 0o600))
			s.MustFail("truncated or damaged", s.archiveCommand("backup", name, "--check")...)
			s.MustFail("truncated or damaged", s.archiveCommand("restore", name)...)
		}
		otherKey := filepath.Join(s.T.TempDir(), "other")
		usertest.WriteKey(s.T, otherKey)
		s.MustFail("another key", s.archiveCommand("restore", "first", "--key", otherKey)...)
		assert.NoFileExists(s.T, filepath.Join(s.Dir, s.stackFile()), "nothing may be written for a bad archive")
		// Kill a restore as soon as it has written the project's files, so that the stack file can be changed to
		// an image that is older than the archive's data.
		require.True(s.T,
			s.killWhen(afterOutput("Wrote", time.Millisecond), s.archiveCommand("restore", "first")...))
		s.Edit(s.stackFile(), testimage.Reference(), "warren/rabbitmq:4.0")
		s.MustFail("was written by RabbitMQ "+testimage.Series().String(), s.archiveCommand("restore", "first")...)
		volumes, err := s.Docker.Volumes(s.T.Context(), engine.OfStack(s.Stack))
		require.NoError(s.T, err)
		assert.Empty(s.T, volumes)
	})
	s.destroyEverything()
	s.step("a restore", func() {
		start := time.Now()
		s.T.Log(s.Run(s.archiveCommand("restore", "first")...))
		s.T.Logf("the restore took %.0f s", time.Since(start).Seconds())
		s.checkRestored(l, "orders", "stream")
		otherKey := filepath.Join(s.T.TempDir(), "other")
		usertest.WriteKey(s.T, otherKey)
		// The restored stack remembers its backup key, so it must refuse a backup with another key.
		s.MustFail("add --change-key", "warren", "backup", "other.warren", "--key", otherKey)
	})
	queues := []string{"orders", "stream2", "classic0", "classic1", "classic2"}
	s.step("classic queues need their nodes", func() {
		s.declare(0, "stream2", streamArguments)
		for i := range 3 {
			s.declare(i, fmt.Sprint("classic", i), classicArguments)
		}
		s.MustFail(`miss what is sent to them meanwhile: "classic0"`, s.archiveCommand("backup", "second")...)
		l = s.backUpUnderTraffic("second", queues...)
	})
	s.destroyEverything()
	s.step("a restore is killed", func() {
		for _, killCondition := range []func(string) bool{
			afterOutput("Unpacking", 300*time.Millisecond), afterOutput("Booting rabbit2", 8*time.Second),
			afterOutput(deploying, time.Second), afterOutput(deploying, 5*time.Second),
			afterOutput(deploying, 10*time.Second),
		} {
			require.True(s.T, s.killWhen(killCondition, s.archiveCommand("restore", "second")...))
		}
		s.Run(s.archiveCommand("restore", "second")...)
		s.checkRestored(l, queues...)
	})
	s.step("two of three nodes are lost, and the third was behind", func() {
		l := newLedger(s.T)
		s.fill(l, 0, "orders", 1000)
		require.NoError(s.T, s.Docker.Stop(s.T.Context(), s.c.Nodes()[2].Container))
		s.fill(l, 0, "orders", 100)
		s.destroyNodes(0, 1)
		s.MustFail(`only the lost nodes had, if any, of "dead-letters" in /, "orders"`,
			s.archiveCommand("recover", "asked")...)
		// Kill the recovery once it starts to deploy. Just before that, check that a second, concurrent recovery
		// is refused. "asked", "beside", "left" and "again" are only the file names of the archives that the
		// recoveries write.
		require.True(s.T, s.killWhen(func(output string) bool {
			if !strings.Contains(output, deploying) {
				return false
			}
			s.MustFail("another restore or recovery of stack "+s.Stack,
				s.archiveCommand("recover", "beside", "--yes")...)
			return true
		}, s.archiveCommand("recover", "left", "--yes")...))
		s.MustFail("is not finished", s.archiveCommand("recover", "again", "--yes")...)
		s.T.Log(s.Run(s.archiveCommand("restore", "left")...))
		s.waitHealthy()
		assert.Equal(s.T, 100, s.drainAndCheck(l, nil, "orders").Lost.Count,
			"the checker must detect the messages that the lagging replica missed")
		s.fill(l, 0, "classic0", 1) // The queue has been recreated, and is empty.
		assert.Equal(s.T, 1, s.readyCount("classic0"))
	})
}

//cluster:long
func TestBackupsOfQueuesAndDeadLetters(t *testing.T) {
	s := newBackupFixture(t, 3)
	s.step("a deleted queue", func() {
		l := newLedger(s.T)
		s.declare(0, "mail", nil)
		s.declare(0, "stream", streamArguments)
		s.withChannel(0, func(channel *amqp.Channel) {
			require.NoError(s.T, channel.QueueBind("mail", "mail.#", "amq.topic", false, nil))
			require.NoError(s.T, l.publish(channel, "amq.topic", "mail.out", 10_000, 100))
		})
		s.fill(l, 0, "stream", 1000)
		s.declare(0, "brief", nil)
		s.declare(0, "brief-classic", classicArguments)
		expires := time.Now().Add(30 * time.Second)
		s.withChannel(0, func(channel *amqp.Channel) {
			for _, queue := range []string{"brief", "brief-classic"} {
				m := amqp.Publishing{Expiration: "30000", DeliveryMode: amqp.Persistent}
				confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, m)
				require.NoError(s.T, err)
				require.True(s.T, confirm.Wait())
			}
		})
		s.Run(s.archiveCommand("backup", "all", "--yes")...)
		time.Sleep(time.Until(expires))
		// The check must succeed, because messages that have expired since the backup do not count as missing.
		s.T.Log(s.Run(s.archiveCommand("backup", "all", "--check")...))
		s.withChannel(0, func(channel *amqp.Channel) {
			for _, queue := range []string{"mail", "stream"} {
				_, err := channel.QueueDelete(queue, false, false, false)
				require.NoError(s.T, err)
			}
			require.NoError(s.T, channel.QueueBind("orders", "#", "amq.topic", false, nil))
		})
		// "male" is a deliberate misspelling of "mail".
		s.MustFail(`no messages of "male"`, s.archiveCommand("restore", "all", "--queue", "male")...)
		s.T.Log(s.Run(s.archiveCommand("restore", "all", "--queue", "mail", "--queue", "stream", "--queue",
			"mail")...))
		assert.Equal(s.T, 10_000, s.readyCount("mail"))
		assert.Zero(s.T, s.readyCount("orders"))
		assert.Contains(s.T, s.Run("warren", "export", "definitions"), "mail.#")
		keys := map[string]int{}
		// Count the messages by routing key and user ID, which are concatenated. The restore must preserve both.
		result := s.drainAndCheck(l, func(d amqp.Delivery) { keys[d.RoutingKey+d.UserId]++ }, "mail", "stream")
		assert.Zero(s.T, result.Lost.Count)
		assert.Equal(s.T, map[string]int{"mail.outapp": 10_000, "streamapp": 1000}, keys)
	})
	// deadLetterAll publishes messages to a queue through an exchange, and calls fail for each delivery until
	// all messages are in the dead-letter queue. After publishing, it also binds "orders" with the same
	// routing key. If `warren dead-letters resend` wrongly published through the exchange, copies would then
	// appear in "orders".
	deadLetterAll := func(l *ledger, queue, deadLetterQueue string, count int, fail func(amqp.Delivery) error) {
		s.declare(0, deadLetterQueue, nil)
		s.declare(0, queue, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetterQueue})
		s.withChannel(0, func(channel *amqp.Channel) {
			require.NoError(s.T, channel.QueueBind(queue, queue, "amq.direct", false, nil))
			require.NoError(s.T, l.publish(channel, "amq.direct", queue, count, 100))
			require.NoError(s.T, channel.Qos(1000, 0, false))
			require.NoError(s.T, channel.QueueBind("orders", queue, "amq.direct", false, nil))
			deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
			require.NoError(s.T, err)
			for more := true; more; {
				select {
				case d := <-deliveries:
					require.NoError(s.T, fail(d))
				case <-time.After(time.Second):
					more = s.readyCount(deadLetterQueue) < count
				}
			}
		})
	}
	s.step("listing thirty times drops no messages", func() {
		deadLetterAll(newLedger(s.T), "poison", "poisoned", 30,
			func(d amqp.Delivery) error { return d.Reject(true) })
		s.T.Log(s.Run("warren", "dead-letters", "list", "--messages", "--queue", "poisoned", "--count", "1"))
		for range 30 {
			assert.Regexp(s.T, `poisoned +poison +delivery_limit +30 `,
				s.Run("warren", "dead-letters", "list", "--queue", "poisoned"))
		}
		assert.NotContains(s.T, s.Run("warren", "export", "definitions"), "warren-delivery-limit")
		output, _ := s.Try("warren", "doctor") // The exit status depends on other findings.
		assert.Contains(s.T, output,
			"poisoned contains 30 dead-lettered messages. Run `warren dead-letters list`")
		drop := []string{"warren", "dead-letters", "delete", "--queue", "poisoned", "--count", "7", "--save",
			"dropped"}
		s.MustFail("confirm with --yes", drop...)
		s.Run(append(drop, "--yes")...)
		saved, err := os.ReadFile(filepath.Join(s.Dir, "dropped"))
		require.NoError(s.T, err)
		assert.Equal(s.T, 7, bytes.Count(saved, []byte("\n")))
		s.rabbitmqctl("set_policy", "short", "^poison$", `{"max-length": 3}`)
		resend := []string{"warren", "dead-letters", "resend", "--queue", "poisoned", "--all"}
		// Of the 30 messages, 7 were dropped and 3 fit into the queue, which leaves 20.
		s.MustFail(`poisoned still contains 20 messages: queue "poison" in vhost / is full`, resend...)
		assert.Equal(s.T, 3, s.readyCount("poison"))
		s.rabbitmqctl("delete_queue", "poison")
		s.MustFail(`poisoned still contains 20 messages: queue "poison" in vhost / does not exist`, resend...)
		assert.Equal(s.T, 20, s.readyCount("poisoned"))
	})
	s.step("a resend is killed twice, and a node once", func() {
		const count = 100_000
		l := newLedger(s.T)
		deadLetterAll(l, "jobs", "failed", count, func(d amqp.Delivery) error { return d.Reject(false) })
		listing, err := s.Try("warren", "dead-letters", "list")
		require.Error(s.T, err, "the listing is incomplete")
		assert.Regexp(s.T, `failed +jobs +rejected +\d+ `, listing)
		assert.Regexp(s.T, `stopped after the first \d+ of the 100000 messages`, listing)
		resend := []string{"warren", "dead-letters", "resend", "--queue", "failed", "--from", "jobs"}
		for _, done := range []int{count / 5, 2 * count / 5} {
			require.True(s.T, s.killWhen(func(string) bool { return s.readyCount("jobs") > done }, resend...))
		}
		// The resend command connects to this node. The callback below kills the node in the middle of the
		// resend, and never kills the command.
		node := s.c.Nodes()[0].Container
		alive := true
		s.killWhen(func(string) bool {
			if alive && s.readyCount("jobs") > 3*count/5 {
				require.NoError(s.T, s.c.Kill(s.T.Context(), node))
				alive = false
			}
			return false
		}, resend...)
		require.False(s.T, alive)
		require.NoError(s.T, s.c.Start(s.T.Context(), node))
		s.waitHealthy()
		assert.Zero(s.T, s.readyCount("failed")+s.readyCount("orders"))
		result := s.drainAndCheck(l, func(d amqp.Delivery) { require.Equal(s.T, "app", d.UserId) }, "jobs")
		assert.Zero(s.T, result.Lost.Count)
	})
}

// rabbitmqctl runs rabbitmqctl on the first node.
func (s *backupFixture) rabbitmqctl(args ...string) {
	_, err := s.c.Run(s.T.Context(), s.c.Nodes()[0].Container, append([]string{"rabbitmqctl"}, args...)...)
	require.NoError(s.T, err)
}

//cluster:long
func TestBackupsOfFiveNodes(t *testing.T) {
	s := newBackupFixture(t, 5)
	var queues []string
	for i := range 6 {
		queues = append(queues, fmt.Sprint("q", i))
		s.declare(i, queues[i], nil)
	}
	s.declare(3, "stream", streamArguments)
	members := func(queue string) []string {
		q, err := s.c.Queue(t.Context(), "/", queue)
		require.NoError(t, err)
		return q.Members
	}
	originalMembers := members(queues[0])
	l := s.backUpUnderTraffic("all", append(queues, "stream")...)
	s.destroyEverything()
	t.Log(s.Run(s.archiveCommand("restore", "all")...))
	s.checkRestored(l, append(queues, "stream")...)
	assert.Len(t, members("stream"), 5)
	assert.Equal(t, originalMembers, members(queues[0]), "replicas must be restored to their original nodes")

	t.Log("the three seeds are lost, and rabbit4 has missed some messages")
	l = newLedger(t)
	require.NoError(t, s.Docker.Stop(t.Context(), s.c.Nodes()[3].Container))
	for _, queue := range queues {
		if slices.Contains(members(queue), "rabbit@rabbit5") {
			s.fill(l, 4, queue, 500)
		}
	}
	time.Sleep(time.Second) // Let rabbit5 receive the last messages.
	s.destroyNodes(0, 1, 2)
	t.Log(s.Run(s.archiveCommand("recover", "left", "--yes")...))
	s.checkRestored(l, queues...)
	s.fill(l, 0, "stream", 1)
}

// With one of five nodes down, a backup may stop a second node unless a queue needs that node.
//
//cluster:long
func TestABackupWhileOneOfFiveNodesIsDown(t *testing.T) {
	s := newBackupFixture(t, 5)
	// The sample queues have three replicas, which may or may not include the node that is killed.
	s.rabbitmqctl("delete_queue", "orders")
	s.rabbitmqctl("delete_queue", "dead-letters")
	s.declare(0, "five", amqp.Table{"x-quorum-initial-group-size": 5})
	s.declare(4, "three", amqp.Table{"x-queue-leader-locator": "client-local"})
	s.fill(newLedger(t), 0, "five", 100)
	require.NoError(t, s.c.Kill(t.Context(), s.c.Nodes()[4].Container))
	require.NoError(t, wait.Within(t.Context(), livetest.RecoveryTimeout, time.Second, "a new leader",
		func(ctx context.Context) error {
			leader, err := s.c.Leader(ctx, "/", "three")
			if err == nil && leader.Name == s.c.Nodes()[4].Name {
				return errors.New("the killed node is still listed as the leader")
			}
			return err
		}))

	s.MustFail(`no majority for "three" in virtual host "/".`, s.archiveCommand("backup", "refused")...)
	s.rabbitmqctl("delete_queue", "three")
	s.T.Log(s.Run(s.archiveCommand("backup", "degraded")...))
	assert.Equal(t, map[string]outcome{"five": {saved: 100, restored: 100}},
		s.outcomes(s.archiveCommand("backup", "degraded", "--check")...))
	require.NoError(t, s.c.Start(t.Context(), s.c.Nodes()[4].Container))
	s.waitHealthy()
}

// A queue has three replicas when the backup is planned, so the operator is not asked to accept an
// interruption. It then loses a replica, as it does while an agent rebuilds that replica.
//
//cluster:long
func TestABackupWaitsForAQueueThatHasLostAReplica(t *testing.T) {
	s := newBackupFixture(t, 3)
	s.fill(newLedger(t), 0, "orders", 100)
	third := s.c.Nodes()[2]
	changeMember := func(command string) {
		_, err := s.c.Run(t.Context(), s.c.Nodes()[0].Container,
			"rabbitmq-queues", command, "orders", third.NodeName)
		require.NoError(t, err)
	}
	// The stopped replica delays the backup until the test has removed it. The loop undoes the agent's repair.
	_, err := s.c.Run(t.Context(), third.Container, "rabbitmqctl", "eval", `
		Replica = {list_to_atom("%2F_orders"), node()},
		Stop = fun Stop() -> catch ra:stop_server(quorum_queues, Replica), timer:sleep(100), Stop() end,
		register(test_stopper, spawn(Stop)).`)
	require.NoError(t, err)

	// The backup needs a few seconds to observe the cluster, and to stop a node.
	const enoughToStopANode = 20 * time.Second
	var removedAt time.Time
	restored := false
	wasKilled := s.killWhen(func(output string) bool {
		switch {
		case restored:
		case strings.Contains(output, "Stopping rabbit"):
			return true
		case removedAt.IsZero():
			// The backup creates its key once it has made its plan.
			if _, err := os.Stat(filepath.Join(s.archiveDir, "key")); err == nil {
				changeMember("delete_member")
				removedAt = time.Now()
				_, err = s.c.Run(t.Context(), third.Container, "rabbitmqctl", "eval",
					"exit(whereis(test_stopper), kill).")
				require.NoError(t, err)
			}
		case time.Since(removedAt) > enoughToStopANode:
			changeMember("add_member")
			restored = true
		}
		return false
	}, s.archiveCommand("backup", "archive")...)
	require.False(t, wasKilled, "the backup stopped a node although the queue could not spare it")
	assert.Equal(t, outcome{saved: 100, restored: 100},
		s.outcomes(s.archiveCommand("backup", "archive", "--check")...)["orders"])
	s.waitHealthy()
}

//cluster:long
func TestBackupsMoveToOtherHosts(t *testing.T) {
	lab := labtest.Start(t, "bkp", 6)
	var flags []string
	for _, h := range lab.Hosts {
		flags = append(flags, "--host", h.Engine+"="+h.Address.String())
	}
	// The first three hosts run the original stack, and the other three receive the restore. Each host takes
	// two entries of flags. Passing --host also enables TLS.
	s := newBackupFixture(t, 3, flags[:6]...)
	queues := []string{"orders", "stream", "classic1", "classic2"}
	s.declare(0, "stream", streamArguments)
	s.declare(1, "classic1", classicArguments)
	s.declare(2, "classic2", classicArguments)
	l := s.backUpUnderTraffic("all", queues...)
	s.destroyEverything()

	t.Log("the disk of a new host is full")
	docker, err := engine.Connect(topology.Host{Engine: lab.Hosts[4].Engine})
	require.NoError(t, err)
	defer docker.Close()
	info, err := docker.Info(t.Context())
	require.NoError(t, err)
	disk := filepath.Join(info.DockerRootDir, "volumes", s.c.Nodes()[1].Container+topology.VolumeSuffix)
	// The smaller disk fills up while the archive is unpacked, and the larger disk while the node boots.
	for _, size := range []string{"64k", "16m"} {
		require.NoError(t, os.MkdirAll(disk, 0o700))
		require.NoError(t, livestack.MountDisk(disk, size))
		output, err := s.Try(s.archiveCommand("restore", "all", flags[6:]...)...)
		require.NoError(t, livestack.Unmount(disk))
		assert.Error(t, err)
		assert.Contains(t, output, "no space left")
		t.Log(output)
	}

	t.Log(s.Run(s.archiveCommand("restore", "all", flags[6:]...)...))
	s.checkRestored(l, queues...)
	assert.Equal(t, lab.Hosts[3].Engine, s.c.Outputs().Hosts[0].Engine)
}

// This benchmark compares the cost of a backup with a rolling restart and with tar. It prints its
// results, and fails if a message is lost. It needs an idle machine, zstd, and a Docker engine whose volumes
// are on this machine.
//
//cluster:manual
func TestBackupCostComparedWithRestartAndTar(t *testing.T) {
	if os.Getenv("WARREN_BENCH") == "" {
		t.Skip("set WARREN_BENCH=1 to run this benchmark")
	}
	s := newBackupFixture(t, 3)
	workload := traffic.ManyQueues(6)
	workload.Queue.Name = "load"
	for _, q := range workload.Queue.Family() {
		s.declare(0, q.Name, nil)
	}
	// In this sequence, 0 is a backup and 1 is a rolling restart. The previous operation determines which
	// nodes the clients are connected to. For a fair comparison, each kind of operation therefore comes after
	// a backup about as often as after a restart.
	operations := []int{1, 1, 0, 0, 1, 0, 0, 1, 1, 0}
	var windows [][2]time.Time
	h, missing, err := traffic.Background{
		Config: traffic.Config{
			Queue: workload.Queue.Name, Workload: workload, Paths: traffic.Paths(s.c.Outputs())[:1], Rate: 120,
			Size: 256,
		},
		Name: "backup", Before: checker.RateWindow, Timeout: livetest.RecoveryTimeout, Drain: time.Minute,
	}.Do(t.Context(), func() error {
		for i, operation := range operations {
			command := s.archiveCommand("backup", "small")
			if operation == 1 {
				command = []string{"warren", "up", "--config", fmt.Sprint("warren:rabbitmqConf=channel_max = ", 100+i)}
			}
			start := time.Now()
			s.Run(command...)
			time.Sleep(5 * time.Second) // Wait for the leaders to move back.
			windows = append(windows, [2]time.Time{start, time.Now()})
		}
		return nil
	})
	require.NoError(t, err)
	require.Zero(t, missing, "confirmed messages were lost")
	var pauses [2][]time.Duration
	for i, w := range windows {
		span := history.Span{From: w[0].Sub(h.Started), To: w[1].Sub(h.Started)}
		pauses[operations[i]] = append(pauses[operations[i]], checker.LongestPause(h, span).Round(time.Millisecond))
	}
	t.Logf("longest pauses: backup %v, rolling restart %v, ratio of the medians %.2f", pauses[0], pauses[1],
		medianSeconds(pauses[0])/medianSeconds(pauses[1]))

	// Store 2 GB: 20,000 messages of 100 kB each.
	stored := newLedger(t)
	s.withChannel(0, func(channel *amqp.Channel) {
		require.NoError(t, stored.publish(channel, "", "orders", 20_000, 100_000))
	})
	node := s.c.Nodes()[0]
	inspected, err := s.c.Inspect(t.Context(), node.Container)
	require.NoError(t, err)
	timed := func(do func()) time.Duration {
		s.waitHealthy()
		syscall.Sync()
		start := time.Now()
		do()
		return time.Since(start).Round(100 * time.Millisecond)
	}
	// saves measures a backup until its archive is complete, and backups measures it until the command exits,
	// when the node is back.
	var saves, backups, tars, restarts []time.Duration
	for range 3 {
		backups = append(backups, timed(func() {
			command := s.archiveCommand("backup", "large")
			cmd := exec.Command(filepath.Join(s.Bin, "warren"), command[1:]...)
			cmd.Dir = s.Dir
			cmd.Env = s.Env
			out, err := cmd.StdoutPipe()
			require.NoError(t, err)
			start := time.Now()
			require.NoError(t, cmd.Start())
			_, err = out.Read(make([]byte, 4096)) // The first output reports that the archive is complete.
			require.NoError(t, err)
			saves = append(saves, time.Since(start).Round(100*time.Millisecond))
			require.NoError(t, cmd.Wait())
			t.Logf("the largest process used %d MiB", cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10)
		}))
		restarts = append(restarts, timed(func() {
			require.NoError(t, s.c.Restart(t.Context(), node.Container, 3*time.Minute))
			for !s.c.Serves(t.Context(), node) {
				time.Sleep(100 * time.Millisecond)
			}
		}))
		tars = append(tars, timed(func() {
			require.NoError(t, exec.Command("bash", "-c", `tar -C "$0" -c . | zstd -qfo "$1" && sync "$1"`,
				inspected.Mounts[0].Source, filepath.Join(s.archiveDir, "large.tar.zst")).Run())
		}))
	}
	t.Logf("2 GB: saved %v, with the node back %v, restart %v, tar | zstd %v", saves, backups, restarts, tars)
	baselineSeconds := medianSeconds(tars) + medianSeconds(restarts)
	t.Logf("ratios to tar plus a restart (%.1f s): saved %.2f, with the node back %.2f", baselineSeconds,
		medianSeconds(saves)/baselineSeconds, medianSeconds(backups)/baselineSeconds)
	t.Log(s.Run(s.archiveCommand("backup", "large", "--check")...))
	s.destroyEverything()
	start := time.Now()
	s.Run(s.archiveCommand("restore", "large")...)
	t.Logf("the restore took %.0f s", time.Since(start).Seconds())
	s.checkRestored(stored, "orders")
}

func medianSeconds(all []time.Duration) float64 {
	return slices.Sorted(slices.Values(all))[len(all)/2].Seconds()
}
