package scenario

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// remoteStall is how long the same may be wrong with a cluster until it counts as not recovering.
const remoteStall = 5 * time.Minute

// RemoteRig plays scenarios on a cluster that Warren has not made. It knows the addresses at which AMQP
// clients reach it, and the cluster is broken by commands of the user's: see CommandFault.
type RemoteRig struct {
	// URIs are AMQP URIs with credentials, one for each node or load balancer: never print them.
	URIs []string
	// TLS is how clients recognise the nodes, for amqps URIs; nil for the machine's certificates.
	TLS *tls.Config
	// Rate and Size are those of traffic.Config.
	Rate float64
	Size int
	// Workload is how the queues are used.
	Workload traffic.Workload
}

var _ Rig = RemoteRig{}

// Validate says what is wrong with the addresses. None may be there twice: messages are named after the path
// that they take, and two paths of one name would hide each other's losses.
func (c RemoteRig) Validate() error {
	var problems []error
	seen := map[string]int{} // the number of the URL by its address
	for i, uri := range c.URIs {
		parsed, err := amqp.ParseURI(uri)
		if err != nil {
			problems = append(problems, fmt.Errorf("URL %d is no AMQP URI: %w", i+1, withoutURI(err)))
			continue
		}
		if parsed.Vhost != traffic.VHost {
			problems = append(problems, fmt.Errorf("URL %d (%s) names the virtual host %q: queues are made in %q", i+1,
				parsed.Host, parsed.Vhost, traffic.VHost))
		}
		if n, again := seen[hostPort(parsed)]; again {
			problems = append(problems, fmt.Errorf("URL %d has the address of URL %d (%s): leave one of them out", i+1,
				n, hostPort(parsed)))
		}
		seen[hostPort(parsed)] = i + 1
	}
	return errors.Join(problems...)
}

// hostPort is the host and port of a URI.
func hostPort(uri amqp.URI) string { return fmt.Sprintf("%s:%d", uri.Host, uri.Port) }

// withoutURI is an error without the URI, which has a password.
func withoutURI(err error) error {
	var failed *url.Error
	if errors.As(err, &failed) {
		// Even the cause may quote a part of it.
		return errors.New("it can't be parsed: write characters such as / and % in a password as %2F and %25")
	}
	return err
}

// Available returns nil if the cluster knows the user and has what the workload uses, as far as it tells.
func (c RemoteRig) Available() error {
	if c.Workload.Queue.Count > 0 {
		return fmt.Errorf("workload %s needs a stack of Warren's and its faults: choose another workload, or "+
			"leave out --url and --no-faults", c.Workload.Name)
	}
	for _, path := range c.paths()[1:] {
		connection, err := c.connect(path.Endpoints[0])
		if errors.Is(err, amqp.ErrCredentials) {
			return fmt.Errorf("%s refuses the user or the password: correct its URL", path.Name)
		}
		if err != nil {
			continue // WaitHealthy says so
		}
		version, _ := connection.Properties["version"].(string)
		_ = connection.Close() // it has told what it is for
		if series, ok := topology.SeriesOfTag(version); ok {
			return c.Workload.Available(series.String())
		}
	}
	return nil
}

// paths are all addresses together, and each by itself.
func (c RemoteRig) paths() []traffic.Path {
	paths := []traffic.Path{{Name: history.AnyNode, Endpoints: c.URIs}}
	for i, uri := range c.URIs {
		name := fmt.Sprintf("address %d", i+1)
		if parsed, err := amqp.ParseURI(uri); err == nil {
			name = hostPort(parsed)
		}
		paths = append(paths, traffic.Path{Name: name, Endpoints: []string{uri}})
	}
	return paths
}

func (c RemoteRig) traffic() traffic.Config {
	return traffic.Config{Paths: c.paths(), Rate: c.Rate, Size: c.Size, TLS: c.TLS, Workload: c.Workload}
}

