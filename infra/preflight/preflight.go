// Package preflight observes what is there of a stack before a deployment, and finds what would make that
// fail halfway or lose data, before anything is touched. The component and package deploy both check by it.
package preflight

import (
	"context"
	"strings"
	"time"

	"warren/agent/plan"
	"warren/internal/engine"
	"warren/topology"
)

// engineTimeout bounds the questions to the engine. The engine may have to ask a registry far away.
const engineTimeout = 20 * time.Second

// Error lists everything on the machine that would make a deployment fail.
type Error struct {
	// Problems say what is wrong and what to do about it.
	Problems []string
}

// Error lists the problems, one per line.
func (e *Error) Error() string {
	return "the stack can't be deployed here:\n  - " + strings.Join(e.Problems, "\n  - ")
}

// Check looks for what would make a deployment of the cluster fail halfway, and reports all of it at once as
// an *Error: memory, disk, images, ports, names and open files that are missing, hosts that do not reach each
// other, and what the planner refuses by what was found. It changes nothing.
func Check(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, found *LiveState,
	desired plan.Desired,
) error {
	answers, _, problems := inspectHosts(ctx, docker)
	if len(problems) > 0 {
		return &Error{problems}
	}
	problems, err := machineProblems(ctx, answers, cluster)
	if err != nil {
		return err
	}
	problems = append(problems, firewallProblems(ctx, answers, cluster)...)
	problems = append(problems, found.Problems(cluster, desired)...)
	if len(problems) > 0 {
		return &Error{problems}
	}
	return nil
}
