package bench

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"warren/operate/cluster"
	"warren/operate/stack"
)

const (
	// pulumiStack is the stack that is brought up to see how long that takes. Pulumi.bench.yaml describes it.
	pulumiStack = "bench"
	// downTimeout bounds taking that stack down again.
	downTimeout = 3 * time.Minute
)

// ownStack is the stack that the benchmarks bring up, change and take down.
type ownStack struct {
	project string
	// settings are those of every deployment, such as "warren:image=warren/rabbitmq:4.3".
	settings []string
}

// emptyStack takes away what an earlier run left of the stack, and initializes it. The settings are for all
// its deployments.
func emptyStack(ctx context.Context, cs *Clusters, settings ...string) (ownStack, error) {
	if cs.Warren.Stack() == pulumiStack {
		return ownStack{}, fmt.Errorf("stack %s is the one to be brought up and taken down: measure with "+
			"another, such as dev", pulumiStack)
	}
	project, err := ProjectFolder()
	s := ownStack{project, settings}
	return s, errors.Join(err, s.down(ctx), s.tool(ctx, "init"))
}

// runningStack brings up an emptyStack. remove takes it down; after an error that is done.
func runningStack(
	ctx context.Context, cs *Clusters, settings ...string,
) (s ownStack, k *cluster.Cluster, remove func(), err error) {
	if s, err = emptyStack(ctx, cs, settings...); err != nil {
		return s, nil, nil, err
	}
	if _, err = s.up(ctx); err == nil {
		k, err = s.open(ctx)
	}
	if err != nil {
		cs.CleanUp(ctx, s.down)
		return s, nil, nil, err
	}
	return s, k, func() { _ = k.Close(); cs.CleanUp(ctx, s.down) }, nil
}

// up deploys the stack with its settings and further ones, and returns how long that took.
func (s ownStack) up(ctx context.Context, settings ...string) (time.Duration, error) {
	var flags []string
	for _, setting := range slices.Concat(s.settings, settings) {
		flags = append(flags, "--config", setting)
	}
	began := time.Now()
	err := s.tool(ctx, "up", flags...)
	return time.Since(began), err
}

// roll changes a setting of all nodes for good, and returns how long that took.
func (s *ownStack) roll(ctx context.Context) (time.Duration, error) {
	s.settings = append(s.settings, fmt.Sprintf("warren:heartbeatSeconds=%d", 30+len(s.settings)))
	return s.up(ctx)
}

func (s ownStack) down(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), downTimeout)
	defer cancel()
	return s.tool(ctx, "down")
}

// open opens the stack's cluster.
func (s ownStack) open(ctx context.Context) (*cluster.Cluster, error) {
	outputs, err := stack.Outputs(ctx, s.project, pulumiStack)
	if err != nil {
		return nil, err
	}
	return cluster.Open(outputs)
}

func (s ownStack) tool(ctx context.Context, verb string, flags ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(s.project, "tools", "stack"),
		append([]string{verb, pulumiStack}, flags...)...)
	cmd.Dir = s.project
	if said, err := cmd.CombinedOutput(); err != nil {
		return ScriptError("tools/stack "+verb+" "+pulumiStack, err, string(said))
	}
	return nil
}
