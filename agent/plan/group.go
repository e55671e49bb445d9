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

// GroupOf is the group that lists of nodes describe.
func GroupOf(members, online, nonVoters []string) Group {
	var g Group
	for _, node := range members {
		g.Replicas = append(g.Replicas, Replica{Node: NodeName(node),
			Online: Known(slices.Contains(online, node)), Voter: Known(!slices.Contains(nonVoters, node))})
	}
	return g
}

// Offline are the nodes whose replicas are not known to be online.
func (g Group) Offline() []NodeName {
	var nodes []NodeName
	for _, r := range g.Replicas {
		if !r.Online.Is(true) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}
