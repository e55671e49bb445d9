package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"warren/internal/engine"
	"warren/topology"
)

// Reachable returns the engines that answer, and the names of the hosts whose engines do not. It
// fails with an *Error if the deployment can't go on without those.
func Reachable(
	ctx context.Context, hosts engine.Group, cluster *topology.Cluster, last LastDeployment,
) (reachable engine.Group, unreachable []string, err error) {
	answers, unreachable, problems := inspectHosts(ctx, hosts)
	if len(unreachable) == 0 {
		return hosts, nil, nil
	}
	if !last.Deployed {
		// The images have not been pulled yet, so some checks may not run. The next attempt repeats them.
		others, _, _ := machineProblems(ctx, answers, cluster, &LiveState{})
		return nil, nil, &Error{append(problems, others...)}
	}
	if err := checkSameNodes(cluster, last, unreachable); err != nil {
		return nil, nil, &Error{append(problems, err.Error())}
	}
	var nodeHosts []string
	for _, n := range cluster.Nodes {
		nodeHosts = append(nodeHosts, n.Host)
	}
	if _, majorityLeft := nodesOnHosts(nodeHosts, unreachable); !majorityLeft {
		return nil, nil, &Error{problems}
	}
	for _, a := range answers {
		reachable = append(reachable, a.Client)
	}
	return reachable, unreachable, nil
}

// nodesOnHosts counts the nodes on some hosts, given the host of each node. It reports whether the other
// nodes are a majority.
func nodesOnHosts(nodeHosts, hosts []string) (n int, majorityLeft bool) {
	for _, host := range nodeHosts {
		if slices.Contains(hosts, host) {
			n++
		}
	}
	return n, 2*n < len(nodeHosts)
}

// checkSameNodes returns an error if nodes come or go, which needs all hosts: it changes the members of
// queues everywhere.
func checkSameNodes(cluster *topology.Cluster, last LastDeployment, unreachable []string) error {
	var names []string
	for _, n := range cluster.Nodes {
		names = append(names, n.Name)
	}
	sorted := func(names []string) []string { return slices.Sorted(slices.Values(names)) }
	if slices.Equal(sorted(names), sorted(last.Nodes)) {
		return nil
	}
	return fmt.Errorf("nodes can't be added or removed while host %s does not answer: start it, or change "+
		"warren:nodes back from %s to %s",
		strings.Join(unreachable, " and host "), strings.Join(names, ", "), strings.Join(last.Nodes, ", "))
}

// pingTimeout bounds the question whether an engine answers. By SSH that takes several round trips.
const pingTimeout = 10 * time.Second

// Unreachable returns the names of the hosts whose engines do not answer.
func Unreachable(ctx context.Context, hosts []topology.Host) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	failures := make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { _, failures[i] = EngineID(ctx, h) })
	}
	all.Wait()
	for i, h := range hosts {
		if failures[i] != nil {
			names = append(names, h.Name)
		}
	}
	return names
}

// LostHosts returns the names of the hosts of the last deployment that are not among those that the stack
// keeps, and are unreachable. Pulumi's state must forget them, see [CheckHostChanges]. It returns an error if
// that would cost the cluster its data, or if such a host may still be up: its nodes would keep running
// without anybody knowing.
func LostHosts(ctx context.Context, last LastDeployment, kept []topology.Host) ([]string, error) {
	removed := without(last.Hosts, kept)
	lost := Unreachable(ctx, removed)
	if len(lost) == 0 {
		return nil, nil
	}
	return lost, errors.Join(checkMajorityLeft(last, lost), checkSwitchedOff(ctx, removed, kept, lost))
}

// checkMajorityLeft returns an error if half of the nodes or more were on the lost hosts. Then the cluster
// has lost its data, and the other nodes would found a new one.
func checkMajorityLeft(last LastDeployment, lost []string) error {
	var nodeHosts []string
	for _, node := range last.Nodes {
		nodeHosts = append(nodeHosts, last.NodeHosts[node])
	}
	n, majorityLeft := nodesOnHosts(nodeHosts, lost)
	if majorityLeft {
		return nil
	}
	return fmt.Errorf("host %s does not answer and is no longer in warren:hosts. %d of %d nodes were there, so "+
		"that the others have no majority. Start one of these hosts again. Do not destroy the stack: the other "+
		"nodes may have the only copy of messages. If the hosts are lost for good, run `warren recover`",
		strings.Join(lost, " and host "), n, len(nodeHosts))
}

// checkSwitchedOff returns an error if a lost host may be up, although its engine does not answer here.
func checkSwitchedOff(ctx context.Context, removed, kept []topology.Host, lost []string) error {
	if others := Unreachable(ctx, kept); 2*len(others) >= len(kept) {
		return fmt.Errorf("host %s is no longer in warren:hosts, and does not answer. Neither does host %s. "+
			"Check the network between this machine and the hosts, then run the same command again",
			strings.Join(lost, " and host "), strings.Join(others, " and host "))
	}
	for _, h := range removed {
		if slices.Contains(lost, h.Name) && engineListens(ctx, h) {
			return fmt.Errorf("host %s is no longer in warren:hosts. It is up, but its engine does not answer this "+
				"machine. Repair the access to %s, so that its node can leave, or switch the host off", h.Name, h.Engine)
		}
	}
	return nil
}

