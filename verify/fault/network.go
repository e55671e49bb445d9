package fault

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// MERGED: package network splits the network between nodes, and makes it lose, delay, double and reorder packets.

// Interfere puts filters in effect, has the caller's proof that they are, and heals them.
//
// Only what nodes say to each other is filtered: clients, the load balancer and the management API reach
// every node as before, unless a filter is for them.
func Interfere(ctx context.Context, c *cluster.Cluster, what string, filters []Filter,
	proof func(context.Context, *Sidecar, Filter) error) (Injection, error) {
	injected := &Injected{What: what}
	inEffect := false
	injected.Undo = func(ctx context.Context) error {
		if inEffect { // it may be healed again
			inEffect = false
			if over := overOn(ctx, c, filters); len(over) > 0 {
				injected.After = fmt.Sprintf("on %s, the fault ended before it was healed, because the node had "+
					"stopped or restarted", NameList(over))
			}
		}
		// Another fault may end a node at any moment, and start it again. What fails because of that is tried
		// again, with the nodes that run then.
		return Await(ctx, networkHealTimeout, func(ctx context.Context) error {
			if err := parallel.Each(filters, func(f Filter) error {
				return ClearFilters(ctx, c, f.Node)
			}); err != nil {
				return err
			}
			return parallel.Each(filters, func(f Filter) error { return reconnected(ctx, c, f) })
		})
	}
	_, err := Inject(ctx, what, func(ctx context.Context) error {
		return applyFilters(ctx, c, filters, proof)
	}, injected.Undo)
	if err != nil {
		return nil, err
	}
	inEffect = true
	return injected, nil
}

// applyFilters puts filters in effect, all together, and returns when that is proved.
func applyFilters(ctx context.Context, c *cluster.Cluster, filters []Filter,
	proof func(context.Context, *Sidecar, Filter) error) error {
	sidecars := make([]*Sidecar, len(filters))
	var opening errgroup.Group
	for i, f := range filters {
		opening.Go(func() (err error) {
			sidecars[i], err = OpenSidecar(ctx, c, f.Node)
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
			return proof(ctx, sidecars[i], f)
		})
	}
	return group.Wait()
}

// overOn returns the nodes on which filters are not in effect any more: one that was started again has a new
// network. A node that can't be looked at is left out.
func overOn(ctx context.Context, c *cluster.Cluster, filters []Filter) []topology.NodeOutput {
	over := make([]bool, len(filters))
	var looking errgroup.Group
	for i, f := range filters {
		looking.Go(func() error {
			state, err := c.State(ctx, f.Node.Container)
			if err != nil {
				return err
			}
			rules := ""
			if state == container.StateRunning || state == container.StatePaused {
				rules, err = FindFilters(ctx, c, f.Node)
			}
			over[i] = err == nil && rules == ""
			return err
		})
	}
	_ = looking.Wait()
	var nodes []topology.NodeOutput
	for i, f := range filters {
		if over[i] {
			nodes = append(nodes, f.Node)
		}
	}
	return nodes
}

// networkHealTimeout is how long healing may take. One try gives up after half a minute if a node is not reached.
const networkHealTimeout = 3 * time.Minute

// reconnected makes sure that a node reaches those it was filtered from, as far as they run. They may have
// new addresses by now.
func reconnected(ctx context.Context, c *cluster.Cluster, f Filter) (err error) {
	state, err := c.State(ctx, f.Node.Container)
	if err != nil || state != container.StateRunning {
		return err
	}
	var peers []Endpoint
	for _, peer := range f.Peers {
		containerName := c.Outputs().LoadBalancer.Container
		if node, err := c.Node(peer.Name); err == nil {
			containerName = node.Container
		}
		if state, err := c.State(ctx, containerName); err != nil || state != container.StateRunning {
			continue
		}
		now, err := Locate(ctx, c, peer.Name, containerName, peer.Port)
		if err != nil {
			return err
		}
		peers = append(peers, now)
	}
	s, err := OpenSidecar(ctx, c, f.Node)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close(context.WithoutCancel(ctx))) }()
	return s.Connected(ctx, f.Node.Name, peers)
}

