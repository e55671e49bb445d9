//go:build cluster

package install

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"net/netip"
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
	"warren/internal/wait"
	"warren/lab/hosts"
	"warren/operate/backup"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/traffic"
)

// site is a user's running stack, with a folder elsewhere for archives and their key.
type site struct {
	*user
	c     *cluster.Cluster
	vault string
	// top is the test, while t may be a step of it.
	top *testing.T
}

func newSite(t *testing.T, nodes int, init ...string) *site {
	s := &site{user: newUser(t), vault: t.TempDir(), top: t}
	s.run(slices.Concat([]string{"warren", "init", s.stack, "--image", topology.DefaultImage, "--haproxy-image",
		topology.DefaultHAProxyImage}, init)...)
	s.edit(s.file(), "  warren:protect: true", "  warren:protect: false")
	if len(init) == 0 { // hosts have ports of their own
		s.edit(s.file(), "  warren:nodes: 3", fmt.Sprintf("  warren:nodes: %d\n  warren:ports: %s", nodes,
			asJSON(t, livestack.FreePorts(t))))
	}
	s.run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "s3cret")
	s.run("warren", "up")
	s.connect()
	return s
}

func (s *site) file() string { return "Pulumi." + s.stack + ".yaml" }

func (s *site) connect() {
	outputs, err := cluster.DecodeOutputs(strings.NewReader(s.run("warren", "output", "--json")))
	require.NoError(s.t, err)
	s.c = livetest.Connect(s.top, outputs)
}

// step runs a subtest, and ends the test if that fails.
func (s *site) step(name string, do func()) {
	defer func() { s.t = s.top }()
	if !s.top.Run(name, func(t *testing.T) { s.t = t; do() }) {
		s.top.FailNow()
	}
}

// warren returns a command that has the vault's key, and an archive there.
func (s *site) warren(command, archive string, flags ...string) []string {
	return append([]string{"warren", command, filepath.Join(s.vault, archive), "--key",
		filepath.Join(s.vault, "key")}, flags...)
}

// burn leaves nothing of the stack, its folder, its state and its passphrase.
func (s *site) burn() {
	for _, docker := range s.c.Engines() {
		require.NoError(s.t, docker.RemoveStack(s.t.Context(), s.stack))
	}
	require.NoError(s.t, errors.Join(os.RemoveAll(s.dir), os.Mkdir(s.dir, 0o700),
		os.RemoveAll(filepath.Join(s.home, ".warren"))))
}

