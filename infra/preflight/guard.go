package preflight

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
)

// This file decides whether a deployment may delete or abandon a node's data. It does not consider which
// settings were edited. It compares where the data is with where the nodes will look for it.

// CheckData returns an *Error unless the deployment provably keeps the cluster's data. It must be called
// after [LiveState.LocateData], and performs no I/O. There are two rules:
//
//   - At least one node keeps its data, so that the deployment does not form a new cluster.
//   - Any other data is deleted or abandoned only if the running cluster has it on the remaining nodes.
//
// The operator can confirm the loss of data that cannot be found, but never of data that exists.
//
// A node that leaves the stack is the planner's concern, because the reconcile job first moves its replicas.
// [LiveState.AwaitDisposable] applies the second rule to that node afterwards.
func (s *LiveState) CheckData(cluster *topology.Cluster) error {
	if err := s.checkClusterContinues(cluster); err != nil {
		return &Error{[]string{err.Error()}}
	}

	problems := s.removedHostProblems(cluster)
	var moving, missing []string
	for _, n := range cluster.Nodes {
		if err := s.checkPlacement(n); err != nil {
			problems = append(problems, err.Error())
		} else if _, moves := s.MovesFrom(n); moves {
			moving = append(moving, n.Name)
		} else if s.isUnaccountedFor(n) && !s.lossConfirmed {
			missing = append(missing, n.Name)
		}
	}

	isRunning := func(name string) bool { return s.Node(topology.Node{Name: name}).Running() }
	if len(moving) > 1 && slices.ContainsFunc(moving, isRunning) {
		problems = append(problems, fmt.Sprintf("%s cannot move to other hosts in one deployment, because the "+
			"first node to move would look for the others at their new addresses, and could hang while it boots. "+
			"Move one node in each deployment", english.List(moving)))
	}
	if err := CheckCopies(s.Observed, moving); err != nil {
		problems = append(problems, fmt.Sprintf("moving %s to another host deletes the data on the old host, but "+
			"%v. Restore the previous settings. Then move one node at a time while the cluster is running, after "+
			"you have replaced each queue that depends on the node with a quorum queue that has three replicas "+
			"(`warren move-queue`)", english.List(moving), err))
	}
	if err := CheckCopies(s.Observed, missing); err != nil {
		problems = append(problems, fmt.Sprintf("the data of %s cannot be found, and %v. Start any nodes that "+
			"are stopped. If possible, also start the host that has the data, and check its entry in warren:hosts. %s",
			english.List(missing), err, lostAdvice(cluster.QualifiedStack(), "up")))
	}
	if len(problems) == 0 {
		return nil
	}
	if s.Last.Deployed && !s.Last.Formed {
		problems = append(problems, fmt.Sprintf("the first deployment of this stack did not finish. If it has "+
			"no messages, you can delete it with `warren down --stack %s`, and then deploy the new settings",
			cluster.QualifiedStack()))
	}
	return &Error{problems}
}

// checkClusterContinues returns an error if a stack that has had data would start without any of it.
func (s *LiveState) checkClusterContinues(cluster *topology.Cluster) error {
	var leftBehind []string
	for _, data := range s.allData() {
		// The volumes of a first deployment are empty until the nodes have formed a cluster.
		wasEmptied := s.Last.Formed && s.Node(topology.Node{Name: data.node}).HasData.Is(false)
		switch {
		// Data that is seen twice is not kept either, because Pulumi would delete it under the engine's old name.
		case !data.inPlace || len(s.dataOf(data.node)) > 1:
			leftBehind = append(leftBehind, data.String())
		case !wasEmptied:
			return nil
		}
	}

	switch {
	case len(leftBehind) > 0:
		slices.Sort(leftBehind)
		return fmt.Errorf("with these settings, the stack would keep none of its data, and would form an empty "+
			"cluster. All queues, messages and users would be lost, because no node would use\n      %s\n    "+
			"Restore the previous settings. To move the cluster to other machines, back it up and restore it there, "+
			"as docs/hosts.md#move-from-one-machine-to-three-hosts describes. To delete it with its messages, run "+
			"`warren down --stack %s` with the previous settings", strings.Join(leftBehind, "\n      "),
			cluster.QualifiedStack())
	case s.Last.HadVolumes && !s.lossConfirmed:
		return fmt.Errorf("stack %s has been deployed, but none of its data was found, so this deployment would "+
			"form a new, empty cluster. %s. %s", cluster.Stack, wrongEngineAdvice,
			lostAdvice(cluster.QualifiedStack(), "up"))
	}
	return nil
}

