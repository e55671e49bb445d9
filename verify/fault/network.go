package fault

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// A proof returns when a filter is seen to be in effect, from the sidecar of its node.
type proof = func(context.Context, *sidecar, filter) error

// interfere puts filters in effect, has the caller's proof that they are, and heals them.
//
// Only what nodes say to each other is filtered: clients, the load balancer and the management API reach
// every node as before, unless a filter is for them.
func interfere(ctx context.Context, c *cluster.Cluster, what string, filters []filter,
	prove proof) (*Injection, error) {
	injected := &Injection{What: what}
	inEffect := false
	injected.Undo = func(ctx context.Context) error {
		if inEffect { // it may be healed again
			inEffect = false
			if over := unfilteredNodes(ctx, c, filters); len(over) > 0 {
				injected.Aftermath = fmt.Sprintf("on %s, the fault ended before it was healed, because the node had "+
					"stopped or restarted", nameList(over))
			}
		}
		// Another fault may end a node at any moment, and start it again. What fails because of that is tried
		// again, with the nodes that run then.
		return await(ctx, networkHealTimeout, func(ctx context.Context) error {
			if err := parallel.Each(filters, func(f filter) error {
				return clearFilters(ctx, c, f.Node)
			}); err != nil {
				return err
			}
			return parallel.Each(filters, func(f filter) error { return awaitReconnected(ctx, c, f) })
		})
	}
	return injected.by(ctx, func(ctx context.Context) error {
		err := applyFilters(ctx, c, filters, prove)
		inEffect = err == nil
		return err
	})
}

// applyFilters puts filters in effect, all together, and returns when that is proved.
func applyFilters(ctx context.Context, c *cluster.Cluster, filters []filter,
	prove proof) error {
	sidecars := make([]*sidecar, len(filters))
	var opening errgroup.Group
	for i, f := range filters {
		opening.Go(func() (err error) {
			sidecars[i], err = openSidecar(ctx, c, f.Node)
			return err
		})
	}
	if err := opening.Wait(); err != nil {
		return err
	}
	// All are open before the first filter is set.
	var group errgroup.Group
	for i, f := range filters {
		group.Go(func() error {
			if err := f.Apply(ctx, sidecars[i]); err != nil {
				return err
			}
			return prove(ctx, sidecars[i], f)
		})
	}
	return group.Wait()
}

// unfilteredNodes returns the nodes on which filters are not in effect any more: one that was started again
// has a new network. A node that can't be looked at is left out.
func unfilteredNodes(ctx context.Context, c *cluster.Cluster, filters []filter) []topology.NodeOutput {
	nodes := make([]topology.NodeOutput, len(filters))
	var looking sync.WaitGroup
	for i, f := range filters {
		looking.Go(func() {
			if filtered, err := isFiltered(ctx, c, f.Node); err == nil && !filtered {
				nodes[i] = f.Node
			}
		})
	}
	looking.Wait()
	return slices.DeleteFunc(nodes, func(node topology.NodeOutput) bool { return node.Name == "" })
}

// networkHealTimeout is how long healing may take. One try gives up after half a minute if a node is not
// reached.
const networkHealTimeout = 3 * time.Minute

// awaitReconnected makes sure that a node reaches those it was filtered from, as far as they run. They may
// have new addresses by now.
func awaitReconnected(ctx context.Context, c *cluster.Cluster, f filter) error {
	state, err := c.State(ctx, f.Node.Container)
	if err != nil || state != container.StateRunning {
		return err
	}
	var peers []endpoint
	for _, peer := range f.Peers {
		containerName := haproxy(c)
		if node, err := c.Node(peer.Name); err == nil {
			containerName = node.Container
		}
		if state, err := c.State(ctx, containerName); err != nil || state != container.StateRunning {
			continue
		}
		now, err := locate(ctx, c, peer.Name, containerName, peer.Port)
		if err != nil {
			return err
		}
		peers = append(peers, now)
	}
	return inSidecar(ctx, c, f.Node, func(s *sidecar) error { return s.Connected(ctx, f.Node.Name, peers) })
}

// proveCut waits until no new connection gets through, which proves a partition.
func proveCut(ctx context.Context, s *sidecar, f filter) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		return s.Separated(ctx, f.Node.Name, f.Peers)
	})
}

// filterPeers puts a rule in effect between a node and some of its peers.
func filterPeers(ctx context.Context, c *cluster.Cluster, what string, node topology.NodeOutput,
	peers []topology.NodeOutput, rule filterRule, prove proof) (*Injection, error) {
	located, err := locatePeers(ctx, c, peers)
	if err != nil {
		return nil, err
	}
	return interfere(ctx, c, what, []filter{{Node: node, Peers: located, Rule: rule}}, prove)
}

// isolate cuts a node off from all its peers.
func isolate(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	node := v.nodes[0]
	return filterPeers(ctx, c, v.say("cut %s off from its peers"), node, peersOf(c, node), dropAll, proveCut)
}

// cutPair cuts the connection between the first two nodes, as the tutorial does; the others see both.
func cutPair(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	nodes := c.Nodes()
	what := fmt.Sprintf("cut %s and %s off from each other", nodes[0].Name, nodes[1].Name)
	return filterPeers(ctx, c, what, nodes[0], nodes[1:2], dropAll, proveCut)
}

