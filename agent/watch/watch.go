// Package watch has the agents' own metrics of queues. RabbitMQ's metrics are sums over all queues, and do
// not say which one has a problem.
package watch

import (
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"time"

	"warren/agent/peer"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// lookInterval is between two looks, if they take little.
	lookInterval = 15 * time.Second
	// answerTimeout bounds what nodes are asked first, and then each list of queues. A list of 10,000 takes
	// RabbitMQ 4.3 about a second. If a node is frozen, the others answer when they count it as gone, after 6 s.
	// Together with lookInterval it is less than the 30 s that alerts about queues wait: what a single look has
	// seen may be over, and must not fire one.
	answerTimeout = 10 * time.Second
	// longestList bounds a list where all nodes answer and none lists its queues in time.
	longestList = 2 * time.Minute
	// pauseForLook bounds the share of time that nodes list their queues, so that those with many are asked less
	// often. When something is wrong, it matters more to notice how that goes on.
	pauseForLook, pauseWhenWrong = 50, 5
	// longestPause bounds the pause, however long the lists take.
	longestPause = 3 * time.Minute
)

// pause is how long to wait after a look. If something is newly wrong, the next look comes soon, because one
// look alone must not fire an alert.
func pause(seen, before sight) time.Duration {
	share := time.Duration(pauseForLook)
	switch now, was := seen.wrong, before.wrong; {
	case now.withoutLeader > 0 && was.withoutLeader == 0, now.down > 0 && was.down == 0,
		seen.isWrong() && !before.isWrong():
		return lookInterval
	case seen.isWrong():
		share = pauseWhenWrong
	}
	return max(lookInterval, min(share*seen.took, longestPause))
}

// RabbitMQ is what is asked; [rabbitmq.Client] answers.
type RabbitMQ interface {
	// GrantPermissions lists the virtual hosts, and lets the agent's user see what is in all of them.
	GrantPermissions(ctx context.Context, node string) ([]string, error)
	Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error)
	Certificates(ctx context.Context, host string, port int) ([]*x509.Certificate, error)
}

// Agents are those of the nodes; [peer.Client] answers.
type Agents interface {
	Status(ctx context.Context, host string) (peer.Status, error)
}

// Exporter is what is watched.
type Exporter struct {
	RabbitMQ RabbitMQ
	Agents   Agents
	// Nodes are the nodes' Erlang names.
	Nodes []string
	// Balancers are the addresses of the load balancers by their names; none in a stack without TLS.
	Balancers map[string]string
	// VirtualAddress is where AMQP clients find one of the load balancers; empty if there is no such address.
	VirtualAddress string
}

// Watch looks at the cluster repeatedly, and publishes what it sees until ctx ends. It publishes nothing
// about what it can't see, because unknown is not zero.
func (c Exporter) Watch(ctx context.Context, put func([]peer.Gauge)) {
	var mu sync.Mutex
	var queues, address []peer.Gauge
	publish := func(part *[]peer.Gauge, gauges []peer.Gauge) {
		mu.Lock()
		defer mu.Unlock()
		*part = gauges
		put(slices.Concat(queues, address))
	}
	var watching sync.WaitGroup
	watching.Go(func() { c.watchAddress(ctx, func(gauges []peer.Gauge) { publish(&address, gauges) }) })
	defer watching.Wait()

	var before sight
	listTimeout := answerTimeout
	for ctx.Err() == nil {
		gauges, seen := c.look(ctx, time.Now(), listTimeout)
		if ctx.Err() != nil {
			return
		}
		if !seen.known && !seen.silent {
			listTimeout = min(2*listTimeout, longestList)
		}
		publish(&queues, gauges)
		_ = wait.Sleep(ctx, pause(seen, before)) // the loop sees that ctx has ended
		before = seen
	}
}

// look looks once at queues and certificates.
func (c Exporter) look(ctx context.Context, now time.Time, listTimeout time.Duration) ([]peer.Gauge, sight) {
	var gauges, certificates []peer.Gauge
	var looking sync.WaitGroup
	looking.Go(func() { certificates = c.lookAtCertificates(ctx) })
	seen := c.lookAtQueues(ctx, listTimeout)
	looking.Wait()
	if seen.known {
		gauges = append(queueGauges(seen.wrong, now), leaderGauges(seen.infos, c.Nodes)...)
	}
	return append(gauges, certificates...), seen
}

// sight is what was seen of the queues.
type sight struct {
	known bool
	infos []rabbitmq.Queue
	wrong queues
	// silent tells that a node does not answer.
	silent bool
	// took is how long the nodes needed that have listed their queues.
	took time.Duration
}

func (s sight) isWrong() bool { return s.silent || s.wrong != (queues{}) }

