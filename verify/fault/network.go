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

// An effectCheck waits until a filter is observed to be in effect. It uses the node's sidecar, a helper
// container in the node's network namespace.
type effectCheck = func(context.Context, *sidecar, filter) error

// injectFilters installs packet filters and verifies their effect. Healing the returned Injection removes
// them.
//
// Only traffic between nodes is filtered. Clients, the load balancer and users of the management API can
// still reach every node, unless a filter names them as a peer.
func injectFilters(ctx context.Context, c *cluster.Cluster, description string, filters []filter,
	verify effectCheck) (*Injection, error) {
	injection := &Injection{Description: description}
	// inEffect makes Undo look for prematurely ended filters only once, although Undo can be called more than
	// once.
	inEffect := false
	injection.Undo = func(ctx context.Context) error {
		if inEffect {
			inEffect = false
			if unfiltered := unfilteredNodes(ctx, c, filters); len(unfiltered) > 0 {
				injection.HealingNote = fmt.Sprintf("on %s, the fault ended before it was healed, because the node had "+
					"stopped or restarted", nameList(unfiltered))
			}
		}
		// An overlapping fault can stop and restart a node at any moment. If that causes an error, retry with the
		// nodes that are running then.
		return await(ctx, networkHealTimeout, func(ctx context.Context) error {
			err := parallel.Each(filters, func(f filter) error { return clearFilters(ctx, c, f.Node) })
			if err != nil {
				return err
			}
			return parallel.Each(filters, func(f filter) error { return awaitReconnected(ctx, c, f) })
		})
	}
	return injection.apply(ctx, c, func(ctx context.Context) error {
		if err := applyFilters(ctx, c, filters, verify); err != nil {
			return err
		}
		inEffect = true
		return nil
	})
}

// applyFilters installs all filters in parallel, and returns once their effect is verified.
func applyFilters(ctx context.Context, c *cluster.Cluster, filters []filter, verify effectCheck) error {
	sidecars := make([]*sidecar, len(filters))
	var sidecarGroup errgroup.Group
	for i, f := range filters {
		sidecarGroup.Go(func() (err error) {
			sidecars[i], err = openNetworkSidecar(ctx, c, f.Node)
			return err
		})
	}
	if err := sidecarGroup.Wait(); err != nil {
		return err
	}

	// All sidecars are running before the first filter is installed.
	var group errgroup.Group
	for i, f := range filters {
		group.Go(func() error {
			if err := f.Apply(ctx, sidecars[i]); err != nil {
				return err
			}
			return verify(ctx, sidecars[i], f)
		})
	}
	return group.Wait()
}

// unfilteredNodes returns the nodes on which the filters are no longer in effect. This happens when a node
// restarts, because it gets a new network namespace. Nodes that cannot be checked are omitted.
func unfilteredNodes(ctx context.Context, c *cluster.Cluster, filters []filter) []topology.NodeOutput {
	nodes := make([]topology.NodeOutput, len(filters))
	var checks sync.WaitGroup
	for i, f := range filters {
		checks.Go(func() {
			if filtered, err := isFiltered(ctx, c, f.Node); err == nil && !filtered {
				nodes[i] = f.Node
			}
		})
	}
	checks.Wait()
	return slices.DeleteFunc(nodes, func(node topology.NodeOutput) bool { return node.Name == "" })
}

// networkHealTimeout is how long healing may take, including retries.
const networkHealTimeout = 3 * time.Minute

// awaitReconnected waits until the filter's node can reach the filter's peers again. It skips containers
// that are not running, and looks up the addresses again because they may have changed.
func awaitReconnected(ctx context.Context, c *cluster.Cluster, f filter) error {
	state, err := c.State(ctx, f.Node.Container)
	if err != nil {
		return err
	}
	if state != container.StateRunning {
		return nil
	}

	var peers []endpoint
	for _, peer := range f.Peers {
		// A peer that is not a node is the load balancer.
		containerName := haproxyContainer(c)
		if node, err := c.Node(peer.Name); err == nil {
			containerName = node.Container
		}
		if state, err := c.State(ctx, containerName); err != nil || state != container.StateRunning {
			continue
		}
		current, err := locate(ctx, c, peer.Name, containerName, peer.Port)
		if err != nil {
			return err
		}
		peers = append(peers, current)
	}
	return withSidecar(ctx, c, f.Node,
		func(s *sidecar) error { return s.AwaitReachable(ctx, f.Node.Name, peers) })
}

// verifyPartition waits until the node cannot open a connection to any of the filter's peers.
func verifyPartition(ctx context.Context, s *sidecar, f filter) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		return s.CheckUnreachable(ctx, f.Node.Name, f.Peers)
	})
}

// filterPeers applies a rule to the traffic between a node and some of its peers.
func filterPeers(ctx context.Context, c *cluster.Cluster, description string, node topology.NodeOutput,
	peers []topology.NodeOutput, rule filterRule, verify effectCheck) (*Injection, error) {
	endpoints, err := locatePeers(ctx, c, peers)
	if err != nil {
		return nil, err
	}
	return injectFilters(ctx, c, description, []filter{{Node: node, Peers: endpoints, Rule: rule}}, verify)
}

// isolate partitions a node from all its peers.
func isolate(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	node := v.nodes[0]
	return filterPeers(ctx, c, v.describe("partitioned %s from its peers"), node, peersOf(c, node), dropAll,
		verifyPartition)
}

// partitionPair partitions the first two nodes from each other, as the tutorial in docs/tutorial.md does.
// The other nodes can still reach both.
func partitionPair(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	nodes := c.Nodes()
	description := fmt.Sprintf("partitioned %s and %s from each other", nodes[0].Name, nodes[1].Name)
	return filterPeers(ctx, c, description, nodes[0], nodes[1:2], dropAll, verifyPartition)
}