// cutRing leaves every node with a majority, and no two with the same one.
func cutRing(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	nodes := c.Nodes()
	var filters []filter
	for i, unseen := range ring(len(nodes)) {
		var far []topology.NodeOutput
		for _, j := range unseen {
			far = append(far, nodes[j])
		}
		peers, err := locatePeers(ctx, c, far)
		if err != nil {
			return nil, err
		}
		filters = append(filters, filter{Node: nodes[i], Peers: peers, Rule: dropAll})
	}
	return interfere(ctx, c, "left every node with a majority of its own, in a ring of "+nameList(nodes),
		filters, proveCut)
}

// minimumRing is the fewest nodes that have a ring of different majorities.
const minimumRing = 5

// ring returns, for each of n nodes in a ring, those it must not see: it sees as many neighbours on either
// side as it needs for a majority.
func ring(n int) [][]int {
	majority := n/2 + 1
	reach := majority / 2 // on either side, beside itself
	unseen := make([][]int, n)
	for i := range n {
		for distance := reach + 1; distance < n-reach; distance++ {
			unseen[i] = append(unseen[i], (i+distance)%n)
		}
	}
	return unseen
}

// loseOneWay loses all that a node sends to its peers; it still hears them.
func loseOneWay(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	mute := func(peer netip.Addr) []string {
		// The rule without a target does nothing but count.
		return []string{fmt.Sprintf("-d %s -j DROP", peer), fmt.Sprintf("-s %s", peer)}
	}
	node := v.nodes[0]
	return filterPeers(ctx, c, v.say("lost all that %s sent to its peers"), node, peersOf(c, node), mute,
		func(ctx context.Context, s *sidecar, f filter) error {
			if err := proveCut(ctx, s, f); err != nil {
				return err
			}
			// What arrives is repeated by peers that wait for an acknowledgement, and attempts to connect.
			return await(ctx, effectTimeout, func(ctx context.Context) error {
				heard, err := s.Count(ctx, "-s")
				if err == nil && heard == 0 {
					err = fmt.Errorf("%s hears nothing from its peers, so the loss is not one-way", node.Name)
				}
				return err
			})
		})
}

// cutFromLoadBalancer cuts a node off from the load balancer; its peers and other clients reach it.
func cutFromLoadBalancer(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	balancer, err := locate(ctx, c, "the load balancer", haproxy(c), topology.AMQPPort)
	if err != nil {
		return nil, err
	}
	return interfere(ctx, c, v.say("cut %s off from the load balancer"),
		[]filter{{Node: v.nodes[0], Peers: []endpoint{balancer}, Rule: dropAll}}, proveCut)
}

// A flapping link is cut for so long, then whole for so long, and so on.
const (
	flapCut   = 3 * time.Second
	flapWhole = 3 * time.Second
)

// flapLink cuts a node off from its peers and heals that, again and again.
func flapLink(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	node := v.nodes[0]
	what := v.say("cut %s off from its peers") + fmt.Sprintf(" for %s of every %s", flapCut, flapCut+flapWhole)
	return filterPeers(ctx, c, what, node, peersOf(c, node), dropAll,
		func(ctx context.Context, s *sidecar, f filter) error {
			if err := proveCut(ctx, s, f); err != nil {
				return err
			}
			ipv4, ipv6 := rulesFor(f.Rule, f.Peers)
			cut, whole := fmt.Sprint(flapCut.Seconds()), fmt.Sprint(flapWhole.Seconds())
			if err := s.Launch(ctx, flapScript, ipv4, ipv6, cut, whole); err != nil {
				return fmt.Errorf("start flapping: %w", err)
			}
			if err := s.Connected(ctx, node.Name, f.Peers); err != nil {
				return err
			}
			return proveCut(ctx, s, f)
		})
}

// silentScript fails if there is an answer to the question for the address of $1 within a second.
const silentScript = `
status=0
timeout 1 getent hosts "$1" || status=$?
((status == 124)) || { echo "a name server answers"; exit 1; }
`

// hideName leaves the other nodes without an answer when they ask for a node's address. So it is where the
// machine's name servers do not answer: Docker asks them for the names of containers that do not run.
func hideName(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*Injection, error) {
	hidden, err := locatePeers(ctx, c, []topology.NodeOutput{node})
	if err != nil {
		return nil, err
	}
	questions := func(netip.Addr) []string { // they are lost where they arrive; who sends them notices nothing
		return []string{fmt.Sprintf("-i lo -p udp -m string --algo bm --string %s -j DROP", node.Name)}
	}
	var filters []filter
	for _, other := range peersOf(c, node) {
		filters = append(filters, filter{Node: other, Peers: hidden, Rule: questions})
	}
	return interfere(ctx, c, "hid the address of "+node.Name, filters,
		func(ctx context.Context, s *sidecar, _ filter) error {
			return await(ctx, effectTimeout, func(ctx context.Context) error {
				_, err := s.Run(ctx, silentScript, node.Name)
				return err
			})
		})
}