// Run is what a report says of the cluster.
func (c RemoteRig) Run() report.Run {
	run := report.Run{
		Stack: "at " + c.paths()[1].Name, Queue: c.Workload.Queue.String(),
		Traffic: c.traffic().String(), Started: time.Now(), Series: "unknown",
	}
	for _, path := range c.paths()[1:] {
		run.Nodes = append(run.Nodes, path.Name)
	}
	return run
}

// WaitHealthy implements scenario.Rig: every address lets clients in.
func (c RemoteRig) WaitHealthy(ctx context.Context) error {
	return wait.Progress(ctx, remoteStall, time.Second, "all addresses", func(context.Context) error {
		var open atomic.Int32
		err := parallel.Each(c.paths()[1:], func(path traffic.Path) error {
			connection, err := c.connect(path.Endpoints[0])
			if err != nil {
				return fmt.Errorf("%s: %w", path.Name, withoutURI(err))
			}
			open.Add(1)
			return connection.Close()
		})
		return wait.At(open.Load(), err)
	})
}

func (c RemoteRig) connect(uri string) (*amqp.Connection, error) {
	return amqp.DialConfig(uri, amqp.Config{
		Heartbeat: 10 * time.Second, TLSClientConfig: c.TLS, Dial: amqp.DefaultDial(traffic.ConnectTimeout)})
}

// UseFaultyDisks implements scenario.Rig. There are none.
func (RemoteRig) UseFaultyDisks(context.Context) error {
	return errors.New("the disks of a cluster that Warren has not made cannot be replaced by faulty ones")
}

// remoteQueue is that of the queue that carries the traffic. It is the same for every run: over AMQP, nobody
// can look for what a run that was killed has left.
const remoteQueue = QueuePrefix + "by-url"

// Prepare implements scenario.Rig. What an earlier run has left is deleted first.
func (c RemoteRig) Prepare(ctx context.Context, _ string) (fault.Target, error) {
	return fault.Target{VHost: traffic.VHost, Queue: remoteQueue}, c.persistently(ctx,
		func(channel *amqp.Channel) error {
			if err := c.remove(ctx, channel); err != nil {
				return err
			}
			for _, q := range c.queue().Family() {
				_, err := channel.QueueDeclare(q.Name, true, false, false, false, amqp.Table(q.Table()))
				if err != nil {
					return err
				}
			}
			return nil
		})
}

// Clear implements scenario.Rig.
func (c RemoteRig) Clear(ctx context.Context, _ fault.Target) error {
	return c.persistently(ctx, func(channel *amqp.Channel) error { return c.remove(ctx, channel) })
}

// remove deletes what runs make, whatever their workload was. RabbitMQ is content if it is not there.
func (c RemoteRig) remove(ctx context.Context, channel *amqp.Channel) error {
	for _, q := range (traffic.Queue{Name: remoteQueue, DeadLetters: true}).Family() {
		if _, err := channel.QueueDelete(q.Name, false, false, false); err != nil {
			return err
		}
	}
	config := c.traffic()
	config.Queue = remoteQueue
	return traffic.DeleteDeclared(ctx, config)
}

// queue is the one that carries the traffic.
func (c RemoteRig) queue() traffic.Queue {
	q := c.Workload.Queue
	q.Name = remoteQueue
	return q
}

// persistently does something over the first address at which that works. It tries again until ctx ends or
// nothing changes, unless the user lacks a permission.
func (c RemoteRig) persistently(ctx context.Context, do func(*amqp.Channel) error) error {
	return wait.Progress(ctx, remoteStall, time.Second, "an answer of the cluster", func(context.Context) error {
		var failures []error
		for _, path := range c.paths()[1:] {
			err := c.onChannel(path.Endpoints[0], do)
			if err == nil {
				return nil
			}
			var refusal *amqp.Error
			if errors.As(err, &refusal) && refusal.Server && refusal.Code == amqp.AccessRefused {
				return wait.Abort(fmt.Errorf("%w: give the user all permissions in the virtual host /", refusal))
			}
			failures = append(failures, fmt.Errorf("%s: %w", path.Name, withoutURI(err)))
		}
		return errors.Join(failures...)
	})
}