// partitionRing injects Jepsen's majorities-ring partition, in which every node can reach a majority, but
// no two nodes reach the same majority.
func partitionRing(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	nodes := c.Nodes()
	var filters []filter
	for i, blocked := range blockedInRing(len(nodes)) {
		var blockedNodes []topology.NodeOutput
		for _, j := range blocked {
			blockedNodes = append(blockedNodes, nodes[j])
		}
		peers, err := locatePeers(ctx, c, blockedNodes)
		if err != nil {
			return nil, err
		}
		filters = append(filters, filter{Node: nodes[i], Peers: peers, Rule: dropAll})
	}
	return injectFilters(ctx, c, "partitioned the nodes into a ring of overlapping majorities: "+nameList(nodes),
		filters, verifyPartition)
}

// minRingNodes is the smallest number of nodes that can form a ring of different majorities.
const minRingNodes = 5

// blockedInRing returns, for each of n nodes in a ring, the indexes of the nodes that it must not reach.
// Each node reaches just enough neighbors on either side to form a majority.
func blockedInRing(n int) [][]int {
	majority := n/2 + 1
	reach := majority / 2 // the number of reachable neighbors on each side
	blocked := make([][]int, n)
	for i := range n {
		for distance := reach + 1; distance < n-reach; distance++ {
			blocked[i] = append(blocked[i], (i+distance)%n)
		}
	}
	return blocked
}

// dropOutgoing drops all packets from a node to its peers. The node still receives their packets.
func dropOutgoing(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	rule := func(peer netip.Addr) []string {
		// The second iptables rule has no -j action, so it only counts incoming packets. The check below reads
		// that count.
		return []string{fmt.Sprintf("-d %s -j DROP", peer), fmt.Sprintf("-s %s", peer)}
	}
	node := v.nodes[0]
	description := v.describe("dropped all packets from %s to its peers")
	return filterPeers(ctx, c, description, node, peersOf(c, node), rule,
		func(ctx context.Context, s *sidecar, f filter) error {
			if err := verifyPartition(ctx, s, f); err != nil {
				return err
			}
			// The peers keep sending retransmissions and connection attempts, so some packets must arrive.
			return await(ctx, effectTimeout, func(ctx context.Context) error {
				received, err := s.Count(ctx, "-s")
				if err != nil {
					return err
				}
				if received == 0 {
					return fmt.Errorf("%s receives no packets from its peers, so the loss is not one-way", node.Name)
				}
				return nil
			})
		})
}

// partitionFromLoadBalancer partitions a node from the load balancer. Its peers and other clients can still
// reach it.
func partitionFromLoadBalancer(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	balancer, err := locate(ctx, c, "the load balancer", haproxyContainer(c), topology.AMQPPort)
	if err != nil {
		return nil, err
	}
	return injectFilters(ctx, c, v.describe("partitioned %s from the load balancer"),
		[]filter{{Node: v.nodes[0], Peers: []endpoint{balancer}, Rule: dropAll}}, verifyPartition)
}

// A flapping link alternates between being down for flapDown and up for flapUp.
const (
	flapDown = 3 * time.Second
	flapUp   = 3 * time.Second
)

// flapLink repeatedly partitions a node from its peers and reconnects it.
func flapLink(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	node := v.nodes[0]
	description := v.describe("partitioned %s from its peers") +
		fmt.Sprintf(" for %s of every %s", flapDown, flapDown+flapUp)
	return filterPeers(ctx, c, description, node, peersOf(c, node), dropAll,
		func(ctx context.Context, s *sidecar, f filter) error {
			if err := verifyPartition(ctx, s, f); err != nil {
				return err
			}
			ipv4, ipv6 := rulesFor(f.Rule, f.Peers)
			downSeconds := fmt.Sprint(flapDown.Seconds())
			upSeconds := fmt.Sprint(flapUp.Seconds())
			if err := s.Launch(ctx, flapScript, ipv4, ipv6, downSeconds, upSeconds); err != nil {
				return fmt.Errorf("starting the script that flaps the link: %w", err)
			}
			// Verify one full cycle: the link must come up, and then go down again.
			if err := s.AwaitReachable(ctx, node.Name, f.Peers); err != nil {
				return err
			}
			return verifyPartition(ctx, s, f)
		})
}

// dnsTimeoutScript fails if a DNS lookup of $1 gets any response within a second. 124 is the exit status
// with which the timeout command reports that the time ran out.
const dnsTimeoutScript = `
status=0
timeout 1 getent hosts "$1" || status=$?
((status == 124)) || { echo "a DNS server responded"; exit 1; }
`

// blockDNS makes all other nodes drop the DNS queries for a node's name. Docker forwards queries for the
// name of a stopped container to the machine's DNS servers, so this simulates a machine whose DNS servers
// do not respond.
func blockDNS(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*Injection, error) {
	endpoints, err := locatePeers(ctx, c, []topology.NodeOutput{node})
	if err != nil {
		return nil, err
	}
	dropQueries := func(netip.Addr) []string { // Drop queries on arrival, so that the sender gets no error.
		return []string{fmt.Sprintf("-i lo -p udp -m string --algo bm --string %s -j DROP", node.Name)}
	}
	var filters []filter
	for _, other := range peersOf(c, node) {
		filters = append(filters, filter{Node: other, Peers: endpoints, Rule: dropQueries})
	}
	return injectFilters(ctx, c, "blocked DNS lookups of "+node.Name, filters,
		func(ctx context.Context, s *sidecar, _ filter) error {
			return await(ctx, effectTimeout, func(ctx context.Context) error {
				_, err := s.Run(ctx, dnsTimeoutScript, node.Name)
				return err
			})
		})
}
