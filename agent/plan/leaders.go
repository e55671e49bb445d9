package plan

// TakeLeaders returns transfers by which a node that leads no quorum queue gets its share of the leaders,
// grouped by the node that gives them up. Without them, a node that comes back would lead nothing, because
// followers don't call an election while there is a leader. A node that already leads something gets no more,
// so that leaders stay where an operator has placed them.
func TakeLeaders(s State, d Desired) map[NodeName][]Action {
	p := &planner{Evaluator: NewEvaluator(s, d), rules: allRules}
	leads := map[NodeName]int{}
	offers := map[NodeName][]Action{}
	for i := range p.Queues {
		q := &p.Queues[i]
		if q.Type != Quorum || q.Leader == "" {
			continue
		}
		leads[q.Leader]++
		if a := p.transfer(q, q.Leader, d.Self); q.Has(d.Self) && len(p.Unmet(a)) == 0 {
			offers[q.Leader] = append(offers[q.Leader], a)
		}
	}
	taken := map[NodeName][]Action{}
	if leads[d.Self] > 0 {
		return taken
	}
	for {
		var from NodeName
		for _, n := range s.Nodes {
			if len(offers[n.Name]) > len(taken[n.Name]) && leads[n.Name] > leads[from] {
				from = n.Name
			}
		}
		if leads[from] < leads[d.Self]+2 { // one more would only change places
			return taken
		}
		taken[from] = offers[from][:len(taken[from])+1]
		leads[from]--
		leads[d.Self]++
	}
}