func (c RemoteRig) onChannel(uri string, do func(*amqp.Channel) error) (err error) {
	connection, err := c.connect(uri)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, connection.Close()) }()
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	return do(channel)
}

// Paths implements scenario.Rig.
func (c RemoteRig) Paths() []string { return traffic.Names(c.paths()) }

// Start implements scenario.Rig.
func (c RemoteRig) Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error) {
	config := c.traffic()
	config.Queue = target.Queue
	config.Stored = traffic.Stored{Queue: c.queue().Stored().Name, Endpoints: c.URIs}
	return traffic.Start(config, recorder)
}

// HealAll implements scenario.Rig. A command is healed by its own, and nothing else is known of the cluster.
func (RemoteRig) HealAll(context.Context) error { return nil }

// Logs implements scenario.Rig. There are none to be had.
func (RemoteRig) Logs(context.Context, time.Time, time.Time) []report.Log { return nil }

// interruptGrace is how long the command that breaks a cluster may go on after an interrupt. What it has
// begun elsewhere could take effect after the cluster was healed.
const interruptGrace = time.Minute

// notFound are the exit statuses of a shell if there is no such command, or it can't be run.
var notFound = []int{126, 127}

// CommandFault is a fault that a command injects and another heals; an empty command does nothing. Whether it
// took effect is what the command says with its exit status. One that has failed may have broken something
// all the same, so its injection comes with the error. The command that heals is run again until it succeeds,
// and its first failure is written to warnings.
func CommandFault(inject, heal string, warnings io.Writer) fault.Fault {
	breaks := func(ctx context.Context) error {
		going, end := context.WithCancel(context.WithoutCancel(ctx))
		defer end()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(interruptGrace, end) })()
		return runShell(going, inject)
	}
	heals := func(ctx context.Context) error {
		var first sync.Once
		return wait.Until(ctx, time.Second, "the command that heals", func(ctx context.Context) error {
			err := runShell(ctx, heal)
			var ended *exec.ExitError
			if errors.As(err, &ended) && slices.Contains(notFound, ended.ExitCode()) {
				return wait.Abort(err) // to try again does not help
			}
			if err != nil {
				first.Do(func() { fmt.Fprintf(warnings, "\nNot healed yet, trying again: %v\n", err) })
			}
			return err
		})
	}
	f := fault.Fault{
		Name: "command", Description: "A command breaks the cluster, and another heals it.",
		Inject: func(ctx context.Context, _ *cluster.Cluster, _ fault.Target) (*fault.Injection, error) {
			return &fault.Injection{What: "ran the command that breaks the cluster", Undo: heals}, breaks(ctx)
		},
	}
	if inject == "" {
		f.Name, f.Description = history.NoFault, "Nothing is done to the cluster."
		f.Inject = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
			return &fault.Injection{What: "did nothing", Undo: heals}, nil
		}
	}
	return f
}

// runShell runs a command of the user's, in a session of its own: Ctrl-C in the terminal is for Warren, which
// then heals. What the command prints goes into a file: a pipe would stay open for as long as something runs
// that the command has left in the background. No error or report quotes the command, which may have a
// password.
func runShell(ctx context.Context, command string) error {
	output, err := os.CreateTemp("", "warren-command-")
	if err != nil {
		return err
	}
	defer os.Remove(output.Name())
	defer output.Close()
	shell := exec.CommandContext(ctx, "sh", "-c", command)
	shell.Stdout, shell.Stderr = output, output
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	if err := shell.Run(); err != nil {
		said, _ := os.ReadFile(output.Name()) // the command has failed, whatever it said
		return fmt.Errorf("the command failed: %w: %s", err, bytes.TrimSpace(said))
	}
	return nil
}
