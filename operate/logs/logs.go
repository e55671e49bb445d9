// Package logs merges what the containers of a stack have logged into one story, in the order of time.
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

// Line is a line that a container has logged.
type Line struct {
	Time time.Time `json:"time"`
	// Container is the container's name.
	Container string `json:"container"`
	Text      string `json:"text"`
}

// Containers are the names of a stack's containers: of all, or of one node and its join job.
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
		add(balancer.Config)
		add(balancer.Keepalived)
	}
	for _, monitor := range outputs.Monitors() {
		names = append(names, monitor.Containers()...)
	}
	return names, nil
}

// Read passes the lines that containers have logged since a time to a function, in the order of time. missing
// is called for each container whose log can't be read, or not to its end.
func Read(
	ctx context.Context, c *cluster.Cluster, containers []string, since time.Time,
	each func(Line) error, missing func(container string, err error),
) error {
	reading, cancel := context.WithCancel(ctx)
	defer cancel() // ends what is still being read
	var sources []*source
	failures := reach(ctx, c, containers)
	for i, name := range containers {
		var body io.ReadCloser
		err := failures[i]
		if err == nil {
			body, err = c.DockerOf(name).ContainerLogs(reading, name, client.ContainerLogsOptions{
				ShowStdout: true, ShowStderr: true, Timestamps: true, Since: since.Format(time.RFC3339Nano),
			})
		}
		if err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			missing(name, err)
			continue
		}
		defer body.Close()
		sources = append(sources, read(reading, name, body))
	}
	if err := merge(sources, each, missing); err != nil {
		return err
	}
	return context.Cause(ctx) // which has cut the logs short
}

// reach asks for the state of containers, all at once: that has a limit of time, and a request for a log has
// none. It returns why the logs of those can't be read whose engines do not answer.
func reach(ctx context.Context, c *cluster.Cluster, containers []string) []error {
	failures := make([]error, len(containers))
	var all sync.WaitGroup
	for i, name := range containers {
		all.Go(func() {
			state, err := c.State(ctx, name)
			if state == cluster.StateUnreachable {
				err = errors.New("the engine of its host does not answer")
			}
			failures[i] = err
		})
	}
	all.Wait()
	return failures
}

// source gives the lines of a container.
type source struct {
	container string
	lines     chan Line
	// err is why the rest of the log is missing. It is there once lines is closed.
	err error
}

// read reads the log of a container as the engine sends it.
func read(ctx context.Context, container string, log io.Reader) *source {
	s := &source{container: container, lines: make(chan Line)}
	pass := func(line Line) error {
		select {
		case s.lines <- line:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	go func() {
		defer close(s.lines)
		stdout := &joiner{pass: pass, line: Line{Container: container}}
		stderr := &joiner{pass: pass, line: Line{Container: container}}
		_, err := stdcopy.StdCopy(stdout, stderr, log)
		err = errors.Join(err, stdout.end(), stderr.end())
		if err != nil && ctx.Err() == nil {
			s.err = errors.New("the rest of its log can't be read: " + strings.TrimSpace(err.Error()))
		}
	}()
	return s
}

// joiner makes lines of what a container has written to one stream. The engine cuts a line after each 16 KiB.
// It sends each part by itself, after the time of the whole line. Only the last part ends the line.
type joiner struct {
	pass func(Line) error
	line Line
	text strings.Builder
}

// Write takes one part, as stdcopy.StdCopy writes it.
func (j *joiner) Write(part []byte) (int, error) {
	stamp, text, _ := strings.Cut(string(part), " ")
	at, err := time.Parse(time.RFC3339Nano, stamp)
	if err != nil {
		return 0, err
	}
	if !at.Equal(j.line.Time) { // the process died before it had ended the line before
		if err := j.end(); err != nil {
			return 0, err
		}
	}
	j.line.Time = at
	j.text.WriteString(text)
	if strings.HasSuffix(text, "\n") {
		err = j.end()
	}
	return len(part), err
}

// end passes the line that was begun, if there is one.
func (j *joiner) end() error {
	if j.text.Len() == 0 {
		return nil
	}
	j.line.Text = strings.TrimRight(j.text.String(), "\r\n")
	j.text.Reset()
	return j.pass(j.line)
}

// merge gives the lines of sources, each of which is in order, to a function, in the order of all. missing is
// called for each source that ends too early.
func merge(sources []*source, each func(Line) error, missing func(container string, err error)) error {
	heads := make([]*Line, len(sources))
	next := func(i int) {
		heads[i] = nil
		if line, ok := <-sources[i].lines; ok {
			heads[i] = &line
		} else if err := sources[i].err; err != nil {
			missing(sources[i].container, err)
		}
	}
	for i := range sources {
		next(i)
	}
	for {
		first := -1
		for i, head := range heads {
			if head != nil && (first < 0 || head.Time.Before(heads[first].Time)) {
				first = i
			}
		}
		if first < 0 {
			return nil
		}
		if err := each(*heads[first]); err != nil {
			return err
		}
		next(first)
	}
}
