package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"
	"golang.org/x/sync/errgroup"

	"warren/internal/engine"
	"warren/topology"
	"warren/topology/certificate"
)

// maxClockSkew is how far the clocks of two hosts may be apart. Logs, expiry times of messages and the order
// of readings from several nodes are wrong by that much.
const maxClockSkew = time.Second

// answer is what an engine says of its machine.
type answer struct {
	*engine.Client
	info system.Info
	// clock is how far the machine's clock is ahead of this one's, at least and at most.
	clock span
}

// span is a range of durations.
type span struct{ from, to time.Duration }

// askAll asks all engines of a stack about their machines. The error is an *Error that names all engines that
// don't answer.
func askAll(ctx context.Context, hosts engine.Group) ([]answer, error) {
	answers, failures := ask(ctx, hosts)
	var problems []string
	for i, err := range failures {
		if err != nil {
			problems = append(problems, unreachable(hosts[i], err))
		}
	}
	if len(problems) > 0 {
		return nil, &Error{problems}
	}
	return answers, nil
}

// ask asks engines about their machines, all at once. Each has an answer or a failure.
func ask(ctx context.Context, hosts engine.Group) ([]answer, []error) {
	answers, failures := make([]answer, len(hosts)), make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() {
			asked := time.Now()
			info, err := h.Info(ctx)
			answers[i], failures[i] = answer{h, info, clockOf(info.SystemTime, asked, time.Now())}, err
		})
	}
	all.Wait()
	return answers, failures
}

func unreachable(h *engine.Client, err error) string {
	if h.Host == "" {
		return fmt.Sprintf("no Docker engine answers at %s (%v): start one, or set DOCKER_HOST to where one is",
			h.DaemonHost(), err)
	}
	return fmt.Sprintf("the engine of host %s does not answer (%v): start it, or correct warren:hosts",
		h.Host, err)
}

// prefix begins what is said of a host.
func (a answer) prefix() string {
	if a.Host == "" {
		return ""
	}
	return "host " + a.Host + ": "
}

// problemsOf finds what is missing on hosts, and what is wrong between them.
func problemsOf(ctx context.Context, answers []answer, cluster *topology.Cluster) ([]string, error) {
	of := make([][]string, len(answers))
	group, ctx := errgroup.WithContext(ctx)
	for i, a := range answers {
		group.Go(func() (err error) {
			of[i], err = a.problems(ctx, cluster)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	problems := append(clockProblems(answers), certificateProblems(answers, cluster)...)
	for i, a := range answers {
		for _, problem := range of[i] {
			problems = append(problems, a.prefix()+problem)
		}
	}
	return problems, nil
}

// problems finds what is missing on one host.
func (a answer) problems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
	problems := slices.Concat(memoryProblems(a.info, cluster, a.Host),
		diskProblems(ctx, a.Client, a.info, cluster, a.Host), imageProblems(ctx, a.Client, cluster, a.Host))
	ports, err := portProblems(ctx, a.Client, cluster, a.Host)
	if err != nil {
		return nil, err
	}
	names, err := nameProblems(ctx, a.Client, cluster, a.Host)
	if err != nil {
		return nil, err
	}
	return slices.Concat(problems, a.addressProblems(ctx, cluster), ports, names,
		openFileProblems(ctx, a.Client, cluster)), nil
}

// addressProblems finds a machine that does not have the address of its host. Containers of the stack that
// publish ports there prove that it has, so that it is not tested again. What can't be tested is no problem.
func (a answer) addressProblems(ctx context.Context, cluster *topology.Cluster) []string {
	address := cluster.Host(a.Host).Address
	if address == "" {
		return nil
	}
	running, err := a.Running(ctx, engine.OfStack(cluster.Stack))
	if err != nil || publishes(running, address) {
		return nil
	}
	if has, err := a.HasAddress(ctx, cluster.Image, address); has || err != nil {
		return nil
	}
	return []string{fmt.Sprintf("the machine does not have the address %s: correct the host's address in "+
		"warren:hosts", address)}
}

// publishes tells whether one of the containers publishes a port at an address.
func publishes(containers []container.Summary, address string) bool {
	return slices.ContainsFunc(containers, func(c container.Summary) bool {
		return slices.ContainsFunc(c.Ports, func(p container.PortSummary) bool { return p.IP.String() == address })
	})
}

// nodesOn is how many nodes a host has.
func nodesOn(cluster *topology.Cluster, host string) int {
	n := 0
	for _, node := range cluster.Nodes {
		if node.Host == host {
			n++
		}
	}
	return n
}

// clockOf compares a clock with this machine's. It was read at some moment between asked and answered. If the
// engine does not tell its time, the clock counts as right.
func clockOf(text string, asked, answered time.Time) span {
	read, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return span{}
	}
	return span{read.Sub(answered), read.Sub(asked)}
}

// certificateProblems finds machines whose clocks are so far from this one's that they would not accept the
// certificates that are issued here.
func certificateProblems(answers []answer, cluster *topology.Cluster) []string {
	if !cluster.HasTLS() {
		return nil
	}
	var problems []string
	for _, a := range answers {
		if behind := -a.clock.to; behind > certificate.ClockSkew {
			problems = append(problems, fmt.Sprintf("%sthe clock of the engine's machine is %s behind this one's: "+
				"it would not accept certificates that are issued now. Correct the clock that is wrong", a.prefix(),
				behind.Round(time.Second)))
		}
	}
	return problems
}

// clockProblems finds hosts whose clocks are apart: beyond what the time of the answers explains.
func clockProblems(answers []answer) []string {
	if len(answers) < 2 {
		return nil
	}
	first := slices.MinFunc(answers, func(a, b answer) int { return int(a.clock.to - b.clock.to) })
	var problems []string
	for _, a := range answers {
		if apart := a.clock.from - first.clock.to; apart > maxClockSkew {
			problems = append(problems, fmt.Sprintf("the clock of host %s is at least %s ahead of that of host %s: "+
				"let both follow a time server, such as with chrony", a.Host, apart.Round(100*time.Millisecond),
				first.Host))
		}
	}
	return problems
}
