package component

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"warren/agent/reconcile"
	"warren/internal/engine"
	"warren/internal/wait"
	"warren/topology"
)

// Warren stops the containers that are replaced, and waits for those that were made. Pulumi's Docker
// provider creates and removes them, and is given nothing else to do. In the version that Pulumi downloads,
// it can't stop a container that is gone, waits for 20 minutes at most, and can't tell why it waited in vain.

const (
	// interval is the time between two looks at a container, reportEvery that between two reports of a wait.
	interval, reportEvery = 250 * time.Millisecond, 15 * time.Second
	// crashLimit is how often a container may crash while it is waited for.
	crashLimit = 3
	// serverTimeout is how long a server may take to become healthy. It takes seconds.
	serverTimeout = 3 * time.Minute
)

// stopContainer stops the container of a name, if there is one, within the time that it was made with. It
// returns the container, or nil. One that another stack or state has made is an error.
func stopContainer(
	ctx context.Context, docker *engine.Client, name, stack, owner string,
) (*container.InspectResponse, error) {
	old, err := docker.Inspect(ctx, name)
	switch {
	case cerrdefs.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, err
	case old.Config.Labels[topology.LabelStack] != stack || old.Config.Labels[topology.LabelOwner] != owner:
		return nil, fmt.Errorf("the container %s was not made from this stack's state, and is left alone: "+
			"remove it, or choose another name for the stack", name)
	}
	err = docker.Stop(ctx, old.ID)
	if err != nil && !cerrdefs.IsNotFound(err) {
		return nil, fmt.Errorf("stop %s: %w", name, err)
	}
	return &old, nil
}

// removeContainer frees a name for a new container: it stops the one that has it, as stopContainer does, and
// removes it.
func removeContainer(ctx context.Context, docker *engine.Client, name, stack, owner string) error {
	old, err := stopContainer(ctx, docker, name, stack, owner)
	if old == nil {
		return err
	}
	return docker.Remove(ctx, old.ID)
}

// goal is what a container is waited for: a job is to exit with status 0, and a server to become healthy.
type goal struct {
	// container is its name, and failure the sentence that says that the goal was not reached.
	container, failure string
	// job reports that it is a job, which ends by itself when it makes no progress.
	job bool
	// subject is the container that a job works on, if there is one. The wait ends if that keeps crashing.
	subject string
	// rerun reports that a job has to run although Pulumi may not have replaced it. It may be nil.
	rerun func() bool
}

// awaitGoal waits until a container has reached its goal. While a job runs, it periodically calls report with
// the condition that the job is waiting for. The error contains the reason, taken from the job's status or
// from the logs.
func awaitGoal(ctx context.Context, docker *engine.Client, g goal, report func(condition string)) error {
	if g.job {
		return awaitJob(ctx, docker, g, report)
	}
	return awaitHealthy(ctx, docker, g)
}

// awaitJob waits until a job has exited with status 0. It gives up if the job's subject keeps crashing.
func awaitJob(ctx context.Context, docker *engine.Client, g goal, report func(condition string)) error {
	restarts := restartCounts{}
	for {
		if g.subject != "" {
			subject, err := docker.Inspect(ctx, g.subject)
			if err == nil && restarts.keepsCrashing(subject) {
				return g.explain(ctx, docker)
			}
		}

		exited, err := exitsWithin(ctx, docker, g.container, reportEvery)
		if cerrdefs.IsNotFound(err) {
			return g.explain(ctx, docker)
		}
		if err != nil {
			return fmt.Errorf("waiting for %s: %w", g.container, err)
		}
		if exited {
			break
		}
		if condition := jobStatus(ctx, docker, g.container).Waiting; condition != "" {
			report(condition)
		}
	}

	// The exit status alone is not enough, because it is also 0 for a container that never started.
	job, err := docker.Inspect(ctx, g.container)
	if err != nil && !cerrdefs.IsNotFound(err) {
		return fmt.Errorf("inspecting %s: %w", g.container, err)
	}
	if err == nil && job.State.Status == container.StateExited && job.State.ExitCode == 0 {
		return nil
	}
	return g.explain(ctx, docker)
}

// exitsWithin waits for a container to exit, and reports whether it did so before the timeout.
func exitsWithin(
	ctx context.Context, docker *engine.Client, name string, timeout time.Duration,
) (bool, error) {
	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := docker.WaitForExit(waitCtx, name)
	if err != nil && waitCtx.Err() != nil {
		return false, context.Cause(ctx) // This is nil if only the timeout has expired.
	}
	return err == nil, err
}

// awaitHealthy polls a server's container until its health check passes. It gives up if the container exits,
// keeps crashing, or is still not healthy after serverTimeout.
func awaitHealthy(ctx context.Context, docker *engine.Client, g goal) error {
	start := time.Now()
	restarts := restartCounts{}
	for {
		server, err := docker.Inspect(ctx, g.container)
		if cerrdefs.IsNotFound(err) {
			return g.explain(ctx, docker)
		}
		if err != nil {
			return fmt.Errorf("waiting for %s: %w", g.container, err)
		}
		if !server.State.Running || restarts.keepsCrashing(server) || time.Since(start) > serverTimeout {
			return g.explain(ctx, docker)
		}
		if server.State.Health != nil && server.State.Health.Status == container.Healthy {
			return nil
		}
		if err := wait.Sleep(ctx, interval); err != nil {
			return err
		}
	}
}

