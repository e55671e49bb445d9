package plan

// ReclaimLeaders returns the leadership transfers that give the node d.Self its share of the quorum queue
// leaders. Without these transfers, a restarted node would lead no queues, because followers do not call an
// election while there is a leader.
//
// A node that already leads at least half of an even share gets no transfers, so that a deployment does not
// move leaders for a small gain. A restarted node can lead a few queues already, for example because
// RabbitMQ places the leader of a new queue on the node that has the fewest leaders.
func ReclaimLeaders(s State, d Desired) []Action {
	leaderCounts := s.Leaders()
	total := 0
	for _, count := range leaderCounts {
		total += count
	}
	evenShare := float64(total) / float64(len(d.Names()))
	if float64(leaderCounts[d.Self]) >= evenShare/2 {
		return nil
	}
	return spreadLeaders(s, d, []NodeName{d.Self})
}

// BalanceLeaders returns the leadership transfers that spread the quorum queue leaders over the nodes as
// evenly as their replicas allow.
func BalanceLeaders(s State, d Desired) []Action { return spreadLeaders(s, d, d.Names()) }

// Leaders counts the quorum queues that each node leads.
func (s *State) Leaders() map[NodeName]int {
	leaderCounts := map[NodeName]int{}
	for i := range s.Queues {
		if q := &s.Queues[i]; q.Type == Quorum && q.Leader != "" {
			leaderCounts[q.Leader]++
		}
	}
	return leaderCounts
}

// spreadLeaders plans leadership transfers to the target nodes, one at a time. Each time, it picks the
// current leader and the target whose leader counts differ the most. It stops when no possible transfer
// would make the counts more even.
func spreadLeaders(s State, d Desired, targets []NodeName) []Action {
	p := &planner{Evaluator: NewEvaluator(s, d), rules: allRules}
	type route struct{ from, to NodeName }
	// candidates contains, for each pair of nodes, the transfers whose preconditions are all met.
	candidates := map[route][]Action{}
	for i := range p.Queues {
		q := &p.Queues[i]
		for _, to := range targets {
			if q.Type != Quorum || q.Leader == "" || q.Leader == to || !q.HasReplicaOn(to) {
				continue
			}
			if a := p.transfer(q, q.Leader, to); len(p.Unmet(a)) == 0 {
				candidates[route{q.Leader, to}] = append(candidates[route{q.Leader, to}], a)
			}
		}
	}

	leaderCounts := s.Leaders()
	moved := map[QueueID]bool{}
	var transfers []Action
	for {
		var best route
		// gap is the largest difference in leader counts found so far. It must exceed 1, because with a
		// difference of 1, a transfer would only swap the two counts.
		gap := 1
		for _, from := range s.Nodes {
			for _, to := range targets {
				if r := (route{from.Name, to}); len(candidates[r]) > 0 && leaderCounts[r.from]-leaderCounts[r.to] > gap {
					best = r
					gap = leaderCounts[r.from] - leaderCounts[r.to]
				}
			}
		}
		if gap == 1 {
			return transfers
		}
		next := candidates[best][0]
		candidates[best] = candidates[best][1:]
		if moved[next.Queue] {
			continue
		}
		moved[next.Queue] = true
		transfers = append(transfers, next)
		leaderCounts[best.from]--
		leaderCounts[best.to]++
	}
}