// killed starts a command, and kills it with all that it has started when a condition holds, which gets what
// it has said. It reports whether the command still ran.
func (s *site) killed(now func(said string) bool, command ...string) bool {
	log, err := os.CreateTemp(s.t.TempDir(), "")
	require.NoError(s.t, err)
	defer log.Close()
	said := func() string {
		text, _ := os.ReadFile(log.Name()) // it is there
		return strings.TrimSpace(string(text))
	}
	cmd := exec.Command(filepath.Join(s.bin, command[0]), command[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.dir, s.env, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(s.t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for !now(said()) {
		select {
		case err := <-ended:
			require.NoError(s.t, err, said())
			return false
		case <-time.After(10 * time.Millisecond):
		}
	}
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may just have ended
	s.t.Logf("%s was killed after: %s", command[1], said()[strings.LastIndex(said(), "\n")+1:])
	return <-ended != nil
}

// after returns a condition that holds from a random moment on, at most so long after something was said.
func after(text string, most time.Duration) func(string) bool {
	var at time.Time
	return func(said string) bool {
		if at.IsZero() && strings.Contains(said, text) {
			at = time.Now().Add(mathrand.N(most))
		}
		return !at.IsZero() && time.Now().After(at)
	}
}

// whole waits until the doctor finds nothing but classic queues, and no sandbox is left.
func (s *site) whole() {
	s.t.Helper()
	require.NoError(s.t, wait.Within(s.t.Context(), livetest.Patience, time.Second, "a whole cluster",
		func(ctx context.Context) error {
			livetest.Healthy(s.t, s.c)
			left, err := s.c.Docker().Running(ctx, engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode)))
			for _, c := range left {
				if len(c.Mounts) > 0 && strings.Contains(c.Mounts[0].Name, s.stack) {
					err = errors.New("a sandbox is left")
				}
			}
			return err
		}))
}

// channel opens one of the application's user at a node, with confirms.
func (s *site) channel(node int) (*amqp.Channel, func(), error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	urls := s.c.Outputs().Users["app"].AMQPURLs
	connection, err := s.c.DialAMQP(ctx, urls[node%len(urls)], nil)
	if err != nil {
		return nil, nil, err
	}
	done := func() { _ = connection.CloseDeadline(time.Now().Add(5 * time.Second)) }
	channel, err := connection.Channel()
	if err == nil {
		err = channel.Confirm(false)
	}
	if err != nil {
		done()
	}
	return channel, done, err
}

func (s *site) use(node int, work func(*amqp.Channel)) {
	s.t.Helper()
	channel, done, err := s.channel(node)
	require.NoError(s.t, err)
	defer done()
	work(channel)
}

// declare declares a durable queue, which is a quorum queue unless its arguments name another type.
func (s *site) declare(node int, name string, arguments amqp.Table) {
	s.use(node, func(channel *amqp.Channel) {
		withType := amqp.Table{"x-queue-type": "quorum"}
		maps.Copy(withType, arguments)
		_, err := channel.QueueDeclare(name, true, false, false, false, withType)
		require.NoError(s.t, err)
	})
}

var (
	stream  = amqp.Table{"x-queue-type": "stream"}
	classic = amqp.Table{"x-queue-type": "classic", "x-queue-leader-locator": "client-local"}
)

func (s *site) ready(queue string) (n int) {
	s.use(0, func(channel *amqp.Channel) {
		q, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		require.NoError(s.t, err)
		n = q.Messages
	})
	return n
}

// ledger records what is promised to be in some queues.
type ledger struct {
	*history.Recorder
	// late reports that what is confirmed now is promised no more.
	late atomic.Bool
	sent atomic.Int64
}

func newLedger(t *testing.T) *ledger {
	l := &ledger{Recorder: history.NewRecorder(t.Name(), history.LoadBalancer)}
	l.TrafficStarts()
	return l
}

// publish publishes so many messages of a size, and waits for their confirms.
func (l *ledger) publish(channel *amqp.Channel, exchange, key string, count, size int) (err error) {
	for ; count > 0 && err == nil; count -= 200 {
		var attempts []history.Attempt
		var confirms []*amqp.DeferredConfirmation
		for range min(count, 200) {
			m := amqp.Publishing{MessageId: fmt.Sprint(l.sent.Add(1)), UserId: "app", DeliveryMode: amqp.Persistent}
			m.Body = make([]byte, size)
			_, _ = rand.Read(m.Body) // never fails
			attempts = append(attempts, l.Attempt(key, history.Stored, m.MessageId))
			confirm, _ := channel.PublishWithDeferredConfirm(exchange, key, false, false, m) // nil if it fails
			confirms = append(confirms, confirm)
		}
		for i, attempt := range attempts {
			confirmed := confirms[i] != nil && confirms[i].Wait()
			if !confirmed {
				err = errors.New("no confirm")
			}
			if confirmed && !l.late.Load() {
				attempt.Done(history.Confirmed, nil)
			} else {
				attempt.Done(history.Unknown, err)
			}
		}
	}
	return err
}

func (s *site) fill(l *ledger, node int, queue string, count int) {
	s.use(node, func(channel *amqp.Channel) { require.NoError(s.t, l.publish(channel, "", queue, count, 100)) })
}

// keep repeats some work on a channel, which it opens again after an error, until stop is called.
func (s *site) keep(pause time.Duration, work func(*amqp.Channel) error) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for node := 0; wait.Sleep(ctx, pause) == nil; node++ {
			if channel, done, err := s.channel(node); err == nil {
				for work(channel) == nil && wait.Sleep(ctx, pause) == nil {
				}
				done()
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// judge empties some queues, and has the checker judge all that was promised.
func (s *site) judge(l *ledger, see func(amqp.Delivery), queues ...string) checker.Result {
	l.TrafficStops()
	for _, queue := range queues {
		s.use(0, func(channel *amqp.Channel) {
			var arguments amqp.Table
			if strings.HasPrefix(queue, "stream") {
				arguments = amqp.Table{"x-stream-offset": "first"}
			}
			require.NoError(s.t, channel.Qos(1000, 0, false))
			deliveries, err := channel.Consume(queue, "", false, false, false, false, arguments)
			require.NoError(s.t, err)
			for more := true; more; {
				select {
				case d := <-deliveries:
					require.NoError(s.t, d.Ack(false))
					l.Received(history.Delivery{ID: d.MessageId, Consumer: queue, Path: history.LoadBalancer})
					if see != nil {
						see(d)
					}
				case <-time.After(3 * time.Second):
					more = arguments == nil && s.ready(queue) > 0
				}
			}
		})
	}
	l.Drained()
	result := checker.Check(l.History(), nil)
	s.t.Logf("%d promised, %d lost, %d duplicated", result.Acknowledged, result.Lost.Count,
		result.Duplicated.Count)
	require.Positive(s.t, result.Acknowledged)
	return result
}

// backUpUnderTraffic takes a backup while some queues get messages, and the first of them is consumed.
func (s *site) backUpUnderTraffic(archive string, queues ...string) *ledger {
	l := newLedger(s.t)
	var stops []func()
	for _, queue := range queues {
		s.fill(l, 0, queue, 2000)
		stops = append(stops, s.keep(50*time.Millisecond, func(channel *amqp.Channel) error {
			return l.publish(channel, "", queue, 1, 100)
		}))
	}
	stops = append(stops, s.keep(100*time.Millisecond, func(channel *amqp.Channel) error {
		d, ok, err := channel.Get(queues[0], false)
		if ok {
			l.Received(history.Delivery{ID: d.MessageId, Consumer: "during", Path: history.LoadBalancer})
			err = d.Ack(false)
		}
		return err
	}))
	time.Sleep(time.Second)
	l.late.Store(true)
	s.t.Log(s.run(s.warren("backup", archive, "--yes")...))
	for _, stop := range slices.Backward(stops) {
		stop()
	}
	return l
}

// restored requires a whole cluster with the same secrets, in which nothing that was promised is lost.
func (s *site) restored(l *ledger, queues ...string) {
	before := s.c.Outputs()
	s.connect()
	now := s.c.Outputs()
	assert.True(s.t, before.Password == now.Password && now.Users["app"].Password == "s3cret",
		"the passwords")
	assert.Equal(s.t, before.CACertificate, now.CACertificate)
	s.whole() // a queue that lacks a replica is a failure
	assert.Zero(s.t, s.judge(l, nil, queues...).Lost.Count)
}

// lose removes nodes with their data.
func (s *site) lose(nodes ...int) {
	for _, i := range nodes {
		node := s.c.Nodes()[i]
		require.NoError(s.t, s.docker.Remove(s.t.Context(), node.Container))
		require.NoError(s.t, s.docker.RemoveVolume(s.t.Context(), node.Container+topology.VolumeSuffix))
	}
}

func TestBackupsOnOneEngine(t *testing.T) {
	s := newSite(t, 3)
	s.declare(0, "stream", stream)
	var l *ledger
	s.step("under traffic, one node is enough", func() {
		l = s.backUpUnderTraffic("first", "orders", "stream")
		var report backup.Report
		_, said, _ := strings.Cut(s.run(s.warren("backup", "first", "--check", "--json")...), "{")
		require.NoError(s.t, json.Unmarshal([]byte("{"+said), &report))
		assert.Len(s.t, report.Manifest.Nodes, 1)
		assert.Len(s.t, report.Counts, 3)
		s.t.Logf("a restore is to take %.0f s", report.Estimate)
	})
	s.step("a backup is killed, or its disk is full", func() {
		for _, moment := range []func(string) bool{
			after("", time.Second), after("The backup restarts", time.Second), after("Stopping", 3*time.Second),
			after("Copying", time.Millisecond), after("Starting", time.Second),
		} {
			require.True(s.t, s.killed(moment, s.warren("backup", "killed")...))
			if _, err := os.Stat(filepath.Join(s.vault, "killed")); err == nil { // only after the last step
				s.run(s.warren("backup", "killed", "--check")...)
			}
			s.whole()
		}
		s.fails("no space left on device", "warren", "backup", "/dev/full", "--key", filepath.Join(s.vault, "key"))
		s.whole()
		s.run(s.warren("backup", "killed")...)
	})
	s.step("a cluster with data is left alone", func() {
		nodes := s.containers()
		s.fails("has data", s.warren("restore", "first", "--lost")...)
		assert.Equal(s.t, nodes, s.containers())
	})
	s.burn()
	s.step("bad archives", func() {
		whole, err := os.ReadFile(filepath.Join(s.vault, "first"))
		require.NoError(s.t, err)
		flipped := slices.Clone(whole)
		flipped[len(whole)*2/3] ^= 1
		for name, content := range map[string][]byte{"short": whole[:len(whole)-1], "flipped": flipped} {
			require.NoError(s.t, os.WriteFile(filepath.Join(s.vault, name), content, 0o600))
			s.fails("cut short or damaged", s.warren("backup", name, "--check")...)
			s.fails("cut short or damaged", s.warren("restore", name)...)
		}
		other := filepath.Join(s.t.TempDir(), "other")
		writeKey(s.t, other)
		s.fails("another key", s.warren("restore", "first", "--key", other)...)
		assert.NoFileExists(s.t, filepath.Join(s.dir, s.file()), "nothing is written for a bad archive")
		require.True(s.t, s.killed(after("Wrote", time.Millisecond), s.warren("restore", "first")...))
		s.edit(s.file(), topology.DefaultImage, "warren/rabbitmq:4.0")
		s.fails("was written by RabbitMQ 4.3", s.warren("restore", "first")...)
		volumes, err := s.docker.Volumes(s.t.Context(), engine.OfStack(s.stack))
		require.NoError(s.t, err)
		assert.Empty(s.t, volumes)
	})
	s.burn()
	s.step("a restore", func() {
		began := time.Now()
		s.t.Log(s.run(s.warren("restore", "first")...))
		s.t.Logf("it took %.0f s", time.Since(began).Seconds())
		s.restored(l, "orders", "stream")
		other := filepath.Join(s.t.TempDir(), "other")
		writeKey(s.t, other)
		s.fails("add --change-key", "warren", "backup", "other.warren", "--key", other) // the key was restored too
	})
	queues := []string{"orders", "stream2", "classic0", "classic1", "classic2"}
	s.step("classic queues need their nodes", func() {
		s.declare(0, "stream2", stream)
		for i := range 3 {
			s.declare(i, fmt.Sprint("classic", i), classic)
		}
		s.fails(`unavailable while their node is copied: "classic0"`, s.warren("backup", "second")...)
		l = s.backUpUnderTraffic("second", queues...)
	})
	s.burn()
	s.step("a restore is killed", func() {
		for _, moment := range []func(string) bool{
			after("Unpacking", 300*time.Millisecond), after("Booting rabbit2", 8*time.Second),
			after("Updating", time.Second), after("Updating", 10*time.Second),
			after("Updating", 20*time.Second),
		} {
			require.True(s.t, s.killed(moment, s.warren("restore", "second")...))
		}
		s.run(s.warren("restore", "second")...)
		s.restored(l, queues...)
	})
	s.step("two of three are lost, and the third was behind", func() {
		l := newLedger(s.t)
		s.fill(l, 0, "orders", 1000)
		require.NoError(s.t, s.docker.Stop(s.t.Context(), s.c.Nodes()[2].Container))
		s.fill(l, 0, "orders", 100)
		s.lose(0, 1)
		s.fails(`only the lost nodes had, if any, of "dead-letters" in /, "orders"`,
			s.warren("recover", "asked")...)
		require.True(s.t, s.killed(func(said string) bool {
			if !strings.Contains(said, "Updating") {
				return false
			}
			s.fails("stack "+s.stack, s.warren("recover", "beside", "--yes")...)
			return true
		}, s.warren("recover", "left", "--yes")...))
		s.fails("is not finished", s.warren("recover", "again", "--yes")...)
		s.t.Log(s.run(s.warren("restore", "left")...))
		s.whole()
		assert.Equal(s.t, 100, s.judge(l, nil, "orders").Lost.Count, "the checker finds a replica that was behind")
		s.fill(l, 0, "classic0", 1) // it is there again, empty
		assert.Equal(s.t, 1, s.ready("classic0"))
	})
}

func TestBackupsOfQueuesAndDeadLetters(t *testing.T) {
	s := newSite(t, 3)
	s.step("a deleted queue", func() {
		l := newLedger(s.t)
		s.declare(0, "mail", nil)
		s.declare(0, "stream", stream)
		s.use(0, func(channel *amqp.Channel) {
			require.NoError(s.t, channel.QueueBind("mail", "mail.#", "amq.topic", false, nil))
			require.NoError(s.t, l.publish(channel, "amq.topic", "mail.out", 10_000, 100))
		})
		s.fill(l, 0, "stream", 1000)
		s.declare(0, "brief", nil)
		s.declare(0, "brief-classic", classic)
		expires := time.Now().Add(30 * time.Second)
		s.use(0, func(channel *amqp.Channel) {
			for _, queue := range []string{"brief", "brief-classic"} {
				m := amqp.Publishing{Expiration: "30000", DeliveryMode: amqp.Persistent}
				confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, m)
				require.True(s.t, err == nil && confirm.Wait())
			}
		})
		s.run(s.warren("backup", "all", "--yes")...)
		time.Sleep(time.Until(expires))
		s.t.Log(s.run(s.warren("backup", "all", "--check")...)) // what has expired is not missed
		s.use(0, func(channel *amqp.Channel) {
			for _, queue := range []string{"mail", "stream"} {
				_, err := channel.QueueDelete(queue, false, false, false)
				require.NoError(s.t, err)
			}
			require.NoError(s.t, channel.QueueBind("orders", "#", "amq.topic", false, nil))
		})
		s.fails(`no messages of "male"`, s.warren("restore", "all", "--queue", "male")...)
		s.t.Log(s.run(s.warren("restore", "all", "--queue", "mail", "--queue", "stream", "--queue", "mail")...))
		assert.Equal(s.t, 10_000, s.ready("mail"))
		assert.Zero(s.t, s.ready("orders"))
		assert.Contains(s.t, s.run("warren", "export"), "mail.#")
		keys := map[string]int{}
		assert.Zero(s.t, s.judge(l, func(d amqp.Delivery) {
			keys[d.RoutingKey+d.UserId]++
		}, "mail", "stream").Lost.Count)
		assert.Equal(s.t, map[string]int{"mail.outapp": 10_000, "streamapp": 1000}, keys)
	})
	// die fills a queue through an exchange that another queue is bound to later, and has all messages fail.
	die := func(l *ledger, queue, grave string, count int, fail func(amqp.Delivery) error) {
		s.declare(0, grave, nil)
		s.declare(0, queue, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": grave})
		s.use(0, func(channel *amqp.Channel) {
			require.NoError(s.t, errors.Join(channel.QueueBind(queue, queue, "amq.direct", false, nil),
				l.publish(channel, "amq.direct", queue, count, 100), channel.Qos(1000, 0, false),
				channel.QueueBind("orders", queue, "amq.direct", false, nil)))
			deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
			require.NoError(s.t, err)
			for more := true; more; {
				select {
				case d := <-deliveries:
					require.NoError(s.t, fail(d))
				case <-time.After(time.Second):
					more = s.ready(grave) < count
				}
			}
		})
	}
	s.step("thirty looks drop nothing", func() {
		die(newLedger(s.t), "poison", "poisoned", 30, func(d amqp.Delivery) error { return d.Reject(true) })
		s.t.Log(s.run("warren", "dead-letters", "show", "--queue", "poisoned", "--count", "1"))
		for range 30 {
			assert.Regexp(s.t, `poisoned +poison +delivery_limit +30 `,
				s.run("warren", "dead-letters", "list", "--queue", "poisoned"))
		}
		assert.NotContains(s.t, s.run("warren", "export"), "warren-delivery-limit")
		said, _ := s.try("warren", "doctor") // whatever else it finds
		assert.Contains(s.t, said, "poisoned has 30 dead letters: `warren dead-letters list`")
		drop := []string{"warren", "dead-letters", "drop", "--queue", "poisoned", "--count", "7", "--save",
			"dropped"}
		s.fails("agree by --yes", drop...)
		s.run(append(drop, "--yes")...)
		saved, err := os.ReadFile(filepath.Join(s.dir, "dropped"))
		require.NoError(s.t, err)
		assert.Equal(s.t, 7, bytes.Count(saved, []byte("\n")))
		s.ctl("set_policy", "short", "^poison$", `{"max-length": 3}`)
		resend := []string{"warren", "dead-letters", "resend", "--queue", "poisoned", "--all"}
		s.fails(`poisoned kept 20 messages: queue "poison" in vhost / is full`, resend...)
		assert.Equal(s.t, 3, s.ready("poison"))
		s.ctl("delete_queue", "poison")
		s.fails(`poisoned kept 20 messages: queue "poison" in vhost / does not exist`, resend...)
		assert.Equal(s.t, 20, s.ready("poisoned"))
	})
	s.step("a resend is killed twice, and a node once", func() {
		const count = 100_000
		l := newLedger(s.t)
		die(l, "jobs", "failed", count, func(d amqp.Delivery) error { return d.Reject(false) })
		began := time.Now()
		s.t.Log(s.run("warren", "dead-letters", "list"), time.Since(began))
		resend := []string{"warren", "dead-letters", "resend", "--queue", "failed", "--from", "jobs"}
		for _, done := range []int{count / 5, 2 * count / 5} {
			require.True(s.t, s.killed(func(string) bool { return s.ready("jobs") > done }, resend...))
		}
		node, alive := s.c.Nodes()[0].Container, true // that of its connection
		s.killed(func(string) bool {
			if alive && s.ready("jobs") > 3*count/5 {
				require.NoError(s.t, s.c.Kill(s.t.Context(), node))
				alive = false
			}
			return false
		}, resend...)
		require.False(s.t, alive)
		require.NoError(s.t, s.c.Start(s.t.Context(), node))
		s.whole()
		assert.Zero(s.t, s.ready("failed")+s.ready("orders"))
		assert.Zero(s.t, s.judge(l, func(d amqp.Delivery) {
			require.Equal(s.t, "app", d.UserId)
		}, "jobs").Lost.Count)
	})
}

// ctl runs rabbitmqctl on the first node.
func (s *site) ctl(args ...string) {
	_, err := s.c.Run(s.t.Context(), s.c.Nodes()[0].Container, append([]string{"rabbitmqctl"}, args...)...)
	require.NoError(s.t, err)
}

func TestBackupsOfFiveNodes(t *testing.T) {
	s := newSite(t, 5)
	var queues []string
	for i := range 6 {
		queues = append(queues, fmt.Sprint("q", i))
		s.declare(i, queues[i], nil)
	}
	s.declare(3, "stream", stream)
	members := func(queue string) []string {
		q, err := s.c.Queue(t.Context(), "/", queue)
		require.NoError(t, err)
		return q.Members
	}
	placed := members(queues[0])
	l := s.backUpUnderTraffic("all", append(queues, "stream")...)
	s.burn()
	t.Log(s.run(s.warren("restore", "all")...))
	s.restored(l, append(queues, "stream")...)
	assert.Len(t, members("stream"), 5)
	assert.Equal(t, placed, members(queues[0]), "replicas are where they were")

	t.Log("the three seeds are lost, and rabbit4 has missed some messages")
	l = newLedger(t)
	require.NoError(t, s.docker.Stop(t.Context(), s.c.Nodes()[3].Container))
	for _, queue := range queues {
		if slices.Contains(members(queue), "rabbit@rabbit5") {
			s.fill(l, 4, queue, 500)
		}
	}
	time.Sleep(time.Second) // for rabbit5 to get the last of them
	s.lose(0, 1, 2)
	t.Log(s.run(s.warren("recover", "left", "--yes")...))
	s.restored(l, queues...)
	s.fill(l, 0, "stream", 1)
}

func TestBackupsMoveToOtherHosts(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("a lab of hosts needs root")
	}
	lab, err := hosts.Up(t.Context(), "bkp", netip.Prefix{}, 6)
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, lab.Down(context.WithoutCancel(t.Context()))) })
	var flags []string
	for _, h := range lab.Hosts {
		flags = append(flags, "--host", h.Engine+"="+h.Address.String())
	}
	s := newSite(t, 3, flags[:6]...) // with TLS
	queues := []string{"orders", "stream", "classic1", "classic2"}
	s.declare(0, "stream", stream)
	s.declare(1, "classic1", classic)
	s.declare(2, "classic2", classic)
	l := s.backUpUnderTraffic("all", queues...)
	s.burn()

	t.Log("the disk of a new host is full")
	docker, err := engine.Connect(topology.Host{Engine: lab.Hosts[4].Engine})
	require.NoError(t, err)
	defer docker.Close()
	info, err := docker.Info(t.Context())
	require.NoError(t, err)
	disk := filepath.Join(info.DockerRootDir, "volumes", s.c.Nodes()[1].Container+topology.VolumeSuffix)
	for _, size := range []string{"size=64k", "size=16m"} { // while it unpacks, and when it boots
		require.NoError(t, errors.Join(os.MkdirAll(disk, 0o700), syscall.Mount("", disk, "tmpfs", 0, size)))
		said, err := s.try(s.warren("restore", "all", flags[6:]...)...)
		require.NoError(t, syscall.Unmount(disk, syscall.MNT_DETACH))
		assert.Error(t, err)
		assert.Contains(t, said, "no space left")
		t.Log(said)
	}

	t.Log(s.run(s.warren("restore", "all", flags[6:]...)...))
	s.restored(l, queues...)
	assert.Equal(t, lab.Hosts[3].Engine, s.c.Outputs().Hosts[0].Engine)
}

