package movequeue

import (
	"cmp"
	"maps"
	"slices"

	"warren/definitions"
	"warren/topology"
)

// Successor returns the definition of a queue that replaces an old queue.
//
// The new queue has the given type, or the old queue's type if queueType is empty. It inherits the old
// queue's arguments. An entry in overrides replaces an argument, or removes it if the value is empty. The
// result named dropped lists the old queue's arguments that were left out automatically: x-expires, and
// those that the new queue's type does not support.
func Successor(
	old definitions.Item, name, queueType string, overrides map[string]string, series topology.Series,
) (queue definitions.Item, dropped []string) {
	queueType = cmp.Or(queueType, old.QueueType(), topology.ClassicQueue)
	inherited := old.Object("arguments")
	arguments := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(inherited)) {
		_, overridden := overrides[key]
		switch {
		case overridden:
		case key == "x-expires" || definitions.IsForOtherQueueTypes(queueType, key):
			dropped = append(dropped, key)
		case queueType == topology.QuorumQueue && inherited[key] == "reject-publish-dlx":
			// This is the closest x-overflow mode that quorum queues support.
			arguments[key] = "reject-publish"
		default:
			arguments[key] = inherited[key]
		}
	}
	for key, value := range overrides {
		if value != "" {
			arguments[key] = definitions.ParseScalar(value)
		}
	}
	const deliveryLimitArgument = "x-delivery-limit"
	_, limitOverridden := overrides[deliveryLimitArgument]
	becomesQuorum := queueType == topology.QuorumQueue && old.QueueType() != topology.QuorumQueue
	if becomesQuorum && series.LimitsDeliveries() && !limitOverridden {
		// The old queue had no delivery limit, so disable the default limit of quorum queues.
		arguments[deliveryLimitArgument] = int64(-1)
	}
	arguments[topology.QueueTypeArgument] = queueType
	return definitions.NewItem(definitions.Queue, map[string]any{
		"name": name, "vhost": old.VHost, "durable": true, "auto_delete": false, "arguments": arguments,
	}), dropped
}
