// Package preflight observes a stack before a deployment. It detects the problems that would make the
// deployment fail halfway or lose data, before anything is changed. Both package component and package
// deploy use it.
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
	// engineTimeout limits requests to a Docker engine.
	engineTimeout = 20 * time.Second
	// probeTimeout limits the checks that start a container, which can take a long time on a busy machine.
	probeTimeout = 2 * time.Minute
)

// Error lists all the problems that would make a deployment fail.
type Error struct {
	// Problems contains one message per problem. Each explains what is wrong and what to do about it.
	Problems []string
}

// Error lists the problems, one per line.
func (e *Error) Error() string {
	return "the stack cannot be deployed here:\n  - " + strings.Join(e.Problems, "\n  - ")
}

// Report contains the results of [Check] other than problems.
type Report struct {
	// NotRun contains a message for each check that could not run.
	NotRun []string
	// Warnings describes settings that are allowed, but probably not intended.
	Warnings []string
	// OpenFiles maps the name of each host to the limit on open files for the nodes on that host. A host has
	// no entry if its limit could not be measured.
	OpenFiles map[string]int
	// Architectures maps the name of each reachable host to the architecture that its engine reports, such as
	// "x86_64".
	Architectures map[string]string
	// WithoutSwapLimit lists the reachable hosts whose engine cannot limit a container's swap.
	WithoutSwapLimit []string
}

// notRunMessage returns the message for a check that could not run.
func notRunMessage(check string, err error) string {
	return fmt.Sprintf("%s was not checked, because the check could not run: %v", check, err)
}

// Check looks for problems that would make a deployment of the cluster fail halfway, and returns all of
// them in one *Error. It checks memory, disk space, ports, names and open file limits, whether the hosts
// can reach each other, and whether the planner accepts the deployment. It changes nothing. Some checks
// start a container, so [PullImages] must be called first.
func Check(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, live *LiveState,
	desired plan.Desired,
) (Report, error) {
	machines, _, problems := inspectHosts(ctx, docker)
	if len(problems) > 0 {
		return Report{}, &Error{problems}
	}
	problems, report, err := machineProblems(ctx, machines, cluster, live)
	if err != nil {
		return report, err
	}
	blockedPorts, err := firewallProblems(ctx, machines, cluster)
	if err != nil {
		report.NotRun = append(report.NotRun, notRunMessage("whether the hosts reach each other's ports", err))
	}
	problems = slices.Concat(problems, blockedPorts,
		live.directoryProblems(ctx, docker, cluster, desired.Owner, &report),
		live.Problems(cluster, desired))
	if len(problems) > 0 {
		return report, &Error{problems}
	}
	return report, nil
}
