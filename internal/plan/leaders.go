package plan

// TakeLeaders returns transfers by which a node that leads no quorum queue gets its share of the leaders,
// grouped by the node that gives them up. Without them, a node that comes back would lead nothing, because
// followers don't call an election while there is a leader. A node that already leads something gets no more,
// so that leaders stay where an operator has placed them.
func TakeLeaders(s State, d Desired) map[NodeName][]Action {
	if s.Leaders()[d.Self] > 0 {
		return map[NodeName][]Action{}
	}
	return spreadLeaders(s, d, []NodeName{d.Self})
}

// BalanceLeaders returns transfers that spread the leaders of the quorum queues evenly over the nodes, as far
// as their replicas allow, grouped by the node that gives them up.
func BalanceLeaders(s State, d Desired) map[NodeName][]Action { return spreadLeaders(s, d, d.Names()) }

// Leaders counts the quorum queues that each node leads.
func (s *State) Leaders() map[NodeName]int {
	leads := map[NodeName]int{}
	for i := range s.Queues {
		if q := &s.Queues[i]; q.Type == Quorum && q.Leader != "" {
			leads[q.Leader]++
		}
	}
	return leads
}

// spreadLeaders moves one leader after the other to the target that is furthest behind a node that can give
// it one.
func spreadLeaders(s State, d Desired, targets []NodeName) map[NodeName][]Action {
	p := &planner{Evaluator: NewEvaluator(s, d), rules: allRules}
	type route struct{ from, to NodeName }
	offers := map[route][]Action{}
	for i := range p.Queues {
		q := &p.Queues[i]
		for _, to := range targets {
			if q.Type != Quorum || q.Leader == "" || q.Leader == to || !q.Has(to) {
				continue
			}
			if a := p.transfer(q, q.Leader, to); len(p.Unmet(a)) == 0 {
				offers[route{q.Leader, to}] = append(offers[route{q.Leader, to}], a)
			}
		}
	}
	leads, moved, transfers := s.Leaders(), map[QueueID]bool{}, map[NodeName][]Action{}
	for {
		best, gap := route{}, 1 // With a gap of 1, a transfer would only swap the counts.
		for _, from := range s.Nodes {
			for _, to := range targets {
				if r := (route{from.Name, to}); len(offers[r]) > 0 && leads[r.from]-leads[r.to] > gap {
					best, gap = r, leads[r.from]-leads[r.to]
				}
			}
		}
		if gap == 1 {
			return transfers
		}
		next := offers[best][0]
		offers[best] = offers[best][1:]
		if moved[next.Queue] {
			continue
		}
		moved[next.Queue] = true
		transfers[best.from] = append(transfers[best.from], next)
		leads[best.from]--
		leads[best.to]++
	}
}
