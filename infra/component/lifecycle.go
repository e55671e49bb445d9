package component

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/agent/reconcile"
	"warren/internal/engine"
	"warren/internal/wait"
	"warren/topology"
)

// This file stops containers that are replaced, and waits for those that were made. Pulumi's Docker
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

// stopContainer stops the container of a name, if there is one, within the time that it was made with. It returns the
// container, or nil. One that another stack or state has made is an error.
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

// removeContainer frees a name for a new container: it stops the one that has it, as Stop does, and removes it.
func removeContainer(ctx context.Context, docker *engine.Client, name, stack, owner string) error {
	old, err := stopContainer(ctx, docker, name, stack, owner)
	if old == nil {
		return err
	}
	if old.Config.Labels[topology.LabelInputs] == "" {
		// An earlier version of Warren has told the provider to stop it, which fails if it is gone.
		_, err := docker.ContainerRename(ctx, old.ID,
			client.ContainerRenameOptions{NewName: name + topology.ReplacedSuffix})
		return err
	}
	return docker.Remove(ctx, old.ID)
}

// Goal is what a container is waited for.
type Goal struct {
	// Container becomes healthy when the goal is reached. Failure is the sentence that says that it was not.
	Container, Failure string
	// Job reports that the container's health check lasts as long as the work makes progress, so that its first
	// result counts. Otherwise the container is a server, which may be unhealthy for a while.
	Job bool
	// Subject is the container that a job works on, if there is one. The wait ends if that keeps crashing.
	Subject string
}

// awaitGoal waits until a goal is reached, and calls report from time to time with what a job waits for. Its
// error has the reasons, from the job or from the logs.
func awaitGoal(ctx context.Context, docker *engine.Client, goal Goal, report func(waits string)) error {
	began, reported, restarts := time.Now(), time.Now(), map[string]int{}
	crashes := func(c container.InspectResponse) bool {
		if _, known := restarts[c.ID]; !known {
			restarts[c.ID] = c.RestartCount
		}
		return c.RestartCount-restarts[c.ID] >= crashLimit
	}
	for {
		c, err := docker.Inspect(ctx, goal.Container)
		if err != nil && !cerrdefs.IsNotFound(err) {
			return fmt.Errorf("wait for %s: %w", goal.Container, err)
		}
		failed := err != nil || !c.State.Running || crashes(c) || !goal.Job && time.Since(began) > serverTimeout
		if !failed && health(c) == container.Healthy {
			return nil
		}
		if !failed && goal.Subject != "" {
			subject, err := docker.Inspect(ctx, goal.Subject)
			failed = err == nil && crashes(subject)
		}
		if failed || goal.Job && health(c) == container.Unhealthy {
			return explain(ctx, docker, goal)
		}
		if goal.Job && time.Since(reported) > reportEvery {
			if reason := resultOf(ctx, docker, goal.Container).Reason; reason != "" {
				report(reason)
			}
			reported = time.Now()
		}
		if err := wait.Sleep(ctx, interval); err != nil {
			return err
		}
	}
}

func health(c container.InspectResponse) container.HealthStatus {
	if c.State.Health == nil {
		return container.Starting
	}
	return c.State.Health.Status
}

// explain says why a goal was not reached.
func explain(ctx context.Context, docker *engine.Client, goal Goal) error {
	result, text := resultOf(ctx, docker, goal.Container), goal.Failure
	for _, refusal := range result.Refusals {
		text += "\n" + refusal.Text()
	}
	if len(result.Refusals) > 0 {
		return errors.New(text + "\nThen run `pulumi up` again; it resumes from here.")
	}
	if result.Reason != "" {
		text += "\nIt waits until " + result.Reason + "."
	}
	return errors.New(failure(ctx, docker, text, strings.Fields(goal.Container+" "+goal.Subject)...))
}

// resultOf asks the agent in a container how far it is. Without an answer, the result is empty.
func resultOf(ctx context.Context, docker *engine.Client, name string) (result reconcile.Result) {
	ctx, cancel := context.WithTimeout(ctx, reportEvery)
	defer cancel()
	ended, err := docker.Exec(ctx, name, topology.AgentPath, "result")
	if err != nil || ended.ExitCode != 0 || json.Unmarshal([]byte(ended.Stdout), &result) != nil {
		return reconcile.Result{}
	}
	return result
}

// runToEnd starts a container that ends by itself, and waits for that. If it fails, the error is the end of its
// log.
func runToEnd(ctx context.Context, docker *engine.Client, name string) error {
	if err := docker.Start(ctx, name); err != nil {
		return fmt.Errorf("the engine does not start the container: %w", err)
	}
	for {
		switch c, err := docker.Inspect(ctx, name); {
		case err != nil:
			return err
		case c.State.OOMKilled:
			return errors.New("the container was killed at its memory limit")
		case !c.State.Running && c.State.ExitCode == 0:
			return nil
		case !c.State.Running:
			return errors.New(strings.TrimSpace(logEnds(ctx, docker, name)))
		}
		if err := wait.Sleep(ctx, interval); err != nil {
			return err
		}
	}
}
