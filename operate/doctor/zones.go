package doctor

import (
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// zoneOf returns the zone of a node's host, which is empty if the stack has no zones.
func zoneOf(node topology.NodeOutput, hosts []topology.Host) string {
	for _, host := range hosts {
		if host.Name == node.Host {
			return host.Zone
		}
	}
	return ""
}

// crowdedZoneRule finds the queues that stop with one zone, although their replicas could be spread better.
var crowdedZoneRule = rule[*plan.Queue]{
	kind: "replicas-in-one-zone", isWarning: true,
	check: func(s *Status, q *plan.Queue) string {
		crowding, found := s.desired().Crowding(q)
		return reportIf(found, "has %d of its %d replicas in zone %s, so it stops if that zone fails",
			crowding.Count, len(q.Replicas), crowding.Zone)
	},
	explain: func(e *Examination, q *plan.Queue) (string, []string) {
		explanation := "A queue needs a majority of its replicas, and may have confirmed messages that exist " +
			"only in this zone. RabbitMQ spreads the replicas of new quorum queues over the zones since 4.4. It " +
			"does not do that for streams, and never moves a replica."
		return explanation, e.spreadCommands(q)
	},
}

// spreadCommands returns the next step in moving a replica out of a crowded zone. The old replica's removal
// is only shown once the new replica has caught up, because RabbitMQ's commands do not wait for that.
func (e *Examination) spreadCommands(q *plan.Queue) []string {
	crowding, _ := e.Status.desired().Crowding(q)
	switch {
	case slices.ContainsFunc(q.Replicas, func(r plan.Replica) bool { return !r.Available() }):
		return []string{
			"# Wait until all replicas are online and have caught up, and then run the doctor again:",
			e.replicaStatusCommand(q),
		}
	case crowding.Add != "":
		return []string{
			"# Add a replica in another zone. Then run the doctor again, which shows the replica to remove:",
			e.addReplicaCommand(q.QueueID, q.Type, string(crowding.Add)),
		}
	default:
		return []string{
			"# Remove the surplus replica. The other replicas have all its messages:",
			e.removeReplicaCommand(q, crowding.Remove),
		}
	}
}