// lookAtQueues lists the queues, and counts what is wrong with them. If a node sees something wrong, the
// others are asked too, and the one that sees most counts.
func (c Exporter) lookAtQueues(ctx context.Context, listTimeout time.Duration) sight {
	states := c.ask(ctx)
	best := sight{silent: len(states.answering)+len(states.withoutQueues) < len(c.Nodes)}
	for _, node := range states.answering {
		start := time.Now()
		listing, cancel := context.WithTimeout(ctx, listTimeout)
		infos, err := c.RabbitMQ.Queues(listing, node)
		cancel()
		if err != nil {
			continue
		}
		best.took += time.Since(start)
		if wrong := count(infos, states, len(c.Nodes)); !best.known || wrong.better(best.wrong) {
			best.known, best.infos, best.wrong = true, infos, wrong
		}
		if best.wrong.withoutLeader+best.wrong.down == 0 {
			break
		}
	}
	return best
}

// nodeStates names the nodes that are in some states.
type nodeStates struct{ answering, booting, withoutQueues []string }

// ask finds out how the nodes are. It asks all at the same time, because each one that is frozen takes as
// long as it may.
func (c Exporter) ask(ctx context.Context) nodeStates {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answers, told := make([]bool, len(c.Nodes)), make([]peer.Node, len(c.Nodes))
	var all sync.WaitGroup
	for i, node := range c.Nodes {
		all.Go(func() {
			if status, err := c.Agents.Status(ctx, topology.HostOfNode(node)); err == nil && status.Node != nil {
				told[i] = *status.Node
			}
			if told[i].WithoutQueues {
				return // it refuses every user
			}
			_, err := c.RabbitMQ.GrantPermissions(ctx, node)
			answers[i] = err == nil
		})
	}
	all.Wait()
	var states nodeStates
	for i, node := range c.Nodes {
		if answers[i] {
			states.answering = append(states.answering, node)
		}
		if told[i].Booting {
			states.booting = append(states.booting, node)
		}
		if told[i].WithoutQueues {
			states.withoutQueues = append(states.withoutQueues, node)
		}
	}
	return states
}

func queueGauges(c queues, now time.Time) []peer.Gauge {
	return []peer.Gauge{
		{Name: "warren_queues_without_leader", Value: float64(c.withoutLeader),
			Help: "Quorum queues and streams without a majority of their replicas."},
		{Name: "warren_queues_down", Value: float64(c.down), Help: "Classic queues that do not run."},
		{Name: "warren_queues_lacking_replicas", Value: float64(c.lackReplicas),
			Help: "Quorum queues and streams with fewer replicas than they were declared with."},
		{Name: "warren_queues_with_offline_replicas", Value: float64(c.replicasOffline),
			Help: "Quorum queues and streams that have a leader, and replicas that do not take part."},
		{Name: "warren_queues_seen_seconds", Value: float64(now.Unix()),
			Help: "When the queues were looked at."},
	}
}

// leaderGauges tell how the leaders of quorum queues are spread over the nodes.
func leaderGauges(infos []rabbitmq.Queue, nodes []string) []peer.Gauge {
	led := map[string]int{}
	for _, q := range infos {
		if q.Type == topology.QuorumQueue {
			led[q.Leader]++
		}
	}
	var gauges []peer.Gauge
	for _, node := range nodes {
		gauges = append(gauges, peer.Gauge{
			Name: "warren_quorum_queues_led", Help: "Quorum queues that a node leads.",
			Label: "node", LabelValue: topology.HostOfNode(node), Value: float64(led[node]),
		})
	}
	return gauges
}

// lookAtCertificates looks at the certificates of nodes and load balancers. Without TLS they have none.
func (c Exporter) lookAtCertificates(ctx context.Context) []peer.Gauge {
	if len(c.Balancers) == 0 {
		return nil
	}
	ends := make([]time.Time, len(c.Nodes)+len(c.Balancers))
	var names []string
	var all sync.WaitGroup
	at := func(name, host string, port int) {
		i := len(names)
		names = append(names, name)
		all.Go(func() { ends[i] = c.certificateEnds(ctx, host, port) })
	}
	for _, node := range c.Nodes {
		at(topology.HostOfNode(node), topology.HostOfNode(node), topology.AMQPTLSPort)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Balancers)) {
		at(name, c.Balancers[name], topology.BalancerMetricsTLSPort) // other hosts reach this one
	}
	all.Wait()
	var gauges []peer.Gauge
	for i, name := range names {
		if ends[i].IsZero() {
			continue
		}
		gauges = append(gauges, peer.Gauge{
			Name: "warren_certificate_ends_seconds", Label: "host", LabelValue: name, Value: float64(ends[i].Unix()),
			Help: "When the certificate of a host ends, or one between it and the authority's.",
		})
	}
	return gauges
}

// certificateEnds is when the first of the certificates ends that are presented at a port; zero if none was
// seen.
func (c Exporter) certificateEnds(ctx context.Context, host string, port int) time.Time {
	var ends time.Time
	presented, err := c.RabbitMQ.Certificates(ctx, host, port)
	if err != nil {
		return ends
	}
	for _, p := range presented {
		if ends.IsZero() || p.NotAfter.Before(ends) {
			ends = p.NotAfter
		}
	}
	return ends
}
