package plan

// refuseChangesWhileAway refuses to change nodes that the cluster can't do without while hosts are away.
// First those hosts must come back, or be replaced.
func (p *planner) refuseChangesWhileAway() {
	if len(p.Want.Unreachable) == 0 {
		return
	}
	var needed []NodeName
	for _, name := range p.Want.Changes {
		for _, c := range p.need(RuleMajority, DownOrKeepsMajority, name, QueueID{}) {
			if !p.Holds(c) {
				needed = append(needed, name)
			}
		}
	}
	if len(needed) > 0 {
		p.refuse(Refusal{Kind: ChangeWhileUnreachable, Rule: RuleMajority, Nodes: needed})
	}
}

// refuseMoves refuses to move a node to another host if the node alone has a durable queue. Replicated queues
// are copied again from their other replicas.
func (p *planner) refuseMoves() {
	if len(p.Want.Moves) > 0 && len(p.Members) > 0 && !p.Holds(about(Listed, "")) {
		p.wait(about(Listed, ""))
		return
	}
	for _, name := range p.Want.Moves {
		p.refuseQueues(DurableQueuesStay, RuleDurable, name, p.DurableOn(name))
	}
}
