package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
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

// machine is what an engine says of its machine.
type machine struct {
	*engine.Client
	info system.Info
	// clock is how far the machine's clock is ahead of this one's, at least and at most.
	clock span
}

// span is a range of durations.
type span struct{ from, to time.Duration }

// inspectHosts asks engines about their machines, all at once. It returns the answers, the names of the hosts
// that are unreachable, and a problem for each of these.
func inspectHosts(
	ctx context.Context, hosts engine.Group,
) (answers []machine, unreachable, problems []string) {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	all, failures := make([]machine, len(hosts)), make([]error, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() {
			asked := time.Now()
			info, err := h.Info(ctx)
			all[i], failures[i] = machine{h, info, clockOf(info.SystemTime, asked, time.Now())}, err
		})
	}
	asking.Wait()
	for i, h := range hosts {
		if failures[i] == nil {
			answers = append(answers, all[i])
		} else {
			unreachable, problems = append(unreachable, h.Host), append(problems, UnreachableProblem(h, failures[i]))
		}
	}
	return answers, unreachable, problems
}

// UnreachableProblem says that an engine does not answer, and what to do.
func UnreachableProblem(h *engine.Client, err error) string {
	if h.Host == "" {
		return fmt.Sprintf("no Docker engine answers at %s (%v): install or start one, or set DOCKER_HOST",
			h.DaemonHost(), err)
	}
	return fmt.Sprintf("the engine of host %s does not answer (%v): start it, or correct warren:hosts",
		h.Host, err)
}

// prefix begins what is said of a host.
func (a machine) prefix() string {
	if a.Host == "" {
		return ""
	}
	return "host " + a.Host + ": "
}