// checkPlacement returns an error if a deployment cannot bring a node from where its data is to where the
// settings place it.
func (s *LiveState) checkPlacement(n topology.Node) error {
	found := s.dataOf(n.Name)
	if len(found) > 1 {
		return fmt.Errorf("%s has data in %s and in %s. If these are the same machine, give each host its "+
			"previous name and engine in warren:hosts. Otherwise, remove the stack's containers and volumes from the "+
			"machine that has the outdated data", n.Name, found[0], found[1])
	}
	if len(found) == 1 && !found[0].inPlace && found[0].host.Name == n.Host {
		return fmt.Errorf("%s would abandon its data in %s. Restore the previous settings. To replace a host that "+
			"is still running, give the new host another name", n.Name, found[0])
	}

	from, moves := s.MovesFrom(n)
	if moves || s.Last.wasOnAnotherHost(n) {
		for _, host := range []string{s.Last.NodeHosts[n.Name], n.Host} {
			if s.IsUnreachable(host) {
				return fmt.Errorf("%s cannot move to host %s while host %s does not answer: start that host, or "+
					"replace it in warren:hosts", n.Name, n.Host, host)
			}
		}
	}
	for _, other := range s.allData() {
		if moves && other.host.Name == n.Host {
			return fmt.Errorf("the order of warren:hosts would move %s from host %s to host %s, where %s is. Keep "+
				"each host at its position in the list, and put a new host at the position of the host that it "+
				"replaces. Alternatively, set `host` for each node in warren:nodes",
				n.Name, from.Name, n.Host, other.node)
		}
	}
	return nil
}

// isUnaccountedFor reports whether a node would continue without the data that it had in the last deployment,
// although that data may still exist.
func (s *LiveState) isUnaccountedFor(n topology.Node) bool {
	// A deployment changes nothing on an unreachable host.
	if !s.Last.HadVolumes || !slices.Contains(s.Last.Nodes, n.Name) || s.IsUnreachable(n.Host) {
		return false
	}
	host := s.Last.NodeHosts[n.Name]
	if at := s.previousSite(host); at != nil && at.hasStack {
		return false
	}
	return !slices.ContainsFunc(s.dataOf(n.Name), func(d nodeData) bool { return d.host.Name == host })
}

// CheckCopies returns an error unless the cluster has all the data of the named nodes on its other nodes.
func CheckCopies(state plan.State, nodes []string) error {
	if len(nodes) == 0 {
		return nil
	}
	names := make([]plan.NodeName, len(nodes))
	for i, name := range nodes {
		names[i] = plan.NodeName(topology.Node{Name: name}.NodeName())
	}
	queues, known := state.QueuesDependingOn(names)
	if !known {
		return errors.New("the other nodes do not form a running majority that can show that it has all messages")
	}
	if len(queues) > 0 {
		return fmt.Errorf("the messages of %s could be lost, because the other nodes have no copy or no majority",
			plan.QueueList(queues))
	}
	return nil
}

// LeavingNodes returns the names of the nodes that have data, but are no longer in the stack. Pulumi deletes
// their volumes when the program has succeeded.
func (s *LiveState) LeavingNodes(cluster *topology.Cluster) []string {
	var names []string
	for _, data := range s.allData() {
		if _, stays := NodeNamed(cluster, data.node); !stays {
			names = append(names, data.node)
		}
	}
	return names
}

// lostAdvice explains how to confirm a loss. verb is the command being run, "up" or "down".
func lostAdvice(stack, verb string) string {
	return fmt.Sprintf("Only if that data is permanently lost, with its messages, run `warren %s --stack %s "+
		"--lost`, or run Pulumi with %s=1", verb, stack, topology.LostVariable)
}
