package bench

import (
	"slices"
)

// MERGED: package suite holds the comparisons themselves.

// All are the comparisons, in the order in which they are run. Queues are the sizes of many-queues.
func All(queues ...int) []Comparison {
	return slices.Concat(throughput(), startup(), deployments(), queueTypes(), outages(),
		manyQueues(queues), sizes(), falseAlarms())
}
