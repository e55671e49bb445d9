// Package doctor is a troubleshooting guide as code. It looks at a running cluster and says what is wrong,
// what that means, and which commands fix it.
//
// Its commands are safe to paste: names are quoted for the shell, and a warning comes before any command that
// may lose something. If a node would leave its cluster or give up its data, the doctor shows what the
// planner decides, as `warren up` does.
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

// Diagnosis is one thing that is wrong.
type Diagnosis struct {
	// Name is the kind of the problem, such as "cookie-mismatch".
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	// Found says what was seen, and where.
	Found string `json:"found"`
	// Means says what that does to the cluster and its clients, and where it comes from.
	Means string `json:"means"`
	// Fix are the commands that fix it, in order. Lines that start with "#" explain.
	Fix []string `json:"fix"`
	// Consequence is set if another diagnosis explains this one, which goes away with it.
	Consequence bool `json:"consequence"`
}

// Diagnoses that take more than the cluster's status.
const (
	// Inconsistent means that nodes disagree about who is a member of the cluster.
	Inconsistent = "inconsistent-membership"
	// LeftByFault means that a fault was injected and never healed.
	LeftByFault = "left-by-fault"
)

// Diagnose says what is wrong, causes before their consequences.
func Diagnose(e Examination) []Diagnosis {
	var diagnoses []Diagnosis
	found := map[Kind]bool{LeftByFault: len(e.Leftovers) > 0}
	if found[LeftByFault] {
		diagnoses = append(diagnoses, leftByFault(e))
	}
	problems := e.Status.Problems()
	diagnoses = append(diagnoses, e.inconsistent(problems)...)
	for _, p := range problems {
		found[p.Kind] = true
	}
	for _, p := range problems {
		if p.Kind == membershipDiffers {
			continue // said in one piece by inconsistent
		}
		means, fix := p.explain(&e)
		diagnoses = append(diagnoses, Diagnosis{
			Name: string(p.Kind), Severity: p.Severity, Found: p.String(), Means: means, Fix: e.onHosts(fix),
			Consequence: slices.ContainsFunc(p.causes, func(cause Kind) bool { return found[cause] }),
		})
	}
	slices.SortStableFunc(diagnoses, func(a, b Diagnosis) int { return rank(a) - rank(b) })
	return diagnoses
}

// rank sorts causes before consequences, and failures before warnings.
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

func leftByFault(e Examination) Diagnosis {
	return Diagnosis{
		Name: LeftByFault, Severity: Failure,
		Found: strings.Join(e.Leftovers, "; "),
		Means: "`warren verify` leaves this behind if it is killed before it has repaired a fault. Ignore it if " +
			"a run is in progress, or if somebody did it on purpose.",
		Fix: []string{shell("warren", "doctor", "--heal", "--stack", e.Stack)},
	}
}

// Examination is what the doctor looks at.
type Examination struct {
	Status Status
	// Leftovers are what injected faults have left behind, a line each.
	Leftovers []string
	// Stack is the stack's name, for commands.
	Stack string
	// Network is the name of the cluster's network, for commands.
	Network string
	// EngineOptions are the options with which the command docker reaches a container, by its name, for
	// commands. A container that is not in it is on this machine.
	EngineOptions map[string][]string
}

// FindLeftovers finds what injected faults have left behind, a line each. Package fault, which doctor can't
// import, has one.
type FindLeftovers func(context.Context, *cluster.Cluster) ([]string, error)

// Examine looks at a cluster. What cannot be looked at because of what is wrong is left out.
func Examine(ctx context.Context, c *cluster.Cluster, leftovers FindLeftovers) (Examination, error) {
	e, err := examine(ctx, c, leftovers)
	if err != nil {
		return e, fmt.Errorf("examine stack %q: %w", c.Stack(), err)
	}
	return e, nil
}

func examine(ctx context.Context, c *cluster.Cluster, leftovers FindLeftovers) (Examination, error) {
	e := Examination{Stack: c.Stack(), Network: c.Outputs().Network, EngineOptions: c.EngineOptions()}
	var group errgroup.Group
	group.Go(func() (err error) {
		e.Status, err = observeStatus(ctx, c, observe.Full, true)
		return err
	})
	group.Go(func() (err error) {
		e.Leftovers, err = leftovers(ctx, c)
		return err
	})
	if err := group.Wait(); err != nil {
		return e, err
	}
	// Where connections land says something only if a node could be left out.
	serving := e.Status.nodeNames(func(n NodeStatus) bool { return n.AMQP })
	if len(serving) > 1 && e.Status.LoadBalancer.Error == "" {
		spread, err := MeasureSpread(ctx, c)
		if ctx.Err() != nil {
			return e, context.Cause(ctx)
		}
		if err == nil { // else the load balancer or the cluster has a problem that its status shows
			e.Status.Spread = spread
		}
	}
	return e, nil
}
