package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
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
func machineProblems(ctx context.Context, answers []machine, cluster *topology.Cluster) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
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
func (a machine) problems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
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
func (a machine) addressProblems(ctx context.Context, cluster *topology.Cluster) []string {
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

// openFileProblems finds engines that grant fewer open files than the nodes need for their connections. Their
// containers would not start, one after the other. This is tested only if the stack allows more connections
// than the default, because the test starts a container.
func openFileProblems(ctx context.Context, docker *engine.Client, cluster *topology.Cluster) []string {
	if cluster.ConnectionMax <= topology.DefaultConnectionMax {
		return nil
	}
	need := cluster.OpenFiles()
	granted, err := docker.OpenFiles(ctx, cluster.Image, need)
	if err != nil || granted >= need {
		return nil // what could not be tried out is nothing that would fail for certain
	}
	return []string{fmt.Sprintf("warren:connectionMax is %d. A node then needs %d open files, and the "+
		"Docker engine allows %d: write at most %d, or raise the engine's limit",
		cluster.ConnectionMax, need, granted, topology.MostConnections(granted))}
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
	if cluster.HasPrometheus() && host == cluster.MonitoringHost() {
		need, what = need+cluster.MonitoringMemory(), what+", with the monitoring,"
	}
	if info.MemTotal >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s take %s of memory, but the machine has only %s: lower "+
		"warren:memoryLimit or warren:nodes", what, gibibytes(need), gibibytes(info.MemTotal))}
}

// freeDisk returns how many bytes are free where an engine keeps its volumes, and false if nobody can tell.
func freeDisk(ctx context.Context, docker *engine.Client, folder, image string) (int64, bool) {
	var fs syscall.Statfs_t
	if !docker.IsLocal() {
		free, err := docker.FreeDisk(ctx, image)
		return free, err == nil
	}
	if err := syscall.Statfs(folder, &fs); err != nil {
		return 0, false // the engine is in a virtual machine, as Docker Desktop's is
	}
	return int64(fs.Bavail * uint64(fs.Bsize)), true
}

func diskProblems(
	ctx context.Context, docker *engine.Client, info system.Info, cluster *topology.Cluster, host string,
) []string {
	need := cluster.DiskFreeLimit.Bytes() + int64(nodesOn(cluster, host))*nodeDisk
	free, known := freeDisk(ctx, docker, info.DockerRootDir, cluster.Image)
	if !known || free >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s has %s of free disk space, but the stack needs %s. Its nodes take no "+
		"messages with less than warren:diskFreeLimit (%s): free some space, or lower that limit",
		info.DockerRootDir, gibibytes(free), gibibytes(need), gibibytes(cluster.DiskFreeLimit.Bytes()))}
}

func imageProblems(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, host string,
) []string {
	var problems []string
	type configured struct{ key, reference string }
	images := []configured{{"warren:image", cluster.Image}}
	if slices.Contains(cluster.LoadBalancerHosts, host) {
		images = append(images, configured{"warren:haproxyImage", cluster.HAProxyImage})
		if cluster.VirtualAddress != "" {
			images = append(images, configured{"", topology.KeepalivedImage})
		}
	}
	if m := cluster.Monitoring; cluster.HasPrometheus() && host == cluster.MonitoringHost() {
		images = append(images, configured{"prometheusImage of warren:monitoring", m.PrometheusImage},
			configured{"alertmanagerImage of warren:monitoring", m.AlertmanagerImage})
		if m.GrafanaImage != "" {
			images = append(images, configured{"grafanaImage of warren:monitoring", m.GrafanaImage})
		}
	}
	for _, image := range images {
		_, err := docker.ImageInspect(ctx, image.reference)
		switch {
		case err == nil:
			continue
		case !cerrdefs.IsNotFound(err):
			problems = append(problems, fmt.Sprintf("the image %s can't be looked up: %v", image.reference, err))
			continue
		case strings.HasPrefix(image.reference, topology.ImagePrefix):
			problem := fmt.Sprintf("the image %s is not there: run `warren images --stack %s`", image.reference,
				cluster.Stack)
			if image.key != "" {
				problem += ", or set " + image.key + " to another image"
			}
			problems = append(problems, problem)
			continue
		}
		_, err = docker.DistributionInspect(ctx, image.reference, client.DistributionInspectOptions{})
		// A registry that wants credentials may get them from the provider's configuration.
		if err != nil && !cerrdefs.IsUnauthorized(err) && !cerrdefs.IsPermissionDenied(err) {
			problems = append(problems, fmt.Sprintf("the image %s is neither here nor available from its registry "+
				"(%v): correct %s, or pull or build the image first", image.reference, err, image.key))
		}
	}
	return problems
}

func gibibytes(bytes int64) string { return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30)) }