// ProveCut waits until no new connection gets through, which proves a partition.
func ProveCut(ctx context.Context, s *Sidecar, f Filter) error {
	return Await(ctx, Timeout, func(ctx context.Context) error {
		return s.Separated(ctx, f.Node.Name, f.Peers)
	})
}

// IsolateLeader cuts the target queue's leader off from all its peers.
func IsolateLeader(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	return Isolate(ctx, c, leader, ", which leads "+target.Queue+",")
}

// IsolateFollower cuts a follower off from all its peers.
func IsolateFollower(ctx context.Context, c *cluster.Cluster, target Target) (
	Injection, error) {
	follower, err := FirstFollower(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return Isolate(ctx, c, follower, ", which does not lead "+target.Queue+",")
}

// Isolate cuts a node off from all its peers. Its role is what is said of it.
func Isolate(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, role string,
) (Injection, error) {
	peers, err := LocatePeers(ctx, c, PeersOf(c, node))
	if err != nil {
		return nil, err
	}
	return Interfere(ctx, c, fmt.Sprintf("cut %s%s off from its peers", node.Name, role),
		[]Filter{{Node: node, Peers: peers, Rule: DropAll}}, ProveCut)
}

// CutPair cuts the connection between the first two nodes, as the tutorial does; the others see both.
func CutPair(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	a, b := c.Nodes()[0], c.Nodes()[1]
	peers, err := LocatePeers(ctx, c, []topology.NodeOutput{b})
	if err != nil {
		return nil, err
	}
	return Interfere(ctx, c, fmt.Sprintf("cut %s and %s off from each other", a.Name, b.Name),
		[]Filter{{Node: a, Peers: peers, Rule: DropAll}}, ProveCut)
}

// CutRing leaves every node with a majority, and no two with the same one.
func CutRing(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	nodes := c.Nodes()
	var filters []Filter
	for i, unseen := range ring(len(nodes)) {
		var far []topology.NodeOutput
		for _, j := range unseen {
			far = append(far, nodes[j])
		}
		peers, err := LocatePeers(ctx, c, far)
		if err != nil {
			return nil, err
		}
		filters = append(filters, Filter{Node: nodes[i], Peers: peers, Rule: DropAll})
	}
	return Interfere(ctx, c, "left every node with a majority of its own, in a ring of "+NameList(nodes),
		filters, ProveCut)
}

// MinimumRing is the fewest nodes that have a ring of different majorities.
const MinimumRing = 5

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

// leaderAndPeers are the leader of the target queue and where the other nodes are.
func leaderAndPeers(
	ctx context.Context, c *cluster.Cluster, target Target,
) (topology.NodeOutput, []Endpoint, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return leader, nil, err
	}
	peers, err := LocatePeers(ctx, c, PeersOf(c, leader))
	return leader, peers, err
}

// LoseOneWay loses all that the leader sends to its peers; it still hears them.
func LoseOneWay(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, peers, err := leaderAndPeers(ctx, c, target)
	if err != nil {
		return nil, err
	}
	deaf := func(peer netip.Addr) []string {
		// The rule without a target does nothing but count.
		return []string{fmt.Sprintf("-d %s -j DROP", peer), fmt.Sprintf("-s %s", peer)}
	}
	return Interfere(ctx, c, fmt.Sprintf("lost all that %s, which led %s, sent to its peers", leader.Name,
		target.Queue),
		[]Filter{{Node: leader, Peers: peers, Rule: deaf}},
		func(ctx context.Context, s *Sidecar, f Filter) error {
			if err := ProveCut(ctx, s, f); err != nil {
				return err
			}
			// What arrives is repeated by peers that wait for an acknowledgement, and attempts to connect.
			return Await(ctx, Timeout, func(ctx context.Context) error {
				heard, err := s.Count(ctx, "-s")
				if err == nil && heard == 0 {
					err = fmt.Errorf("%s hears nothing from its peers, so the loss is not one-way", f.Node.Name)
				}
				return err
			})
		})
}

// CutFromLoadBalancer cuts the leader off from the load balancer; its peers and other clients reach it.
func CutFromLoadBalancer(ctx context.Context, c *cluster.Cluster, target Target) (
	Injection, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	balancer, err := Locate(ctx, c, "the load balancer", c.Outputs().LoadBalancer.Container,
		topology.AMQPPort)
	if err != nil {
		return nil, err
	}
	return Interfere(ctx, c, fmt.Sprintf("cut %s, which led %s, off from the load balancer", leader.Name,
		target.Queue),
		[]Filter{{Node: leader, Peers: []Endpoint{balancer}, Rule: DropAll}}, ProveCut)
}

