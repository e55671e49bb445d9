// Package doctor is a troubleshooting guide in the form of code. It examines a running cluster and reports
// each problem, its impact, and the commands that fix it.
//
// The suggested commands are safe to paste: names are quoted for the shell, and a warning precedes any
// command that can lose data. If a fix would remove a node from its cluster or discard its data, the doctor
// shows the planner's decision, which is the same decision that `warren up` would make.
package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"warren/internal/observe"
	"warren/operate/cluster"
)

// Diagnosis describes a problem, its impact and how to fix it.
type Diagnosis struct {
	// Name is the kind of the problem, such as "cookie-mismatch".
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	// Summary describes what was observed, and where.
	Summary string `json:"summary"`
	// Description explains the likely cause, and the impact on the cluster and its clients.
	Description string `json:"description"`
	// Fix lists the commands that fix the problem, in order. Lines that start with "#" are comments.
	Fix []string `json:"fix"`
	// Consequence is true if the problem is explained by another diagnosis, and should disappear when that one
	// is fixed.
	Consequence bool `json:"consequence"`
	// Dropped is only set in the note about dropped messages.
	Dropped *Drops `json:"dropped,omitempty"`
}

// Diagnose returns a diagnosis for each problem in the examination. Causes come before their consequences.
func Diagnose(e Examination) []Diagnosis {
	var diagnoses []Diagnosis
	problems := e.Status.Problems()
	causes := slices.Clone(problems)
	if len(e.Leftovers) > 0 {
		causes = append(causes, Problem{Kind: LeftoverFault})
		diagnoses = append(diagnoses, diagnoseLeftovers(e))
	}
	diagnoses = append(diagnoses, e.diagnoseMembership(problems)...)
	for _, p := range problems {
		if p.Kind == MembershipMismatch {
			continue // diagnoseMembership has already combined these problems.
		}
		explanation, fix := p.explain(&e)
		diagnoses = append(diagnoses, Diagnosis{
			Name: string(p.Kind), Severity: p.Severity, Summary: p.String(), Description: explanation,
			Fix:         e.withEngineOptions(fix),
			Consequence: slices.ContainsFunc(causes, p.isCausedBy),
		})
	}
	slices.SortStableFunc(diagnoses, func(a, b Diagnosis) int { return rank(a) - rank(b) })
	return diagnoses
}

// rank returns a sort key that puts causes before consequences, and failures before warnings.
func rank(d Diagnosis) int {
	switch {
	case d.Consequence:
		return 2
	case d.Severity == Warning:
		return 1
	default:
		return 0
	}
}

func diagnoseLeftovers(e Examination) Diagnosis {
	return Diagnosis{
		Name: LeftoverFault, Severity: Failure,
		Summary: strings.Join(e.Leftovers, "; "),
		Description: "`warren verify` injected a fault and was killed before it could heal it. Ignore this if " +
			"a run is still in progress, or if the change was made on purpose.",
		Fix: []string{shellCommand("warren", "doctor", "--heal", "--stack", e.Stack)},
	}
}

// Examination contains the observations that [Diagnose] works from.
type Examination struct {
	// Status is the observed state of the cluster.
	Status Status
	// Leftovers describes the effects of injected faults that were never healed, one per line.
	Leftovers []string
	// Stack is the name of the stack, with its organization if it has one. It is used in suggested commands.
	Stack string
	// Network is the name of the cluster's Docker network. It is used in suggested commands.
	Network string
	// EngineOptions maps a container name to the docker CLI options that select the container's engine.
	// Containers that are not in the map run on the local engine.
	EngineOptions map[string][]string
}

// FindLeftovers returns a line for each effect of an injected fault that was never healed. Package fault
// implements it. It is passed in because this package cannot import fault.
type FindLeftovers func(context.Context, *cluster.Cluster) ([]string, error)

// Examine collects the observations for [Diagnose]. Beyond what [Check] does, it queries every replica,
// logs in as the applications' users, searches the logs and looks inside each node. Anything that cannot be
// observed because of a problem in the cluster becomes a finding.
func Examine(ctx context.Context, c *cluster.Cluster, findLeftovers FindLeftovers) (Examination, error) {
	e := Examination{
		Stack: c.Outputs().QualifiedStack(), Network: c.Outputs().Network, EngineOptions: c.EngineOptions(),
	}
	release, err := awaitTurn(ctx, c)
	if err != nil {
		return e, fmt.Errorf("examining stack %q: %w", c.Stack(), err)
	}
	defer release()

	var group errgroup.Group
	group.Go(func() (err error) {
		e.Status, err = observeSettled(ctx, c, observe.Full)
		if err != nil {
			return err
		}
		e.Status.setService(checkService(ctx, c, &e.Status))
		return context.Cause(ctx)
	})
	var leftoversErr error
	group.Go(func() error {
		ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
		defer cancel()
		e.Leftovers, leftoversErr = findLeftovers(ctx, c)
		return nil
	})
	if err := group.Wait(); err != nil {
		return e, fmt.Errorf("examining stack %q: %w", c.Stack(), err)
	}
	if leftoversErr != nil {
		checked := &e.Status.service
		checked.unchecked = append(checked.unchecked, "look for leftover faults: "+leftoversErr.Error())
	}
	return e, nil
}
