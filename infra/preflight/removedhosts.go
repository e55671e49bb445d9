package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"warren/internal/engine"
	"warren/topology"
)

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

// identifier asks the engine of a host for its ID, as Identify does.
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
					"can't delete what the stack has there: start the host. If it is lost, run `make up STACK=%s`, which "+
					"removes it from Pulumi's state first", h.Name, err, cluster.Stack)
			} else if name := newName(ctx, h, id, cluster, last, identify); name != "" {
				problem("host %s is now called %s in warren:hosts. Pulumi would fail to create resources that the "+
					"host already has: change its name back to %[1]s", h.Name, name)
			}
		})
	}
	for _, swap := range swapped(cluster, last) {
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

// swapped are the hosts that have the engine or the address which another host had at the last deployment,
// with the name of that one. Both names are in the stack, so that neither host counts as gone.
func swapped(cluster *topology.Cluster, last LastDeployment) (pairs [][2]string) {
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

// newName is the new name of a host that has left the list under its old one; empty if it is not in the list
// any more. The engine's ID is not enough to tell, because machines made from the same template have the same
// ID.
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
