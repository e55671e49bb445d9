package plan_test

import (
	"fmt"

	"warren/internal/plan"
	"warren/topology"
)

// rabbit returns the name of the node with the given number. The tests identify nodes by these numbers,
// which start at 1.
func rabbit(n int) plan.NodeName { return plan.NodeName(fmt.Sprintf("rabbit@rabbit%d", n)) }

// serving returns the state of a cluster of the given size in which all nodes are serving. The nodes have
// the same Erlang cookie and owner (the Pulumi state, here called "state") as in desiredStack.
func serving(size int, queues ...plan.Queue) *plan.State {
	state := &plan.State{ClusterID: "cluster", Queues: queues, QueuesKnown: true, LostReplicasKnown: true}
	state.Metadata = plan.Metadata{Store: plan.Khepri, Group: plan.Group{Leader: rabbit(1)}}
	for i := range size {
		state.Nodes = append(state.Nodes, plan.Node{
			Name: rabbit(i + 1), State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("cluster"),
			HasData: plan.Known(true), Version: plan.Known("4.3.6"), Alone: plan.Known(size == 1),
			Type:         plan.Known(topology.Disc),
			HasContainer: plan.Known(true), Cookie: plan.Known("cookie"), Owner: plan.Known("state"),
			Deployed: plan.Known(true),
		})
		state.Metadata.Group.Replicas = append(state.Metadata.Group.Replicas, voter(i+1))
	}
	return state
}

// withNodeState sets the state of the numbered nodes. If they are not running, it takes their replicas
// offline.
func withNodeState(state *plan.State, nodeState plan.NodeState, numbers ...int) *plan.State {
	for _, number := range numbers {
		n := nodeOf(state, number)
		n.State = nodeState
		if n.Running() {
			continue
		}
		takeOffline(state.Metadata.Group.Replicas, number)
		for i := range state.Queues {
			takeOffline(state.Queues[i].Replicas, number)
			if state.Queues[i].Leader == rabbit(number) {
				state.Queues[i].Leader = ""
			}
		}
	}
	return state
}

// takeOffline marks the replica on the numbered node as offline.
func takeOffline(replicas []plan.Replica, number int) {
	for i := range replicas {
		if r := &replicas[i]; r.Node == rabbit(number) {
			r.Online, r.CaughtUp = plan.Known(false), plan.Maybe[bool]{}
		}
	}
}

// nodeOf returns the numbered node of a state. It panics if there is no such node.
func nodeOf(state *plan.State, number int) *plan.Node {
	for i := range state.Nodes {
		if state.Nodes[i].Name == rabbit(number) {
			return &state.Nodes[i]
		}
	}
	panic(number)
}

// withoutData deletes the containers and volumes of the numbered nodes.
func withoutData(state *plan.State, numbers ...int) *plan.State {
	withNodeState(state, plan.Down, numbers...)
	for _, number := range numbers {
		n := nodeOf(state, number)
		n.HasData, n.HasContainer = plan.Known(false), plan.Known(false)
		n.ClusterID, n.Version = plan.Maybe[string]{}, plan.Maybe[string]{}
		n.Cookie, n.Owner = plan.Maybe[string]{}, plan.Maybe[string]{}
	}
	return state
}

// voter returns a replica on the numbered node that is online, has caught up and is a voter.
func voter(number int) plan.Replica {
	return plan.Replica{Node: rabbit(number), Online: plan.Known(true), Voter: plan.Known(true),
		CaughtUp: plan.Known(true)}
}

// promotable returns a new replica on the numbered node that is still catching up and is not a voter yet.
func promotable(number int) plan.Replica {
	r := voter(number)
	r.Voter, r.CaughtUp = plan.Known(false), plan.Known(false)
	return r
}

func queueID(name string) plan.QueueID { return plan.QueueID{VHost: "/", Name: name} }

// quorum returns a quorum queue with healthy replicas on the numbered nodes. The first node is the leader.
func quorum(name string, numbers ...int) plan.Queue {
	q := plan.Queue{QueueID: queueID(name), Type: plan.Quorum, Durable: true}
	q.Leader = rabbit(numbers[0])
	for _, n := range numbers {
		q.Replicas = append(q.Replicas, voter(n))
	}
	return q
}

// halfDeleted returns a quorum queue whose deletion was interrupted. It is still listed, but it has no
// leader and its replicas on the numbered nodes are offline.
func halfDeleted(name string, numbers ...int) plan.Queue {
	q := quorum(name, numbers...)
	q.Leader = ""
	for i, n := range numbers {
		takeOffline(q.Replicas, n)
		q.Replicas[i].RestartFailed = true
	}
	return q
}

// classic returns a durable classic queue on the numbered node.
func classic(name string, number int) plan.Queue {
	q := plan.Queue{QueueID: queueID(name), Type: plan.Classic, Durable: true}
	q.Leader = rabbit(number)
	q.Replicas = []plan.Replica{voter(number)}
	return q
}

// desiredStack returns the desired state of a stack with the numbered nodes. The first three are seeds,
// which may form a new cluster.
func desiredStack(scope plan.Scope, numbers ...int) plan.Desired {
	d := plan.Desired{Scope: scope, Series: topology.Series{Major: 4, Minor: 3}, Cookie: "cookie",
		Owner: "state", Stack: "dev"}
	for i, n := range numbers {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: rabbit(n), Type: topology.Disc, Seed: i < 3})
	}
	return d
}

// withSelf returns d with the numbered node as the node that is being started, stopped or joined.
func withSelf(d plan.Desired, number int) plan.Desired {
	d.Self = rabbit(number)
	return d
}

// actionSummaries describes each action of a decision by the value of its [plan.Verb], followed by its node
// numbers and its queue, such as "add-replica 2 orders". Most values resemble the name of their constant.
// The exceptions are "form" (ReconcileCluster), "found" (BootstrapCluster) and "remember-replicas"
// (RecordLostReplicas).
func actionSummaries(d plan.Decision) []string {
	var summaries []string
	for _, a := range d.Actions {
		summary := string(a.Verb)
		for _, n := range append(a.Nodes, a.Node) {
			if n != "" {
				summary += " " + string(n[len("rabbit@rabbit"):])
			}
		}
		if a.Queue.Name != "" {
			summary += " " + a.Queue.Name
		}
		summaries = append(summaries, summary)
	}
	return summaries
}

func refusalKinds(refused []plan.Refusal) []plan.RefusalKind {
	var kinds []plan.RefusalKind
	for _, r := range refused {
		kinds = append(kinds, r.Kind)
	}
	return kinds
}

// waitDescriptions returns the text of each condition that a decision is waiting for.
func waitDescriptions(d plan.Decision) []string {
	var texts []string
	for _, c := range d.Waiting {
		texts = append(texts, c.String())
	}
	return texts
}

// revivedNodes returns the nodes that the planner revives in its next decision.
func revivedNodes(state *plan.State, desired plan.Desired) (nodes []plan.NodeName) {
	for _, action := range plan.Plan(*state, desired).Actions {
		if action.Verb == plan.ReviveNode {
			nodes = append(nodes, action.Node)
		}
	}
	return nodes
}
