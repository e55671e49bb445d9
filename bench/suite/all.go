// Package suite holds the comparisons themselves.
package suite

import (
	"slices"

	"warren/bench/compare"
)

// All are the comparisons, in the order in which they are run. Queues are the sizes of many-queues.
func All(queues ...int) []compare.Comparison {
	return slices.Concat(throughput(), startup(), deployments(), tutorialThroughput(), queueTypes(), outages(),
		manyQueues(queues), sizes(), falseAlarms())
}
