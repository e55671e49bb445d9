package fault

import (
	"context"
	"fmt"
	"net/netip"

	"warren/operate/cluster"
	"warren/topology"
)

// silentScript fails if there is an answer to the question for the address of $1 within a second.
const silentScript = `
status=0
timeout 1 getent hosts "$1" || status=$?
((status == 124)) || { echo "a name server answers"; exit 1; }
`

// HideName leaves the other nodes without an answer when they ask for a node's address. So it is where the
// machine's name servers do not answer: Docker asks them for the names of containers that do not run.
func HideName(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (Injection, error) {
	hidden, err := LocatePeers(ctx, c, []topology.NodeOutput{node})
	if err != nil {
		return nil, err
	}
	questions := func(netip.Addr) []string { // they are lost where they arrive; who sends them notices nothing
		return []string{fmt.Sprintf("-i lo -p udp -m string --algo bm --string %s -j DROP", node.Name)}
	}
	var filters []Filter
	for _, other := range PeersOf(c, node) {
		filters = append(filters, Filter{Node: other, Peers: hidden, Rule: questions})
	}
	return Interfere(ctx, c, "hid the address of "+node.Name, filters,
		func(ctx context.Context, s *Sidecar, _ Filter) error {
			return Await(ctx, Timeout, func(ctx context.Context) error {
				_, err := s.Run(ctx, silentScript, node.Name)
				return err
			})
		})
}
