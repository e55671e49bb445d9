package plan

import "slices"

// majority returns the size of the smallest majority of the given number of voters.
func majority(voters int) int { return voters/2 + 1 }

// ReplicaOn returns the group's replica on a node, and whether there is one.
func (g Group) ReplicaOn(node NodeName) (Replica, bool) {
	for _, r := range g.Replicas {
		if r.Node == node {
			return r, true
		}
	}
	return Replica{}, false
}

// HasReplicaOn reports whether the group has a replica on a node.
func (g Group) HasReplicaOn(node NodeName) bool {
	_, found := g.ReplicaOn(node)
	return found
}

// voterCount holds the number of voters in a group, and how many of them are available. The counts are
// conservative: a replica whose state is unknown counts as a voter that is not available.
type voterCount struct {
	voters, available int
}

// countVoters counts the voters of the group. Replicas on excluded nodes still count as voters, but not as
// available.
func (g Group) countVoters(excluded func(NodeName) bool) voterCount {
	return g.countVotersFunc(func(r Replica) bool { return r.Available() && !excluded(r.Node) })
}

// countVotersFunc counts the voters of the group, and uses isAvailable to decide which of them are available.
func (g Group) countVotersFunc(isAvailable func(Replica) bool) voterCount {
	var c voterCount
	for _, r := range g.Replicas {
		if r.Voter.Is(false) {
			continue
		}
		c.voters++
		if isAvailable(r) {
			c.available++
		}
	}
	return c
}

// noNode is an argument for countVoters that excludes no nodes.
func noNode(NodeName) bool { return false }

// hasMajority reports whether a majority of the voters is available.
func (c voterCount) hasMajority() bool { return c.available >= majority(c.voters) }

// allAvailable reports whether every voter is available, in which case waiting cannot make it any safer to
// stop one.
func (c voterCount) allAvailable() bool { return c.available == c.voters }

// canSpareOneVoter reports whether one of the available voters may be stopped temporarily. That is always
// allowed if more than a bare majority remains. If all voters are available, waiting would not make the
// stop any safer, so two more cases are allowed: exactly a bare majority remains, or the group has only one
// or two voters and so cannot keep its majority.
func (c voterCount) canSpareOneVoter() bool {
	remaining := c.available - 1
	switch {
	case remaining > majority(c.voters):
		return true
	case remaining == majority(c.voters):
		return c.allAvailable()
	default:
		return c.voters <= 2 && c.allAvailable()
	}
}

// withRecovered returns the group as it will be once the replicas on the given nodes are online and have
// caught up. A replica whose data is lost does not recover.
func (g Group) withRecovered(recovered map[NodeName]bool) Group {
	replicas := slices.Clone(g.Replicas)
	for i := range replicas {
		if r := &replicas[i]; recovered[r.Node] && !r.Lost {
			r.Online, r.CaughtUp = Known(true), Known(true)
		}
	}
	return Group{Leader: g.Leader, Replicas: replicas}
}

// countOnlineVoters counts the voters of the group, and treats an online voter as available even if it has
// not caught up.
func (g Group) countOnlineVoters() voterCount {
	return g.countVotersFunc(func(r Replica) bool { return r.Online.Is(true) })
}

// needsEveryVoter reports whether the group has too few voters to keep a majority if one of them stops, even
// if all the others are online.
func (g Group) needsEveryVoter() bool {
	voters := g.countOnlineVoters().voters
	return voters-1 < majority(voters)
}

// HasMajority reports whether a majority of the voters is online. A replica counts as a voter unless it is
// known to be a non-voter.
func (g Group) HasMajority() bool { return g.countOnlineVoters().hasMajority() }

// HasLeader reports whether the group has both a leader and a majority. A leader that has lost its
// followers still reports itself as the leader, but cannot confirm messages.
func (g Group) HasLeader() bool { return g.Leader != "" && g.HasMajority() }

// Members returns the nodes with a replica.
func (g Group) Members() []NodeName { return g.nodes(func(Replica) bool { return true }) }

// Online returns the nodes whose replicas are known to be online.
func (g Group) Online() []NodeName { return g.nodes(func(r Replica) bool { return r.Online.Is(true) }) }

// Offline returns the nodes whose replicas are not known to be online.
func (g Group) Offline() []NodeName {
	return g.nodes(func(r Replica) bool { return !r.Online.Is(true) })
}

// NonVoters returns the nodes whose replicas are known not to be voters yet.
func (g Group) NonVoters() []NodeName {
	return g.nodes(func(r Replica) bool { return r.Voter.Is(false) })
}

func (g Group) nodes(keep func(Replica) bool) []NodeName {
	var nodes []NodeName
	for _, r := range g.Replicas {
		if keep(r) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}
