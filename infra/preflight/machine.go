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
	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/certificate"
)

// maxClockSkew is the largest acceptable difference between the clocks of two hosts. Any difference
// distorts log timestamps, message expiry and the order of readings from different nodes by the same
// amount.
const maxClockSkew = time.Second

// machine describes the machine that an engine runs on.
type machine struct {
	*engine.Client
	info system.Info
	// clockOffset contains the lower and upper bounds of how far the machine's clock is ahead of the local
	// clock.
	clockOffset durationRange
}

// durationRange is a range of durations.
type durationRange struct{ from, to time.Duration }

// inspectHosts queries all engines concurrently. It returns the machines of the engines that respond, the
// names of the unreachable hosts, and a problem for each unreachable host.
func inspectHosts(
	ctx context.Context, hosts engine.Group,
) (machines []machine, unreachable, problems []string) {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	results := make([]machine, len(hosts))
	errs := make([]error, len(hosts))
	var wg sync.WaitGroup
	for i, h := range hosts {
		wg.Go(func() {
			sent := time.Now()
			info, err := h.Info(ctx)
			results[i] = machine{h, info, clockOffsetOf(info.SystemTime, sent, time.Now())}
			errs[i] = err
		})
	}
	wg.Wait()

	for i, h := range hosts {
		if errs[i] != nil {
			unreachable = append(unreachable, h.Host)
			problems = append(problems, UnreachableProblem(h, errs[i]))
			continue
		}
		machines = append(machines, results[i])
	}
	return machines, unreachable, problems
}

// UnreachableProblem returns a message that reports an unresponsive engine and suggests what to do.
func UnreachableProblem(h *engine.Client, err error) string {
	if h.Host == "" {
		return fmt.Sprintf("no Docker engine answers at %s (%v): install or start one, or set DOCKER_HOST",
			h.DaemonHost(), err)
	}
	return fmt.Sprintf("the engine of host %s does not answer (%v): start it, or correct warren:hosts",
		h.Host, err)
}

// prefix returns the prefix for messages about this machine, such as "host h1: ".
func (m machine) prefix() string {
	if m.Host == "" {
		return ""
	}
	return "host " + m.Host + ": "
}

