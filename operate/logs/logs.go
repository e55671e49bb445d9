// Package logs merges the logs of a stack's containers in chronological order.
package logs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"warren/operate/cluster"
	"warren/topology"
)

// Line is one line of a container's log.
type Line struct {
	Time time.Time `json:"time"`
	// Container is the container's name.
	Container string `json:"container"`
	Text      string `json:"text"`
}

// Containers returns the names of all containers of a stack. If node is not empty, it returns only the
// containers of that node and of its join job, the short-lived container that joins the node to the
// cluster.
func Containers(outputs topology.Outputs, node string) ([]string, error) {
	var names []string
	add := func(name string) {
		if name != "" {
			names = append(names, name)
		}
	}
	for _, n := range outputs.Nodes {
		if node == "" || node == n.Name {
			add(n.Container)
			add(n.JoinJob)
		}
	}
	switch {
	case node != "" && len(names) == 0:
		return nil, fmt.Errorf("%w: %q", cluster.ErrUnknownNode, node)
	case node != "":
		return names, nil
	}
	add(outputs.ReconcileJob)
	for _, balancer := range outputs.LoadBalancers {
		add(balancer.Container)
		add(balancer.ConfigJob)
		add(balancer.Keepalived)
	}
	for _, monitor := range outputs.Monitors() {
		names = append(names, monitor.Containers()...)
	}
	return names, nil
}

// Read calls onLine, in chronological order, for each line that the containers have logged since the given
// time. It calls onError for each container whose log cannot be read completely.
func Read(
	ctx context.Context, c *cluster.Cluster, containers []string, since time.Time,
	onLine func(Line) error, onError func(container string, err error),
) error {
	readCtx, cancel := context.WithCancel(ctx)
	defer cancel() // Stop any reads that are still in progress.
	var sources []*source
	failures := checkReachable(ctx, c, containers)
	for i, name := range containers {
		var body io.ReadCloser
		err := failures[i]
		if err == nil {
			body, err = c.DockerOf(name).ContainerLogs(readCtx, name, client.ContainerLogsOptions{
				ShowStdout: true, ShowStderr: true, Timestamps: true, Since: since.Format(time.RFC3339Nano),
			})
		}
		if err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			onError(name, err)
			continue
		}
		defer body.Close()
		sources = append(sources, newSource(readCtx, name, body))
	}
	if err := merge(sources, onLine, onError); err != nil {
		return err
	}
	return context.Cause(ctx) // If ctx was canceled, the logs are incomplete.
}

// checkReachable returns, for each container, an error if its Docker engine does not respond. A request for
// a log has no timeout, so checkReachable requests each container's state instead, which has one. The
// requests run concurrently.
func checkReachable(ctx context.Context, c *cluster.Cluster, containers []string) []error {
	failures := make([]error, len(containers))
	var wg sync.WaitGroup
	for i, name := range containers {
		wg.Go(func() {
			state, err := c.State(ctx, name)
			if state == cluster.StateUnreachable {
				err = errors.New("the Docker engine on its host does not respond")
			}
			failures[i] = err
		})
	}
	wg.Wait()
	return failures
}

// source streams the log lines of one container.
type source struct {
	container string
	lines     chan Line
	// err is the reason why the log ended early. It is only valid after lines has been closed.
	err error
}

// newSource starts decoding a container's log from the Docker engine's multiplexed stream.
func newSource(ctx context.Context, container string, log io.Reader) *source {
	s := &source{container: container, lines: make(chan Line)}
	emit := func(line Line) error {
		select {
		case s.lines <- line:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	go func() {
		defer close(s.lines)
		stdout := &lineAssembler{emit: emit, line: Line{Container: container}}
		stderr := &lineAssembler{emit: emit, line: Line{Container: container}}
		_, copyErr := stdcopy.StdCopy(stdout, stderr, log)
		// Flush any unterminated lines, even after an error.
		stdoutErr := stdout.flush()
		stderrErr := stderr.flush()
		err := errors.Join(copyErr, stdoutErr, stderrErr)
		if err != nil && ctx.Err() == nil {
			s.err = errors.New("cannot read the rest of the log: " + strings.TrimSpace(err.Error()))
		}
	}()
	return s
}

// lineAssembler reassembles the lines of one output stream. The Docker engine splits long lines into parts
// of 16 KiB, and prefixes each part with the timestamp of the whole line. Only the last part ends with a
// newline.
type lineAssembler struct {
	emit func(Line) error
	line Line
	text strings.Builder
}

// Write accepts one part of a line. stdcopy.StdCopy calls it once for each part.
func (a *lineAssembler) Write(part []byte) (int, error) {
	stamp, text, _ := strings.Cut(string(part), " ")
	timestamp, err := time.Parse(time.RFC3339Nano, stamp)
	if err != nil {
		return 0, err
	}
	// A new timestamp starts a new line. The previous line may lack its newline, if the process died while
	// writing it.
	if !timestamp.Equal(a.line.Time) {
		if err := a.flush(); err != nil {
			return 0, err
		}
	}
	a.line.Time = timestamp
	a.text.WriteString(text)
	if strings.HasSuffix(text, "\n") {
		err = a.flush()
	}
	return len(part), err
}

// flush emits the buffered line, if there is one.
func (a *lineAssembler) flush() error {
	if a.text.Len() == 0 {
		return nil
	}
	a.line.Text = strings.TrimRight(a.text.String(), "\r\n")
	a.text.Reset()
	return a.emit(a.line)
}

// merge calls onLine for the lines of all sources in chronological order. Each source must already be in
// order. It calls onError for each source that ends early.
func merge(sources []*source, onLine func(Line) error, onError func(container string, err error)) error {
	// heads contains the oldest unreported line of each source, or nil once that source has ended.
	heads := make([]*Line, len(sources))
	advance := func(i int) {
		heads[i] = nil
		if line, ok := <-sources[i].lines; ok {
			heads[i] = &line
		} else if err := sources[i].err; err != nil {
			onError(sources[i].container, err)
		}
	}
	for i := range sources {
		advance(i)
	}
	for {
		earliest := -1
		for i, head := range heads {
			if head != nil && (earliest < 0 || head.Time.Before(heads[earliest].Time)) {
				earliest = i
			}
		}
		if earliest < 0 {
			return nil
		}
		if err := onLine(*heads[earliest]); err != nil {
			return err
		}
		advance(earliest)
	}
}
