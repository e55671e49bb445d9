package bench

import (
	"context"
)

// A load balancer does not know which node leads a queue. In a cluster of three, one in three connections
// reaches the leader's node by chance; messages on the others take an extra hop. To tell the cost of the load
// balancer from that of the hop, each path is measured once for every node that may lead the queue. Loads
// that reached the leader's node through the load balancer have a row of their own. Producers that seek the
// leader should all end up there.

// atLeaderRow is the row of the loads through the load balancer that landed on the leader's node.
func atLeaderRow(row string) string { return row + ", landed on the leader's node" }

// inTurns is a side that measures loads in short turns, each for its row of a table. The first one says
// whether they are measured for each leader.
func inTurns(name string, named ...namedLoad) Side {
	measure := func(ctx context.Context, cs *Clusters) ([]Sample, error) {
		leaders := 1
		if named[0].load.EachLeader {
			leaders = len(cs.Warren.Nodes())
		}
		var samples []Sample
		for leader := range leaders {
			var loads []loadSpec
			for _, l := range named {
				l.load.Leader = leader
				loads = append(loads, l.load)
			}
			results, err := measureLoads(ctx, cs, loads...)
			if err != nil {
				return nil, err
			}
			for i, r := range results {
				samples = append(samples, Sample{Row: named[i].name, Values: r.Values})
				if r.AtLeader && !loads[i].Affinity {
					samples = append(samples, Sample{Row: atLeaderRow(named[i].name), Values: r.Values})
				}
			}
		}
		return samples, nil
	}
	return Side{Name: name, Measure: measure}
}
