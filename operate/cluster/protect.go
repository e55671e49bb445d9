package cluster

import (
	"context"
	"fmt"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/topology"
)

// countTimeout bounds counting the messages for a refusal, which holds without the number.
const countTimeout = 15 * time.Second

// AtStake says how many messages the cluster has, for somebody who is about to lose them: "its 120 messages".
func (c *Cluster) AtStake(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	overview, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (*rabbithole.Overview, error) {
		return c.Management(ctx, node).Overview()
	})
	if err != nil {
		return "its messages (no node tells how many there are)"
	}
	return fmt.Sprintf("its %d messages", overview.QueueTotals.Messages)
}