// TestBackupsBesideRollAndTar prints what a backup costs. As a benchmark, it judges nothing and needs a quiet
// machine, zstd, and the engine's volumes on this one.
func TestBackupsBesideRollAndTar(t *testing.T) {
	if os.Getenv("WARREN_BENCH") == "" {
		t.Skip("a benchmark: set WARREN_BENCH=1")
	}
	s := newSite(t, 3)
	workload := traffic.ManyQueues(6)
	workload.Queue.Name = "load"
	for _, q := range workload.Queue.Family() {
		s.declare(0, q.Name, nil)
	}
	// Each follows each as often, because where clients are connected depends on what was done before.
	sides := []int{1, 1, 0, 0, 1, 0, 0, 1, 1, 0}
	var windows [][2]time.Time
	h, missing, err := traffic.Around{
		Config: traffic.Config{
			Queue: workload.Queue.Name, Workload: workload, Paths: traffic.Paths(s.c.Outputs())[:1], Rate: 120,
			Size: 256,
		},
		Name: "backup", Before: checker.RateWindow, Timeout: livetest.Patience, Drain: time.Minute,
	}.Do(t.Context(), func() error {
		for i, side := range sides {
			command := s.warren("backup", "small")
			if side == 1 {
				command = []string{"warren", "up", "--config", fmt.Sprint("warren:rabbitmqConf=channel_max = ", 100+i)}
			}
			began := time.Now()
			s.run(command...)
			time.Sleep(5 * time.Second) // leaders come back
			windows = append(windows, [2]time.Time{began, time.Now()})
		}
		return nil
	})
	require.NoError(t, err)
	var pauses [2][]time.Duration
	for i, w := range windows {
		span := history.Span{From: w[0].Sub(h.Started), To: w[1].Sub(h.Started)}
		pauses[sides[i]] = append(pauses[sides[i]], checker.LongestPause(h, span).Round(time.Millisecond))
	}
	t.Logf("longest pauses: backup %v, roll %v, ratio of the medians %.2f; %d lost", pauses[0], pauses[1],
		median(pauses[0])/median(pauses[1]), missing)

	s.use(0, func(channel *amqp.Channel) {
		require.NoError(t, newLedger(t).publish(channel, "", "orders", 20_000, 100_000))
	})
	node := s.c.Nodes()[0]
	found, err := s.c.Inspect(t.Context(), node.Container)
	require.NoError(t, err)
	timed := func(do func()) time.Duration {
		s.whole()
		syscall.Sync()
		began := time.Now()
		do()
		return time.Since(began).Round(100 * time.Millisecond)
	}
	var saves, backups, tars, restarts []time.Duration
	for range 3 {
		backups = append(backups, timed(func() {
			command := s.warren("backup", "large")
			cmd := exec.Command(filepath.Join(s.bin, "warren"), command[1:]...)
			cmd.Dir, cmd.Env = s.dir, s.env
			out, err := cmd.StdoutPipe()
			began := time.Now()
			require.NoError(t, errors.Join(err, cmd.Start()))
			_, err = out.Read(make([]byte, 4096)) // it says that the archive is complete
			saves = append(saves, time.Since(began).Round(100*time.Millisecond))
			require.NoError(t, errors.Join(err, cmd.Wait()))
			t.Logf("the largest process had %d MiB", cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10)
		}))
		restarts = append(restarts, timed(func() {
			require.NoError(t, s.c.Restart(t.Context(), node.Container, 3*time.Minute))
			for !s.c.Serves(t.Context(), node) {
				time.Sleep(100 * time.Millisecond)
			}
		}))
		tars = append(tars, timed(func() {
			require.NoError(t, exec.Command("bash", "-c", `tar -C "$0" -c . | zstd -qfo "$1" && sync "$1"`,
				found.Mounts[0].Source, filepath.Join(s.vault, "large.tar.zst")).Run())
		}))
	}
	t.Logf("2 GB: saved %v, with the node back %v, restart %v, tar | zstd %v", saves, backups, restarts, tars)
	allowed := 1.5*median(tars) + median(restarts)
	t.Logf("ratios to 1.5 times tar plus a restart: saved %.2f, with the node back %.2f", median(saves)/allowed,
		median(backups)/allowed)
	t.Log(s.run(s.warren("backup", "large", "--check")...))
	s.burn()
	began := time.Now()
	s.run(s.warren("restore", "large")...)
	t.Logf("the restore took %.0f s", time.Since(began).Seconds())
}

func median(all []time.Duration) float64 {
	return slices.Sorted(slices.Values(all))[len(all)/2].Seconds()
}