// engineListens reports whether something takes connections where a host's engine, or its SSH server, should
// be.
func engineListens(ctx context.Context, h topology.Host) bool {
	engine, err := url.Parse(h.Engine)
	switch {
	case err != nil:
		return false
	case engine.Scheme == "unix":
		return accepts(ctx, "unix", engine.Path, pingTimeout)
	case engine.Scheme == "ssh":
		return accepts(ctx, "tcp", net.JoinHostPort(engine.Hostname(), cmp.Or(engine.Port(), "22")), pingTimeout)
	}
	return accepts(ctx, "tcp", engine.Host, pingTimeout)
}

// EngineID asks the engine of a host for its ID, which no other engine has.
func EngineID(ctx context.Context, host topology.Host) (string, error) {
	docker, err := engine.Connect(host)
	if err != nil {
		return "", err
	}
	defer docker.Close()
	info, err := docker.Info(ctx)
	return info.ID, err
}

// identifier asks the engine of a host for its ID, as EngineID does.
type identifier func(context.Context, topology.Host) (string, error)

// CheckHostChanges checks the hosts of the last deployment that are no longer in the stack, or whose name now
// belongs to another machine. If a host that left still answers, Pulumi deletes what is on it. If it is lost,
// Pulumi would fail halfway, so the state must first forget what was there. If it only has another name now,
// Pulumi would also fail, because what it wants to create there already exists. The error is an *Error.
func CheckHostChanges(
	ctx context.Context, cluster *topology.Cluster, last LastDeployment, identify identifier,
) error {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	var mu sync.Mutex // guards problems
	var problems []string
	problem := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		problems = append(problems, fmt.Sprintf(format, args...))
	}
	var all sync.WaitGroup
	for _, h := range last.RemovedHosts(cluster) {
		all.Go(func() {
			id, err := identify(ctx, h)
			if err != nil {
				problem("host %s is not in warren:hosts any more, and its engine does not answer (%v), so that Pulumi "+
					"can't delete what the stack has there: start the host. If it is lost, run `warren up --stack %s`, "+
					"which removes it from Pulumi's state first", h.Name, err, cluster.Stack)
			} else if name := newName(ctx, h, id, cluster, last, identify); name != "" {
				problem("host %s is now called %s in warren:hosts. Pulumi would fail to create resources that the "+
					"host already has: change its name back to %[1]s", h.Name, name)
			}
		})
	}
	for _, swap := range swappedHosts(cluster, last) {
		problem("host %s now has the engine or the address that host %s had. Its node would start with the data "+
			"of another node. In warren:hosts, give each machine its old name back", swap[0], swap[1])
	}
	for _, was := range last.Hosts {
		is := cluster.Host(was.Name)
		if is.Name == "" || is.Engine == was.Engine {
			continue
		}
		all.Go(func() {
			before, err := identify(ctx, was)
			after, err2 := identify(ctx, is)
			if err == nil && err2 == nil && before != after {
				problem("host %s is now another machine, at %[3]s, but the old one still answers at %[2]s and would go "+
					"on running its node. Give the new host another name", was.Name, was.Engine, is.Engine)
			}
		})
	}
	all.Wait()
	if len(problems) > 0 {
		slices.Sort(problems)
		return &Error{problems}
	}
	return nil
}

// swappedHosts returns the hosts that have the engine or the address which another host had at the last
// deployment, with the name of that one. Both names are in the stack, so that neither host counts as gone.
func swappedHosts(cluster *topology.Cluster, last LastDeployment) (pairs [][2]string) {
	for _, is := range cluster.Hosts {
		for _, was := range last.Hosts {
			known := slices.ContainsFunc(last.Hosts, func(h topology.Host) bool { return h.Name == is.Name })
			if known && was.Name != is.Name && (was.Engine == is.Engine || was.Address == is.Address) {
				pairs = append(pairs, [2]string{is.Name, was.Name})
			}
		}
	}
	return pairs
}

// newName returns the new name of a host that has left the list under its old one; empty if it is not in the
// list any more. The engine's ID is not enough to tell, because machines made from the same template have the
// same ID.
func newName(
	ctx context.Context, gone topology.Host, id string, cluster *topology.Cluster, last LastDeployment,
	identify identifier,
) string {
	for _, h := range cluster.Hosts {
		known := slices.ContainsFunc(last.Hosts, func(was topology.Host) bool { return was.Name == h.Name })
		if known || h.Address != gone.Address {
			continue
		}
		if its, err := identify(ctx, h); err == nil && its == id {
			return h.Name
		}
	}
	return ""
}
