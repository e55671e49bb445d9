package plan

import "slices"

// majority is the smallest number of voters that is a majority of so many.
func majority(voters int) int { return voters/2 + 1 }

// On returns the replica on a node.
func (g Group) On(node NodeName) (Replica, bool) {
	for _, r := range g.Replicas {
		if r.Node == node {
			return r, true
		}
	}
	return Replica{}, false
}

// Has reports whether the group has a replica on a node.
func (g Group) Has(node NodeName) bool {
	_, found := g.On(node)
	return found
}

// A voterCount is what is known of the voters of a group. What is unknown of a replica counts against it: it
// may be a voter, and it is not available.
type voterCount struct {
	voters, available int
}

// countVoters counts a group without the replicas on some nodes, which are as good as gone but may be voters.
func (g Group) countVoters(gone func(NodeName) bool) voterCount {
	var c voterCount
	for _, r := range g.Replicas {
		if r.Voter.Is(false) {
			continue
		}
		c.voters++
		if r.Available() && !gone(r.Node) {
			c.available++
		}
	}
	return c
}

// noNode is the argument of countVoters that leaves no replica out.
func noNode(NodeName) bool { return false }

// hasMajority reports whether what is available is a majority.
func (c voterCount) hasMajority() bool { return c.available >= majority(c.voters) }

// complete reports whether every voter is available, so that no better moment can be waited for.
func (c voterCount) complete() bool { return c.available == c.voters }

// survivesPause reports whether the group may do without one of its available voters for a while.
func (c voterCount) survivesPause() bool {
	left := c.available - 1
	switch {
	case left > majority(c.voters):
		return true
	case left == majority(c.voters):
		return c.complete()
	default:
		return c.voters <= 2 && c.complete()
	}
}

// withRecovered is the group as it is when the replicas of some nodes are back.
func (g Group) withRecovered(back map[NodeName]bool) Group {
	replicas := slices.Clone(g.Replicas)
	for i := range replicas {
		if r := &replicas[i]; back[r.Node] && !r.Lost {
			r.Online, r.CaughtUp = Known(true), Known(true)
		}
	}
	return Group{Leader: g.Leader, Replicas: replicas}
}

// online counts a group by what is online, caught up or not.
func (g Group) online() voterCount {
	var c voterCount
	for _, r := range g.Replicas {
		if r.Voter.Is(false) {
			continue
		}
		c.voters++
		if r.Online.Is(true) {
			c.available++
		}
	}
	return c
}

// HasMajority reports whether most of the voters are online. A replica counts as a voter unless it is known
// not to vote yet.
func (g Group) HasMajority() bool { return g.online().hasMajority() }

// HasLeader reports whether the group has a leader with a majority. One that is left alone still calls itself
// the leader, but can confirm nothing.
func (g Group) HasLeader() bool { return g.Leader != "" && g.HasMajority() }

// Members returns the nodes with a replica.
func (g Group) Members() []NodeName { return g.nodes(func(Replica) bool { return true }) }

// Online returns the nodes whose replicas are known to be online.
func (g Group) Online() []NodeName { return g.nodes(func(r Replica) bool { return r.Online.Is(true) }) }

// Offline returns the nodes whose replicas are not known to be online.
func (g Group) Offline() []NodeName {
	return g.nodes(func(r Replica) bool { return !r.Online.Is(true) })
}

// NonVoters returns the nodes whose replicas are known not to vote yet.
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