// machineProblems runs the checks of each machine concurrently, and compares the machines' clocks.
func machineProblems(
	ctx context.Context, machines []machine, cluster *topology.Cluster, live *LiveState,
) (problems []string, report Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	findings := make([]hostFindings, len(machines))
	group, ctx := errgroup.WithContext(ctx)
	for i, m := range machines {
		group.Go(func() (err error) {
			findings[i], err = m.check(ctx, cluster, live)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, report, err
	}
	problems = append(clockProblems(machines), certificateProblems(machines, cluster)...)
	report.OpenFiles = map[string]int{}
	report.Architectures = map[string]string{}
	for i, m := range machines {
		report.Architectures[m.Host] = m.info.Architecture
		if !m.info.SwapLimit {
			report.WithoutSwapLimit = append(report.WithoutSwapLimit, m.Host)
		}
		for _, problem := range findings[i].problems {
			problems = append(problems, m.prefix()+problem)
		}
		for _, message := range findings[i].notRun {
			report.NotRun = append(report.NotRun, m.prefix()+message)
		}
		if findings[i].openFiles > 0 {
			report.OpenFiles[m.Host] = findings[i].openFiles
		}
	}
	return problems, report, nil
}

// hostFindings contains the results of the checks of one host.
type hostFindings struct {
	// problems lists what is wrong with the host. notRun contains a message for each check that could not run.
	problems, notRun []string
	// openFiles is the open file limit for the host's nodes, or 0 if it is not known.
	openFiles int
}

// add records the result of a check. A non-nil error means that the check could not run.
func (f *hostFindings) add(check string, problems []string, err error) {
	f.problems = append(f.problems, problems...)
	if err != nil {
		f.notRun = append(f.notRun, notRunMessage(check, err))
	}
}

// check runs all checks of one machine.
func (m machine) check(
	ctx context.Context, cluster *topology.Cluster, live *LiveState,
) (hostFindings, error) {
	var f hostFindings
	ports, err := portProblems(ctx, m.Client, cluster, m.Host)
	if err != nil {
		return f, err
	}
	names, err := nameProblems(ctx, m.Client, cluster, m.Host)
	if err != nil {
		return f, err
	}
	f.problems = slices.Concat(memoryProblems(m.info, cluster, m.Host), ports, names)

	problems, err := m.diskProblems(ctx, cluster, live)
	f.add("the free disk space", problems, err)
	problems, err = m.addressProblems(ctx, cluster)
	f.add("the host's address", problems, err)
	problems, err = m.virtualAddressProblems(ctx, cluster)
	f.add("net.ipv4.ip_nonlocal_bind", problems, err)
	f.openFiles, problems, err = m.openFileLimit(ctx, cluster, live)
	f.add("the limit on open files", problems, err)
	return f, nil
}

// addressProblems checks that the machine has the address that is configured for its host. The test is
// skipped if the stack's containers already publish ports on that address.
func (m machine) addressProblems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
	address := cluster.Host(m.Host).Address
	if address == "" {
		return nil, nil
	}
	running, err := m.Running(ctx, engine.OfStack(cluster.Stack))
	if err != nil || publishesOn(running, address) {
		return nil, err
	}
	hasAddress, err := m.HasAddress(ctx, cluster.Image, address)
	if err != nil || hasAddress {
		return nil, err
	}
	return []string{fmt.Sprintf("the machine does not have the address %s: correct the host's address in "+
		"warren:hosts", address)}, nil
}

// virtualAddressProblems checks that a load balancer can publish its ports on the virtual address while
// another host has that address.
func (m machine) virtualAddressProblems(ctx context.Context, cluster *topology.Cluster) ([]string, error) {
	if cluster.VirtualAddress == "" || !slices.Contains(cluster.LoadBalancerHosts, m.Host) {
		return nil, nil
	}
	allows, err := m.AllowsNonlocalBind(ctx, cluster.Image)
	if err != nil || allows {
		return nil, err
	}
	return []string{"the load balancer cannot publish its ports on warren:virtualAddress. Run this on the " +
		"host as root: echo net.ipv4.ip_nonlocal_bind=1 >/etc/sysctl.d/60-warren.conf && sysctl --system"}, nil
}

// publishesOn reports whether one of the containers publishes a port at an address.
func publishesOn(containers []container.Summary, address string) bool {
	return slices.ContainsFunc(containers, func(c container.Summary) bool {
		return slices.ContainsFunc(c.Ports, func(p container.PortSummary) bool { return p.IP.String() == address })
	})
}

// countNodes returns the number of nodes on a host.
func countNodes(cluster *topology.Cluster, host string) int {
	n := 0
	for _, node := range cluster.Nodes {
		if node.Host == host {
			n++
		}
	}
	return n
}

// clockOffsetOf returns bounds for how far an engine's clock is ahead of the local clock. text is a
// timestamp that the engine took at some point between sent and received. If it is not a valid time, the
// engine's clock is assumed to be correct.
func clockOffsetOf(text string, sent, received time.Time) durationRange {
	engineTime, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return durationRange{}
	}
	return durationRange{engineTime.Sub(received), engineTime.Sub(sent)}
}

// certificateProblems finds machines whose clocks are so far behind the local clock that they would reject
// newly issued certificates.
func certificateProblems(machines []machine, cluster *topology.Cluster) []string {
	if !cluster.HasTLS() {
		return nil
	}
	var problems []string
	for _, m := range machines {
		if behind := -m.clockOffset.to; behind > certificate.ClockSkew {
			problems = append(problems,
				fmt.Sprintf("%sthe clock of the engine's machine is %s behind the local clock: "+
					"it would not accept certificates that are issued now. Correct the clock that is wrong", m.prefix(),
					behind.Round(time.Second)))
		}
	}
	return problems
}

// clockProblems finds hosts whose clocks differ by more than maxClockSkew, after allowing for the duration
// of the requests.
func clockProblems(machines []machine) []string {
	if len(machines) < 2 {
		return nil
	}
	furthestBehind := slices.MinFunc(machines,
		func(m, b machine) int { return int(m.clockOffset.to - b.clockOffset.to) })
	var problems []string
	for _, m := range machines {
		if skew := m.clockOffset.from - furthestBehind.clockOffset.to; skew > maxClockSkew {
			problems = append(problems,
				fmt.Sprintf("the clock of host %s is at least %s ahead of the clock of host %s: "+
					"synchronize both with a time server, for example using chrony", m.Host,
					skew.Round(100*time.Millisecond),
					furthestBehind.Host))
		}
	}
	return problems
}

