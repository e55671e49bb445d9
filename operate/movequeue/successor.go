package movequeue

import (
	"cmp"
	"maps"
	"slices"

	"warren/definitions"
	"warren/topology"
)

// Successor returns the definition of a queue that takes the place of an old one.
//
// The new queue has the given type or, if that is empty, the old queue's type. It inherits the old queue's
// arguments, except for those in overrides: an override replaces an argument, or removes it if its value is
// empty. dropped lists the arguments that the new queue can't have: x-expires, and those of other queue
// types.
func Successor(
	old definitions.Item, name, queueType string, overrides map[string]string, series topology.Series,
) (queue definitions.Item, dropped []string) {
	queueType = cmp.Or(queueType, old.QueueType(), topology.ClassicQueue)
	inherited, arguments := old.Object("arguments"), map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(inherited)) {
		_, overridden := overrides[key]
		switch {
		case overridden:
		case key == "x-expires" || definitions.OfOtherQueues(queueType, key):
			dropped = append(dropped, key)
		case queueType == topology.QuorumQueue && inherited[key] == "reject-publish-dlx":
			arguments[key] = "reject-publish" // This is the closest mode that quorum queues have.
		default:
			arguments[key] = inherited[key]
		}
	}
	for key, value := range overrides {
		if value != "" {
			arguments[key] = definitions.Scalar(value)
		}
	}
	const limit = "x-delivery-limit"
	_, limitOverridden := overrides[limit]
	becomesQuorum := queueType == topology.QuorumQueue && old.QueueType() != topology.QuorumQueue
	if becomesQuorum && series.LimitsDeliveries() && !limitOverridden {
		arguments[limit] = int64(-1) // The old queue never drops a message because it has failed too often.
	}
	arguments[topology.QueueTypeArgument] = queueType
	return definitions.NewItem(definitions.Queue, map[string]any{
		"name": name, "vhost": old.VHost, "durable": true, "auto_delete": false, "arguments": arguments,
	}), dropped
}
