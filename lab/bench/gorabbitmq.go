package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"warren/internal/project"
	"warren/internal/wait"
	"warren/verify/history"
	"warren/verify/traffic"
)

// buildGoRabbitMQClient builds the program in ./gorabbitmq on first use, and returns the path of the
// binary. That program is a client that uses the third-party library wagslane/go-rabbitmq.
var buildGoRabbitMQClient = sync.OnceValues(func() (string, error) {
	root, err := project.Find(".")
	if err != nil {
		return "", err
	}
	program := filepath.Join(root, ".warren", "bench", "gorabbitmq")
	build := exec.CommandContext(context.Background(), "go", "build", "-o", program, ".")
	build.Dir = filepath.Join(root, "lab", "bench", "gorabbitmq")
	if output, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building %s: %w: %s", build.Dir, err, bytes.TrimSpace(output))
	}
	return program, nil
})

// These are the subcommands of the go-rabbitmq client.
const (
	produceCommand = "produce"
	consumeCommand = "consume"
)

const (
	// restartDelay is how long the supervisor waits before it restarts a client that has exited.
	restartDelay = time.Second
	// killDelay is how long a client may take to exit after SIGTERM before it is killed.
	killDelay = 2 * time.Second
)

// goRabbitMQSupervisor runs processes of the go-rabbitmq client, and records the events
// that they print to standard output. A process that exits on its own is restarted.
type goRabbitMQSupervisor struct {
	// program is the path of the client's binary, and queue is the queue that all processes use.
	program, queue string
	recorder       *history.Recorder

	stopProducers, stopConsumers context.CancelFunc
	producers, consumers         sync.WaitGroup
}

// startGoRabbitMQClients starts a consumer and a producer for every path. A path is a way to connect to the
// cluster, such as through the load balancer.
func startGoRabbitMQClients(
	program, queue string, paths []traffic.Path, recorder *history.Recorder,
) *goRabbitMQSupervisor {
	producerCtx, stopProducers := context.WithCancel(context.Background())
	consumerCtx, stopConsumers := context.WithCancel(context.Background())
	p := &goRabbitMQSupervisor{
		program: program, queue: queue, recorder: recorder,
		stopProducers: stopProducers, stopConsumers: stopConsumers,
	}
	for _, path := range paths {
		p.consumers.Go(func() { p.supervise(consumerCtx, path, consumeCommand) })
		p.producers.Go(func() { p.supervise(producerCtx, path, produceCommand) })
	}
	return p
}

// supervise runs a client and restarts it whenever it exits, until ctx is done.
func (p *goRabbitMQSupervisor) supervise(ctx context.Context, path traffic.Path, role string) {
	name := map[string]string{produceCommand: "producer ", consumeCommand: "consumer "}[role] + path.Name
	for generation := 1; ctx.Err() == nil; generation++ {
		if generation > 1 {
			_ = wait.Sleep(ctx, restartDelay)
		}
		if err := p.runOnce(ctx, path, role, name, generation); ctx.Err() == nil {
			p.recorder.Event(history.Client, name, "exited unexpectedly: "+err.Error())
		}
	}
}

// runOnce runs a client until it exits, and records its events. It always returns an error that describes
// the exit.
func (p *goRabbitMQSupervisor) runOnce(
	ctx context.Context, path traffic.Path, role, clientName string, generation int,
) error {
	args := []string{role, p.queue}
	// A generation is one start of the process. Each generation uses a different prefix for its message IDs,
	// so that the IDs stay unique after a restart.
	if role == produceCommand {
		prefix := strings.ReplaceAll(path.Name, " ", "-") + strings.Repeat("'", generation-1)
		args = append(args, prefix, strconv.Itoa(outageRate))
	}
	cmd := exec.CommandContext(ctx, p.program, args...)
	cmd.Env = append(os.Environ(), "RABBITMQ_URLS="+strings.Join(path.Endpoints, " "))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killDelay
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.record(stdout, clientName, path.Name)
	if err := cmd.Wait(); err != nil {
		const maxTailBytes = 500
		tail := stderr.Bytes()[max(0, stderr.Len()-maxTailBytes):]
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(tail))
	}
	return errors.New("exit status 0")
}

// record reads one event per line and adds it to the history, until the end of the input.
func (p *goRabbitMQSupervisor) record(events io.Reader, clientName, path string) {
	attempts := map[string]history.Attempt{}
	lines := bufio.NewScanner(events)
	for lines.Scan() {
		event, arguments, _ := strings.Cut(lines.Text(), " ")
		id, reason, _ := strings.Cut(arguments, " ")
		switch event {
		case "attempt":
			attempts[id] = p.recorder.Attempt(clientName, path, id)
		case "confirmed", "failed":
			attempt, known := attempts[id]
			if !known {
				continue
			}
			delete(attempts, id)
			if event == "confirmed" {
				attempt.Done(history.Confirmed, nil)
			} else {
				attempt.Done(history.Unknown, errors.New(reason))
			}
		case "delivered":
			p.recorder.Received(history.Delivery{ID: id, Consumer: clientName, Path: path})
		}
	}
}

// StopProducers stops the producers. The outcome of any message that they have not yet reported as
// confirmed or failed remains unknown.
func (p *goRabbitMQSupervisor) StopProducers(context.Context) error {
	p.stopProducers()
	p.producers.Wait()
	return nil
}

// Close stops the producers and then the consumers.
func (p *goRabbitMQSupervisor) Close(ctx context.Context) error {
	err := p.StopProducers(ctx)
	p.stopConsumers()
	p.consumers.Wait()
	return err
}