// openFileLimit returns the open file limit for the nodes of a host. Running nodes keep their limit if it
// is between the minimum that their connections need and the limit that Warren prefers. Otherwise a probe
// container measures the limit that the engine allows, and a problem is returned if that is below the
// minimum.
func (m machine) openFileLimit(
	ctx context.Context, cluster *topology.Cluster, live *LiveState,
) (limit int, problems []string, err error) {
	need := cluster.OpenFiles()
	wanted := cluster.WantedOpenFiles()
	if current := live.OpenFileLimit(cluster, m.Host); current >= need && current <= wanted {
		return current, nil, nil
	}
	if countNodes(cluster, m.Host) == 0 {
		return 0, nil, nil
	}
	granted, err := m.OpenFileLimit(ctx, cluster.Image, wanted)
	if err != nil || granted >= need {
		return granted, nil, err
	}
	return 0, []string{fmt.Sprintf("warren:connectionMax is %d. A node then needs %d open files, and the "+
		"Docker engine allows %d: set it to at most %d, or raise the engine's limit",
		cluster.ConnectionMax, need, granted, max(1, topology.MaxConnections(granted)))}, nil
}

const (
	// idleNodeMemory is the memory that an idle node without a memory limit uses, in bytes.
	idleNodeMemory = 256 << 20
	// emptyNodeDiskUsage is the disk space in bytes that a node uses before it has any messages, for logs,
	// metadata and preallocated write-ahead logs.
	emptyNodeDiskUsage = 128 << 20
)

// memoryProblems checks that a host has enough memory for its nodes, load balancer and monitoring.
func memoryProblems(info system.Info, cluster *topology.Cluster, host string) []string {
	perNode := max(cluster.MemoryLimit.Bytes(), idleNodeMemory)
	nodes := countNodes(cluster, host)
	need := int64(nodes) * perNode
	memoryUsers := fmt.Sprintf("%d nodes of %s", nodes, english.Bytes(perNode))
	if nodes == 1 {
		memoryUsers = "a node of " + english.Bytes(perNode)
	}
	if slices.Contains(cluster.LoadBalancerHosts, host) {
		need += cluster.IdleLoadBalancerMemory()
		memoryUsers += " and the load balancer"
	}
	if monitor, ok := cluster.MonitorOn(host); ok {
		need += monitor.Memory()
		memoryUsers += ", with the monitoring,"
	}
	if info.MemTotal >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s would need %s of memory, but the machine has only %s: lower "+
		"warren:memoryLimit or warren:nodes", memoryUsers, english.Bytes(need), english.Bytes(info.MemTotal))}
}

// freeDisk returns the number of free bytes on the disk where the engine stores its volumes.
func (m machine) freeDisk(ctx context.Context, cluster *topology.Cluster, live *LiveState) (int64, error) {
	if m.IsLocal() {
		// Statfs fails if the engine runs in a virtual machine, as with Docker Desktop, or if the user has no
		// access to the directory. A container has to measure the disk in that case.
		var fs syscall.Statfs_t
		if err := syscall.Statfs(m.info.DockerRootDir, &fs); err == nil {
			return int64(fs.Bavail * uint64(fs.Bsize)), nil
		}
	}
	if free := live.freeVolumeDisk(cluster, m.Host); free > 0 {
		return free, nil
	}
	return m.FreeDisk(ctx, cluster.Image, "")
}

// freeVolumeDisk returns the number of free bytes on the disk with a host's volumes, as reported by a node
// that stores its data there. It returns 0 if no such node has reported it.
func (s *LiveState) freeVolumeDisk(cluster *topology.Cluster, host string) int64 {
	for _, n := range cluster.Nodes {
		c := s.Containers[ObjectKey{host, cluster.ContainerName(n)}]
		observed, _ := s.Observed.Node(plan.NodeName(n.NodeName()))
		if c.Running && c.DataDirectory == "" && observed.FreeDisk > 0 {
			return observed.FreeDisk
		}
	}
	return 0
}

// diskProblems checks the free space on Docker's disk, unless the host's nodes have a data directory.
func (m machine) diskProblems(
	ctx context.Context, cluster *topology.Cluster, live *LiveState,
) ([]string, error) {
	if cluster.DataDirectoryOn(m.Host) != "" {
		return nil, nil
	}
	need := neededDisk(cluster, m.Host)
	free, err := m.freeDisk(ctx, cluster, live)
	if err != nil || free >= need {
		return nil, err
	}
	return []string{diskProblem(cluster, m.info.DockerRootDir, free, need)}, nil
}

// neededDisk returns how many bytes must be free for the nodes of a host.
func neededDisk(cluster *topology.Cluster, host string) int64 {
	return cluster.DiskFreeLimit.Bytes() + int64(countNodes(cluster, host))*emptyNodeDiskUsage
}

func diskProblem(cluster *topology.Cluster, location string, free, need int64) string {
	return fmt.Sprintf("%s has %s of free disk space, but the stack needs %s. Its nodes block publishers "+
		"when free space is below warren:diskFreeLimit (%s): free some space, or lower that limit",
		location, english.Bytes(free), english.Bytes(need), english.Bytes(cluster.DiskFreeLimit.Bytes()))
}