// restartCounts maps the ID of a container to its restart count at the time it was first inspected.
type restartCounts map[string]int

// keepsCrashing reports whether a container has been restarted at least crashLimit times since it was first
// passed to this method.
func (r restartCounts) keepsCrashing(c container.InspectResponse) bool {
	if _, known := r[c.ID]; !known {
		r[c.ID] = c.RestartCount
	}
	return c.RestartCount-r[c.ID] >= crashLimit
}

// explain says why the goal was not reached.
func (g goal) explain(ctx context.Context, docker *engine.Client) error {
	status, text := jobStatus(ctx, docker, g.container), g.failure
	for _, refusal := range status.Refusals {
		text += "\n" + refusal.Text()
	}
	if len(status.Refusals) > 0 {
		return errors.New(text + "\nThen run `pulumi up` again; it resumes from here.")
	}
	if status.Waiting != "" {
		text += "\nIt waits until " + status.Waiting + "."
	}
	return errors.New(failure(ctx, docker, text, strings.Fields(g.container+" "+g.subject)...))
}

// jobStatus reads how far the job in a container is. The status is empty if it has not said.
func jobStatus(ctx context.Context, docker *engine.Client, name string) (status reconcile.JobStatus) {
	ctx, cancel := context.WithTimeout(ctx, reportEvery)
	defer cancel()
	text, err := docker.ReadFile(ctx, name, topology.JobStatusPath)
	if err != nil || json.Unmarshal(text, &status) != nil {
		return reconcile.JobStatus{}
	}
	return status
}

// runToEnd starts a container that ends by itself, and waits for that. If it fails, the error is the end of
// its log.
func runToEnd(ctx context.Context, docker *engine.Client, name string) error {
	if err := docker.Start(ctx, name); err != nil {
		return fmt.Errorf("the engine does not start the container: %w", err)
	}
	exitCode, err := docker.WaitForExit(ctx, name)
	if err != nil {
		return err
	}
	inspected, err := docker.Inspect(ctx, name)
	if err != nil {
		return err
	}
	if inspected.State.OOMKilled {
		return errors.New("the container was killed because it reached its memory limit")
	}
	if exitCode != 0 {
		return errors.New(strings.TrimSpace(logEnds(ctx, docker, name)))
	}
	return nil
}

const (
	// logTailLines is how much of a log is read. It is more than a node writes between two crashes.
	logTailLines = 200
	// A message has the first errorLines errors of that. What led to the failure may not be called an
	// error, so the message also has the last endLines lines.
	errorLines, endLines = 8, 8
	// lineLength is how many characters of a line are shown. Erlang can write a whole state into one line.
	lineLength = 240
)

// failure formats a failure with the ends of the logs of the containers involved.
func failure(ctx context.Context, docker *engine.Client, what string, containers ...string) string {
	return what + "\n" + logEnds(ctx, docker, containers...) +
		"Fix the cause and run `pulumi up` again; it resumes from here."
}

// logEnds are the ends of containers' logs.
func logEnds(ctx context.Context, docker *engine.Client, containers ...string) string {
	var b strings.Builder
	for _, name := range containers {
		log, err := docker.Logs(ctx, name, logTailLines)
		switch {
		case cerrdefs.IsNotFound(err):
			fmt.Fprintf(&b, "The container %s is gone, and its log with it.\n", name)
		case err != nil:
			fmt.Fprintf(&b, "The log of %s can't be read: %v\n", name, err)
		case log == "":
			fmt.Fprintf(&b, "The log of %s is empty.\n", name)
		default:
			lines := strings.Join(relevantLines(log), "\n    ")
			fmt.Fprintf(&b, "From the end of the log of %s:\n    %s\n", name, lines)
		}
	}
	return b.String()
}

var (
	// logPrefix is the time and the process around the level of a line in RabbitMQ's log.
	logPrefix = regexp.MustCompile(`^\S+ \S+ (\[\w+\]) <[\d.]+>`)
	// noise are lines without words, and the details of Erlang's reports of a crash.
	noise = regexp.MustCompile(`^(\[\w+\])?([ =]*$| {5})`)
)

// relevantLines picks the lines of a log that say what went wrong: the first errors, because later ones are
// often only their consequences, and the end.
func relevantLines(log string) []string {
	var lines, picked []string
	for line := range strings.Lines(log) {
		line = logPrefix.ReplaceAllString(strings.TrimRight(line, " \r\n"), "$1")
		if noise.MatchString(line) {
			// Erlang breaks a long term after a comma, and the reason is often at its end.
			last := len(lines) - 1
			if last < 0 || !strings.HasSuffix(lines[last], ",") {
				continue
			}
			line, lines = lines[last]+" "+strings.TrimSpace(strings.TrimPrefix(line, "[error]")), lines[:last]
		}
		if runes := []rune(line); len(runes) > lineLength {
			line = string(runes[:lineLength]) + "…"
		}
		lines = append(lines, line)
	}
	end := max(0, len(lines)-endLines)
	for _, line := range lines[:end] {
		if strings.Contains(line, "[error]") && len(picked) < errorLines {
			picked = append(picked, line)
		}
	}
	if len(picked) > 0 {
		picked = append(picked, "…")
	}
	return append(picked, lines[end:]...)
}