// machineProblems finds what is missing on hosts, and what is wrong between them.
func machineProblems(
	ctx context.Context, answers []machine, cluster *topology.Cluster, found *LiveState,
) (problems []string, report Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	findings := make([]hostFindings, len(answers))
	group, ctx := errgroup.WithContext(ctx)
	for i, a := range answers {
		group.Go(func() (err error) {
			findings[i], err = a.check(ctx, cluster, found)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, report, err
	}
	problems = append(clockProblems(answers), certificateProblems(answers, cluster)...)
	report.OpenFiles = map[string]int{}
	for i, a := range answers {
		for _, problem := range findings[i].problems {
			problems = append(problems, a.prefix()+problem)
		}
		for _, sentence := range findings[i].notRun {
			report.NotRun = append(report.NotRun, a.prefix()+sentence)
		}
		if findings[i].openFiles > 0 {
			report.OpenFiles[a.Host] = findings[i].openFiles
		}
	}
	return problems, report, nil
}

// hostFindings are the results of the checks of one host.
type hostFindings struct {
	problems, notRun []string
	// openFiles is the limit for the host's nodes, or 0 if it is not known.
	openFiles int
}

// add records the result of a check. The error says that the check could not run.
func (f *hostFindings) add(check string, problems []string, err error) {
	f.problems = append(f.problems, problems...)
	if err != nil {
		f.notRun = append(f.notRun, notRun(check, err))
	}
}

// check finds what is missing on one host.
func (a machine) check(
	ctx context.Context, cluster *topology.Cluster, found *LiveState,
) (hostFindings, error) {
	var f hostFindings
	ports, err := portProblems(ctx, a.Client, cluster, a.Host)
	if err != nil {
		return f, err
	}
	names, err := nameProblems(ctx, a.Client, cluster, a.Host)
	if err != nil {
		return f, err
	}
	f.problems = slices.Concat(memoryProblems(a.info, cluster, a.Host), ports, names)

	problems, err := a.diskProblems(ctx, cluster)
	f.add("the free disk space", problems, err)
	problems, err = a.addressProblems(ctx, cluster)
	f.add("the host's address", problems, err)
	f.openFiles, problems, err = a.openFiles(ctx, cluster, found)
	f.add("the limit on open files", problems, err)
	return f, nil
}

// addressProblems finds a machine that does not have the address of its host. Containers of the stack that
// publish ports there prove that it has, so that it is not tested again.
func (a machine) addressProblems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
	address := cluster.Host(a.Host).Address
	if address == "" {
		return nil, nil
	}
	running, err := a.Running(ctx, engine.OfStack(cluster.Stack))
	if err != nil || publishes(running, address) {
		return nil, err
	}
	has, err := a.HasAddress(ctx, cluster.Image, address)
	if err != nil || has {
		return nil, err
	}
	return []string{fmt.Sprintf("the machine does not have the address %s: correct the host's address in "+
		"warren:hosts", address)}, nil
}

// publishes reports whether one of the containers publishes a port at an address.
func publishes(containers []container.Summary, address string) bool {
	return slices.ContainsFunc(containers, func(c container.Summary) bool {
		return slices.ContainsFunc(c.Ports, func(p container.PortSummary) bool { return p.IP.String() == address })
	})
}

// nodesOn returns how many nodes a host has.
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
func certificateProblems(answers []machine, cluster *topology.Cluster) []string {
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
func clockProblems(answers []machine) []string {
	if len(answers) < 2 {
		return nil
	}
	first := slices.MinFunc(answers, func(a, b machine) int { return int(a.clock.to - b.clock.to) })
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

// openFiles returns the limit on open files for the nodes of a host. Nodes that are running keep their limit
// if it is high enough. Otherwise a container finds out how many files the engine grants, and it is a problem
// if the nodes need more for their connections.
func (a machine) openFiles(
	ctx context.Context, cluster *topology.Cluster, found *LiveState,
) (limit int, problems []string, err error) {
	need, wanted := cluster.OpenFiles(), cluster.WantedOpenFiles()
	if current := found.OpenFiles(cluster, a.Host); current >= need && current <= wanted {
		return current, nil, nil
	}
	if nodesOn(cluster, a.Host) == 0 {
		return 0, nil, nil
	}
	granted, err := a.OpenFiles(ctx, cluster.Image, wanted)
	if err != nil || granted >= need {
		return granted, nil, err
	}
	return 0, []string{fmt.Sprintf("warren:connectionMax is %d. A node then needs %d open files, and the "+
		"Docker engine allows %d: write at most %d, or raise the engine's limit",
		cluster.ConnectionMax, need, granted, max(1, topology.MostConnections(granted)))}, nil
}

const (
	// idleNodeMemory is what a node without a memory limit takes when it is idle.
	idleNodeMemory = 256 << 20
	// nodeDisk is what a node takes on the disk before the first message: logs, metadata, preallocated
	// journals.
	nodeDisk = 128 << 20
)

func memoryProblems(info system.Info, cluster *topology.Cluster, host string) []string {
	perNode := max(cluster.MemoryLimit.Bytes(), idleNodeMemory)
	nodes, balancer := nodesOn(cluster, host), slices.Contains(cluster.LoadBalancerHosts, host)
	need, what := int64(nodes)*perNode, fmt.Sprintf("%d nodes of %s", nodes, gibibytes(perNode))
	if nodes == 1 {
		what = "a node of " + gibibytes(perNode)
	}
	if balancer {
		need, what = need+cluster.LoadBalancerMemory(), what+" and the load balancer"
	}
	if monitor, found := cluster.MonitorOn(host); found {
		need, what = need+monitor.Memory(), what+", with the monitoring,"
	}
	if info.MemTotal >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s take %s of memory, but the machine has only %s: lower "+
		"warren:memoryLimit or warren:nodes", what, gibibytes(need), gibibytes(info.MemTotal))}
}

// freeDisk returns how many bytes are free where the engine keeps its volumes.
func (a machine) freeDisk(ctx context.Context, image string) (int64, error) {
	var fs syscall.Statfs_t
	// That fails if the engine is in a virtual machine, as Docker Desktop's is, or the user may not look there.
	if a.IsLocal() && syscall.Statfs(a.info.DockerRootDir, &fs) == nil {
		return int64(fs.Bavail * uint64(fs.Bsize)), nil
	}
	return a.FreeDisk(ctx, image, "")
}

// diskProblems checks the free space on Docker's disk, unless the host's nodes have a data directory.
func (a machine) diskProblems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
	if cluster.DataDirectoryOn(a.Host) != "" {
		return nil, nil
	}
	need := neededDisk(cluster, a.Host)
	free, err := a.freeDisk(ctx, cluster.Image)
	if err != nil || free >= need {
		return nil, err
	}
	return []string{diskProblem(cluster, a.info.DockerRootDir, free, need)}, nil
}

// neededDisk returns how many bytes must be free for the nodes of a host.
func neededDisk(cluster *topology.Cluster, host string) int64 {
	return cluster.DiskFreeLimit.Bytes() + int64(nodesOn(cluster, host))*nodeDisk
}

func diskProblem(cluster *topology.Cluster, where string, free, need int64) string {
	return fmt.Sprintf("%s has %s of free disk space, but the stack needs %s. Its nodes take no messages with "+
		"less than warren:diskFreeLimit (%s): free some space, or lower that limit",
		where, gibibytes(free), gibibytes(need), gibibytes(cluster.DiskFreeLimit.Bytes()))
}

func gibibytes(bytes int64) string { return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30)) }