// everyNode returns a filter with the same rule between all nodes that run.
func everyNode(ctx context.Context, c *cluster.Cluster, apply Rule) ([]Filter, error) {
	var filters []Filter
	for _, node := range c.Nodes() {
		state, err := c.State(ctx, node.Container)
		if err != nil {
			return nil, err
		}
		if state != container.StateRunning && state != container.StatePaused {
			continue // it has no network
		}
		peers, err := LocatePeers(ctx, c, PeersOf(c, node))
		if err != nil {
			return nil, err
		}
		if len(peers) > 0 {
			filters = append(filters, Filter{Node: node, Peers: peers, Rule: apply})
		}
	}
	if len(filters) == 0 {
		return nil, errors.New("fewer than two nodes run, so that there is no network between them")
	}
	return filters, nil
}

// linkDelay is what a packet between two nodes takes longer, each way.
const linkDelay = 100 * time.Millisecond

// queueNumber is where diverted packets wait, one netfilter queue per node.
const queueNumber = 42

// SlowDown delays all packets between all nodes.
//
// netem would do it for a whole interface, clients included, and not every kernel has it. Here the kernel
// hands the packets to netfault, in the sidecar, which hands them back when their time has come. Without it
// they pass at once.
func SlowDown(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	slow := func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -j NFQUEUE --queue-num %d --queue-bypass", peer, queueNumber)}
	}
	what := fmt.Sprintf("slowed the network between all nodes down to %s there and back", 2*linkDelay)
	return divert(ctx, c, what, slow, "delay "+linkDelay.String(),
		func(ctx context.Context, s *Sidecar, f Filter, peer Endpoint) error {
			took, err := s.Connect(ctx, peer)
			if err == nil && took < 2*linkDelay {
				err = fmt.Errorf("%s reaches %s in %s, and should need %s", f.Node.Name, peer.Name, took, 2*linkDelay)
			}
			return err
		})
}

// divert hands the packets between all nodes that a rule picks to netfault, which treats them as action says.
// It is proved towards each peer of each node.
func divert(
	ctx context.Context, c *cluster.Cluster, what string, rule Rule, action string,
	proof func(context.Context, *Sidecar, Filter, Endpoint) error,
) (Injection, error) {
	filters, err := everyNode(ctx, c, rule)
	if err != nil {
		return nil, err
	}
	return Interfere(ctx, c, what, filters, func(ctx context.Context, s *Sidecar, f Filter) error {
		err := s.Launch(ctx, `exec netfault "$1" `+action, strconv.Itoa(queueNumber))
		if err != nil {
			return fmt.Errorf("start netfault for %s: %w", f.Node.Name, err)
		}
		return Await(ctx, Timeout, func(ctx context.Context) error {
			return parallel.Each(f.Peers, func(peer Endpoint) error { return proof(ctx, s, f, peer) })
		})
	})
}

// A flapping link is cut for so long, then whole for so long, and so on.
const (
	flapCut   = 3 * time.Second
	flapWhole = 3 * time.Second
)

// FlapLink cuts the leader off from its peers and heals that, again and again.
func FlapLink(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, peers, err := leaderAndPeers(ctx, c, target)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("cut %s, which led %s, off from its peers for %s of every %s",
		leader.Name, target.Queue, flapCut, flapCut+flapWhole)
	return Interfere(ctx, c, what, []Filter{{Node: leader, Peers: peers, Rule: DropAll}},
		func(ctx context.Context, s *Sidecar, f Filter) error {
			if err := ProveCut(ctx, s, f); err != nil {
				return err
			}
			ipv4, ipv6 := RulesFor(f.Rule, f.Peers)
			seconds := func(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }
			if err := s.Launch(ctx, FlapScript, ipv4, ipv6, seconds(flapCut), seconds(flapWhole)); err != nil {
				return fmt.Errorf("start flapping: %w", err)
			}
			if err := s.Connected(ctx, f.Node.Name, f.Peers); err != nil {
				return err
			}
			return ProveCut(ctx, s, f)
		})
}
