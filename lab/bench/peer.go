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

// buildPeer builds the program that uses go-rabbitmq, once, and returns where it is.
var buildPeer = sync.OnceValues(func() (string, error) {
	root, err := project.Find(".")
	if err != nil {
		return "", err
	}
	program := filepath.Join(root, ".warren", "bench", "peer")
	build := exec.CommandContext(context.Background(), "go", "build", "-o", program, ".")
	build.Dir = filepath.Join(root, "lab", "bench", "peer")
	if said, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w: %s", build.Dir, err, bytes.TrimSpace(said))
	}
	return program, nil
})

// The roles of that program.
const (
	produce = "produce"
	consume = "consume"
)

const (
	// restartAfter is how long a supervisor waits before it starts a client again that has ended by itself.
	restartAfter = time.Second
	// killAfter is how long a client may take to end when asked to.
	killAfter = 2 * time.Second
)

// peers are processes of that program, which say on standard output what happens. One that ends by itself is
// started again, as a supervisor would.
type peers struct {
	program, queue string
	recorder       *history.Recorder

	stopProducers, stopConsumers context.CancelFunc
	producers, consumers         sync.WaitGroup
}

// startPeers starts a consumer and a producer for every path.
func startPeers(program, queue string, paths []traffic.Path, recorder *history.Recorder) *peers {
	producing, stopProducers := context.WithCancel(context.Background())
	consuming, stopConsumers := context.WithCancel(context.Background())
	p := &peers{
		program: program, queue: queue, recorder: recorder,
		stopProducers: stopProducers, stopConsumers: stopConsumers,
	}
	for _, path := range paths {
		p.consumers.Go(func() { p.supervise(consuming, path, consume) })
		p.producers.Go(func() { p.supervise(producing, path, produce) })
	}
	return p
}

// supervise runs a client until ctx ends.
func (p *peers) supervise(ctx context.Context, path traffic.Path, role string) {
	name := map[string]string{produce: "producer ", consume: "consumer "}[role] + path.Name
	for life := 1; ctx.Err() == nil; life++ {
		if life > 1 {
			_ = wait.Sleep(ctx, restartAfter)
		}
		if err := p.live(ctx, path, role, name, life); ctx.Err() == nil {
			p.recorder.Event(history.Client, name, "ended by itself: "+err.Error())
		}
	}
}

// live runs a client once, records what it says, and returns why it has ended.
func (p *peers) live(ctx context.Context, path traffic.Path, role, name string, life int) error {
	args := []string{role, p.queue}
	if role == produce { // the ids of the messages of each life have a prefix of their own
		prefix := strings.ReplaceAll(path.Name, " ", "-") + strings.Repeat("'", life-1)
		args = append(args, prefix, strconv.Itoa(outageRate))
	}
	cmd := exec.CommandContext(ctx, p.program, args...)
	cmd.Env = append(os.Environ(), "RABBITMQ_URLS="+strings.Join(path.Endpoints, " "))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killAfter
	var said bytes.Buffer
	cmd.Stderr = &said
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.record(stdout, name, path.Name)
	if err := cmd.Wait(); err != nil {
		const most = 500
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(said.Bytes()[max(0, said.Len()-most):]))
	}
	return errors.New("exit status 0")
}

// record records events, one per line, until there are no more.
func (p *peers) record(events io.Reader, name, path string) {
	attempts := map[string]history.Attempt{}
	lines := bufio.NewScanner(events)
	for lines.Scan() {
		event, rest, _ := strings.Cut(lines.Text(), " ")
		id, reason, _ := strings.Cut(rest, " ")
		switch event {
		case "attempt":
			attempts[id] = p.recorder.Attempt(name, path, id)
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
			p.recorder.Received(history.Delivery{ID: id, Consumer: name, Path: path})
		}
	}
}

// StopProducers ends the producers. What they have not told by then remains unknown.
func (p *peers) StopProducers(context.Context) error {
	p.stopProducers()
	p.producers.Wait()
	return nil
}

// Close ends the consumers as well.
func (p *peers) Close(ctx context.Context) error {
	err := p.StopProducers(ctx)
	p.stopConsumers()
	p.consumers.Wait()
	return err
}
