package reconcile

import (
	"context"
	"net/netip"

	"warren/agent/plan"
)

// announceAddress tells the nodes that serve at which address this node's host is. Their containers know
// the address from when they were created, and are replaced only after this node is a member. But it
// becomes one only with its replicas of streams. For these, the node of a stream's leader connects to this
// one by its name. It does not wait for answers, which would delay the membership.
func (h *Job) announceAddress(ctx context.Context) {
	address, err := netip.ParseAddr(h.desired.Address)
	if err != nil || !address.Is4() {
		return // all nodes are on one host
	}
	self := h.desired.Self.Host()
	for _, n := range h.observer.Glance(ctx).Nodes {
		if n.Name == h.desired.Self || n.State != plan.Serving {
			continue
		}
		go func() {
			if err := h.rabbit.SetAddress(ctx, string(n.Name), self, address); err != nil {
				h.log.Warn("could not send this node's address to another node", "node", n.Name, "error", err)
			}
		}()
	}
}
