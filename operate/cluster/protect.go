package cluster

import (
	"context"
	"fmt"
	"time"

	"warren/topology"
)

// countTimeout bounds counting the messages for a refusal, which holds without the number.
const countTimeout = 15 * time.Second

// AtStake says how many messages the cluster has, for somebody who is about to lose them: "its 120 messages".
func (c *Cluster) AtStake(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	queues, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]Queue, error) {
		return c.Queues(ctx, node)
	})
	if err != nil {
		return "its messages (no node tells how many there are)"
	}
	return atStake(queues)
}

// atStake counts the messages of queues. One that does not run has messages too, whatever the statistics say.
func atStake(queues []Queue) string {
	messages, silent := 0, 0
	for _, q := range queues {
		if q.Messages == Unknown || q.Down() || q.Replicated() && !q.HasMajority() {
			silent++
		} else {
			messages += q.Messages
		}
	}
	if silent > 0 {
		return fmt.Sprintf("its messages (%d of %d queues can't tell how many they have)", silent, len(queues))
	}
	return fmt.Sprintf("its %d messages", messages)
}
