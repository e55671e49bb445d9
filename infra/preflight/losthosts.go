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

	"warren/topology"
)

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
// that would cost the cluster its data, or if such a host may still be up: its nodes would keep running without
// anybody knowing.
func LostHosts(ctx context.Context, last LastDeployment, kept []topology.Host) ([]string, error) {
	removed := without(last.Hosts, kept)
	lost := Unreachable(ctx, removed)
	if len(lost) == 0 {
		return nil, nil
	}
	return lost, errors.Join(checkMajorityLeft(last, lost), checkSwitchedOff(ctx, removed, lost, kept))
}

// checkMajorityLeft returns an error if half of the nodes or more were on the lost hosts. Then the cluster has
// lost its data, and the other nodes would found a new one.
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
		"nodes may have the only copy of messages. If the hosts are lost for good, follow \"Half of the nodes or "+
		"more are lost\" in docs/recovery.md", strings.Join(lost, " and host "), n, len(nodeHosts))
}

// checkSwitchedOff returns an error if a lost host may be up, although its engine does not answer here.
func checkSwitchedOff(ctx context.Context, removed []topology.Host, lost []string, kept []topology.Host) error {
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
