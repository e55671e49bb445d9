// Package preflight observes what is there of a stack before a deployment, and finds what would make that
// fail halfway or lose data, before anything is touched. The component and package deploy both check by it.
package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
)

const (
	// engineTimeout bounds the questions to an engine.
	engineTimeout = 20 * time.Second
	// probeTimeout bounds the checks that start a container, which can take long on a busy machine.
	probeTimeout = 2 * time.Minute
)

// Error lists everything on the machine that would make a deployment fail.
type Error struct {
	// Problems say what is wrong and what to do about it.
	Problems []string
}

// Error lists the problems, one per line.
func (e *Error) Error() string {
	return "the stack can't be deployed here:\n  - " + strings.Join(e.Problems, "\n  - ")
}

// Report is what [Check] has found out apart from problems.
type Report struct {
	// NotRun has a sentence for each check that could not run.
	NotRun []string
	// Warnings describe what is allowed, but probably not intended.
	Warnings []string
	// OpenFiles is the limit on open files for the nodes of each host, by the host's name. A host is missing if
	// its limit could not be measured.
	OpenFiles map[string]int
}

// notRun returns the sentence for a check that could not run.
func notRun(check string, err error) string {
	return fmt.Sprintf("%s was not checked, because the check could not run: %v", check, err)
}

// Check looks for what would make a deployment of the cluster fail halfway, and reports all of it at once as
// an *Error: memory, disk, ports, names and open files that are missing, hosts that do not reach each other,
// and what the planner refuses by what was found. It changes nothing. Some checks start a container, so
// [PullImages] must have been called.
func Check(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, found *LiveState,
	desired plan.Desired,
) (Report, error) {
	answers, _, problems := inspectHosts(ctx, docker)
	if len(problems) > 0 {
		return Report{}, &Error{problems}
	}
	problems, report, err := machineProblems(ctx, answers, cluster, found)
	if err != nil {
		return report, err
	}
	closed, err := firewallProblems(ctx, answers, cluster)
	if err != nil {
		report.NotRun = append(report.NotRun, notRun("whether the hosts reach each other's ports", err))
	}
	problems = slices.Concat(problems, closed,
		found.directoryProblems(ctx, docker, cluster, desired.Owner, &report),
		found.Problems(cluster, desired))
	if len(problems) > 0 {
		return report, &Error{problems}
	}
	return report, nil
}
