package plan

import (
	"fmt"
	"slices"
	"strings"
)

// Response is what a command does about one consequence of stopping a node.
type Response int

// The responses of a [StopPolicy].
const (
	// Wait stops the node once the consequence no longer applies.
	Wait Response = iota
	// Proceed stops the node regardless.
	Proceed
	// Ask stops the node if the operator agrees.
	Ask
	// Refuse does not stop the node.
	Refuse
)

// StopPolicy says under which conditions a command stops a node. Under every policy, the command waits until
// the replicas on the other nodes have caught up, and until the stop would discard nothing; see [Loss].
type StopPolicy struct {
	// OtherNodeDown applies if another member is down. To proceed, every group must keep its majority.
	OtherNodeDown Response
	// TooFewReplicas applies if a quorum queue or stream has one or two voters, and loses its majority.
	TooFewReplicas Response
	// DurableClassicQueue applies if a durable classic queue is unavailable until the node is back.
	DurableClassicQueue Response
	// QueueNotDurable applies if a shared queue is deleted, because it is not durable.
	QueueNotDurable Response
}

// The policies of all commands that stop nodes. A deployment has been confirmed as a whole, and brings the
// node straight back. A backup matters most while something is wrong. Maintenance can last for hours.
var (
	DeploymentStop = StopPolicy{
		OtherNodeDown: Wait, TooFewReplicas: Proceed, DurableClassicQueue: Proceed, QueueNotDurable: Proceed,
	}
	BackupStop = StopPolicy{
		OtherNodeDown: Proceed, TooFewReplicas: Ask, DurableClassicQueue: Ask, QueueNotDurable: Proceed,
	}
	MaintenanceStop = StopPolicy{
		OtherNodeDown: Refuse, TooFewReplicas: Refuse, DurableClassicQueue: Ask, QueueNotDurable: Ask,
	}
)

// Action returns the action that stops a node which keeps its container. down lists the other members that
// are down. If the policy proceeds without them, the caller must also list them in [Desired.Unreachable].
func (p StopPolicy) Action(node NodeName, down ...NodeName) Action {
	a := (&planner{rules: allRules}).changeNodes(node)
	a.Preconditions = slices.DeleteFunc(a.Preconditions,
		func(c Condition) bool { return c.Predicate == SeriesCompatible })
	for i, c := range a.Preconditions {
		if c.Predicate == DownOrKeepsMajority && p.OtherNodeDown == Proceed && len(down) > 0 {
			a.Preconditions[i].Predicate = KeepsBareMajority
		}
	}
	return a
}

// Check returns an error if the policy refuses to stop a node, so that waiting is pointless.
func (p StopPolicy) Check(s State, node NodeName) error {
	impact := ImpactOfStop(s, node)
	switch {
	case len(impact.Down) > 0 && p.OtherNodeDown == Refuse:
		return fmt.Errorf("%s is down, and queues could lose their majority if a second node stops. Run `warren "+
			"start %[1]s` first. To stop the whole cluster, run `warren stop --all`", impact.Down[0].Host())
	case len(impact.LoseMajority) > 0 && p.TooFewReplicas == Refuse:
		return fmt.Errorf("these queues have fewer than three replicas, and would lose their majority without "+
			"%s: %s. Add replicas with `rabbitmq-queues add_member` or `rabbitmq-streams add_replica`",
			node.Host(), QueueList(impact.LoseMajority))
	case len(impact.Down) > 0 && p.OtherNodeDown == Proceed:
		return checkCanSpare(s, node, impact.Down)
	}
	return nil
}

// checkCanSpare returns an error if a queue or the metadata store would have no majority if node stopped
// while the nodes in down are down. It ignores the queues that have no replica on a node that is down.
func checkCanSpare(s State, node NodeName, down []NodeName) error {
	remains := func(r Replica) bool { return r.Node != node && !slices.Contains(down, r.Node) }
	losesMajority := func(g Group) bool {
		return g.HasReplicaOn(node) && slices.ContainsFunc(down, g.HasReplicaOn) &&
			!g.countVotersFunc(remains).hasMajority()
	}
	var queues []QueueID
	for _, q := range s.Queues {
		if q.Replicated() && losesMajority(q.Group) {
			queues = append(queues, q.QueueID)
		}
	}
	var affected []string
	if losesMajority(NewEvaluator(s, Desired{}).metadata()) {
		affected = append(affected, "the metadata store")
	}
	if len(queues) > 0 {
		affected = append(affected, QueueList(queues))
	}
	if len(affected) == 0 {
		return nil
	}
	return fmt.Errorf("%s is down, so the cluster cannot spare another node. Without %s, there would be no "+
		"majority for %s. Try again when %[1]s is back", down[0].Host(), node.Host(),
		strings.Join(affected, " or for "))
}

// Effects describes how stopping each of the nodes affects the queues, with a sentence for each effect.
// mustAsk reports whether the operator has to agree.
func (p StopPolicy) Effects(s State, nodes ...NodeName) (effects []string, mustAsk bool) {
	for _, node := range nodes {
		add := func(response Response, queues []QueueID, format string) {
			if len(queues) > 0 {
				effects = append(effects, fmt.Sprintf(format, node.Host(), QueueList(queues)))
				mustAsk = mustAsk || response == Ask
			}
		}
		impact := ImpactOfStop(s, node)
		add(p.TooFewReplicas, impact.LoseMajority,
			"These queues have fewer than three replicas, and are unavailable until %s is back: %s.")
		add(p.DurableClassicQueue, impact.Unavailable,
			"These classic queues are unavailable until %s is back, and miss what is sent to them meanwhile: %s.")
		add(p.QueueNotDurable, impact.Deleted, "These queues are not durable, and are deleted when %s stops: %s.")
	}
	return effects, mustAsk
}
