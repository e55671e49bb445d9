package reconcile

import (
	"context"

	"warren/agent/observe"
	"warren/agent/peer"
)

// Formation makes the stack's nodes, and no others, members of the cluster. Then it publishes metrics of the
// cluster until ctx ends.
func (h *Job) Formation(ctx context.Context) {
	result, reached := h.before()
	if !reached {
		decision, _, ok := h.bringAbout(ctx)
		if !ok {
			return
		}
		result = Result{Phase: peer.Done, Notices: decision.Notices}
		if len(decision.Refusals) > 0 {
			result = Result{Phase: peer.Refused, Refusals: decision.Refusals, Notices: decision.Notices}
		}
	}
	h.reached(result)
	h.log.Info("the formation is "+string(result.Phase), "nodes", len(h.desired.Nodes))
	var nodes []string
	for _, n := range h.desired.Nodes {
		nodes = append(nodes, string(n.Name))
	}
	watched := observe.Exporter{
		RabbitMQ: h.rabbit, Agents: h.peers, Nodes: nodes, Balancers: h.desired.Balancers,
		VirtualAddress: h.desired.VirtualAddress,
	}
	watched.Watch(ctx, h.board.SetMetrics)
}
