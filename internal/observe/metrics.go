package observe

import (
	"context"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
	"warren/topology/certificate"
)

const (
	// pollInterval is between two polls, if they take little.
	pollInterval = 15 * time.Second
	// answerTimeout bounds what nodes are asked first, and then each list of queues. A list of 10,000 takes
	// RabbitMQ 4.3 about a second. If a node is frozen, the others answer when they count it as gone, after 6 s.
	// Together with pollInterval it is less than the 30 s that alerts about queues wait: what a single poll has
	// seen may be over, and must not fire one.
	answerTimeout = 10 * time.Second
	// maxListTimeout bounds a list where all nodes answer and none lists its queues in time.
	maxListTimeout = 2 * time.Minute
	// pauseWhenWell bounds the share of time that nodes list their queues, so that those with many are asked
	// less often. When something is wrong, it matters more to notice how that goes on.
	pauseWhenWell, pauseWhenWrong = 50, 5
	// maxPause bounds the pause, however long the lists take.
	maxPause = 3 * time.Minute
)

var (
	queuesWithoutLeader = newGauge("warren_queues_without_leader",
		"Quorum queues and streams without a majority of their replicas.")
	queuesDown            = newGauge("warren_queues_down", "Classic queues that do not run.")
	queuesLackingReplicas = newGauge("warren_queues_lacking_replicas",
		"Quorum queues and streams with fewer replicas than they were declared with.")
	queuesWithOfflineReplicas = newGauge("warren_queues_with_offline_replicas",
		"Quorum queues and streams that have a leader, and replicas that do not take part.")
	queuesSeen      = newGauge("warren_queues_seen_seconds", "When the queues were looked at.")
	queuesLed       = newGauge("warren_quorum_queues_led", "Quorum queues that a node leads.", "node")
	certificateEnds = newGauge("warren_certificate_ends_seconds",
		"When the certificate of a host ends, or one between it and the authority's.", "host")
	certificateWarning = newGauge("warren_certificate_warning_seconds",
		"When the certificate of a host is so close to its expiry that a renewal is overdue.", "host")
	taskBegan = newGauge("warren_task_last_success_seconds",
		"When the last successful run of a routine task began.", "task")
	taskDue = newGauge("warren_task_due_seconds", "When the next successful run of a task is overdue.", "task")

	virtualAddressAnswers = newGauge("warren_virtual_address_answers",
		"Whether a load balancer takes clients at the virtual address.")
)

// newGauge returns a function that makes the samples of a gauge.
func newGauge(
	name, help string, labels ...string,
) func(value int64, labelValues ...string) prometheus.Metric {
	desc := prometheus.NewDesc(name, help, labels, nil)
	return func(value int64, labelValues ...string) prometheus.Metric {
		return prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labelValues...)
	}
}

// Exporter makes the agents' own metrics of a cluster. RabbitMQ's metrics are sums over all queues, and do
// not say which one has a problem. It runs for as long as the cluster does, so it reads no more than the list
// of queues.
type Exporter struct {
	// RabbitMQ is what is asked; [rabbitmq.Client] answers.
	RabbitMQ interface {
		GrantPermissions(ctx context.Context, node string) error
		Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error)
		Certificates(ctx context.Context, host string, port int) ([]*x509.Certificate, error)
		Tasks(ctx context.Context, node string) (map[topology.Task]rabbitmq.TaskRecord, error)
	}
	Agents Peers
	// Nodes are the nodes' Erlang names.
	Nodes []string
	// Balancers are the addresses of the load balancers by their names; none in a stack without TLS.
	Balancers map[string]string
	// VirtualAddress is where AMQP clients find one of the load balancers; empty if there is no such address.
	VirtualAddress string
}

// Watch polls the cluster, and publishes what it sees until ctx ends. It publishes nothing about what it
// can't see, because unknown is not zero.
func (e Exporter) Watch(ctx context.Context, publish func([]prometheus.Metric)) {
	var mu sync.Mutex
	var cluster, address []prometheus.Metric
	update := func(part *[]prometheus.Metric, metrics ...prometheus.Metric) {
		mu.Lock()
		defer mu.Unlock()
		*part = metrics
		publish(slices.Concat(cluster, address))
	}
	var watching sync.WaitGroup
	watching.Go(func() { e.watchAddress(ctx, func(m prometheus.Metric) { update(&address, m) }) })
	defer watching.Wait()

	var before census
	listTimeout := answerTimeout
	for ctx.Err() == nil {
		metrics, latest := e.poll(ctx, time.Now(), listTimeout)
		if ctx.Err() != nil {
			return
		}
		if !latest.known && !latest.silent {
			listTimeout = min(2*listTimeout, maxListTimeout)
		}
		update(&cluster, metrics...)
		_ = wait.Sleep(ctx, pause(latest, before)) // the loop sees that ctx has ended
		before = latest
	}
}

// pause returns how long to wait after a poll. If something is newly wrong, the next poll comes soon, because
// one poll alone must not fire an alert.
func pause(latest, before census) time.Duration {
	share := time.Duration(pauseWhenWell)
	switch now, was := latest.wrong, before.wrong; {
	case now.withoutLeader > 0 && was.withoutLeader == 0, now.down > 0 && was.down == 0,
		latest.isWrong() && !before.isWrong():
		return pollInterval
	case latest.isWrong():
		share = pauseWhenWrong
	}
	return max(pollInterval, min(share*latest.took, maxPause))
}

// poll reads queues and certificates once.
func (e Exporter) poll(
	ctx context.Context, now time.Time, listTimeout time.Duration,
) ([]prometheus.Metric, census) {
	var metrics []prometheus.Metric
	var reading sync.WaitGroup
	reading.Go(func() { metrics = e.certificates(ctx) })
	c := e.takeCensus(ctx, listTimeout)
	reading.Wait()
	if c.known {
		metrics = append(metrics, queuesWithoutLeader(c.wrong.withoutLeader), queuesDown(c.wrong.down),
			queuesLackingReplicas(c.wrong.lackReplicas), queuesWithOfflineReplicas(c.wrong.replicasOffline),
			queuesSeen(now.Unix()))
		for _, node := range e.Nodes {
			metrics = append(metrics, queuesLed(c.led[node], topology.HostOfNode(node)))
		}
		metrics = append(metrics, e.tasks(ctx, c.source)...)
	}
	return metrics, c
}

// tasks queries a node for the records of the routine tasks.
func (e Exporter) tasks(ctx context.Context, node string) (metrics []prometheus.Metric) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	records, err := e.RabbitMQ.Tasks(ctx, node)
	if err != nil {
		return nil // Unknown is not zero.
	}
	for task, record := range records {
		if !record.Began.IsZero() {
			metrics = append(metrics, taskBegan(record.Began.Unix(), string(task)))
		}
		if !record.Due.IsZero() {
			metrics = append(metrics, taskDue(record.Due.Unix(), string(task)))
		}
	}
	return metrics
}

// census is what one poll has found of the queues.
type census struct {
	known bool
	// source is the node whose list counts.
	source string
	wrong  tally
	// led counts the quorum queues by the node that leads them.
	led map[string]int64
	// silent reports that a node does not answer.
	silent bool
	// took is how long the nodes needed that have listed their queues.
	took time.Duration
}

func (c census) isWrong() bool { return c.silent || c.wrong != (tally{}) }

// tally counts the queues that something is wrong with.
type tally struct{ withoutLeader, down, lackReplicas, replicasOffline int64 }

func (t tally) unavailable() int64 { return t.withoutLeader + t.down }

// add counts a queue of a cluster with so many nodes.
func (t *tally) add(info rabbitmq.Queue, nodes int) {
	q := listedQueue(info)
	switch {
	case q.Exclusive: // it goes with its client
		return
	case q.Down():
		t.down++
	case !q.Replicated(), len(q.Replicas) == 0 && info.State.Runs(): // 3.10 lists no replicas of a stream
		return
	case !q.HasLeader():
		t.withoutLeader++
	case len(q.Offline()) > 0:
		t.replicasOffline++
	}
	if q.MissingReplicas(nodes) > 0 {
		t.lackReplicas++
	}
}

// takeCensus lists the queues, and counts what is wrong with them. If a node sees queues that are
// unavailable, the others are asked too, and the one that sees fewest counts: a node that is cut off takes
// the replicas on other nodes for gone.
func (e Exporter) takeCensus(ctx context.Context, listTimeout time.Duration) census {
	probes, answering := e.probe(ctx)
	var best census
	for _, node := range e.Nodes {
		best.silent = best.silent || !slices.Contains(answering, node) && !probes[node].WithoutQueues()
	}
	for _, node := range answering {
		start := time.Now()
		listing, cancel := context.WithTimeout(ctx, listTimeout)
		listed, err := e.RabbitMQ.Queues(listing, node)
		cancel()
		if err != nil {
			continue
		}
		best.took += time.Since(start)
		wrong, led := tally{}, map[string]int64{}
		for _, q := range listed {
			if q.Type == topology.QuorumQueue { // streams need no Raft
				q.Online = onlineReplicas(q, probes)
				led[q.Leader]++
			}
			wrong.add(q, len(e.Nodes))
		}
		if !best.known || wrong.unavailable() < best.wrong.unavailable() {
			best.known, best.source, best.wrong, best.led = true, node, wrong, led
		}
		if best.wrong.unavailable() == 0 {
			break
		}
	}
	return best
}

// onlineReplicas corrects a list, which has a replica as online while its node is up. Those on nodes that run
// without their queues are left out, and a leader on a node that boots is added.
func onlineReplicas(q rabbitmq.Queue, probes map[string]Probe) []string {
	q.Online = slices.DeleteFunc(slices.Clone(q.Online),
		func(n string) bool { return probes[n].WithoutQueues() })
	// Without a majority, it may be the leader of long ago.
	if probes[q.Leader].booting() && listedGroup(q).HasMajority() {
		return append(q.Online, q.Leader)
	}
	return q.Online
}

// probe asks the nodes' agents, and finds the nodes whose management API answers. It asks all at the same
// time, because each one that is frozen takes as long as it may.
func (e Exporter) probe(ctx context.Context) (probes map[string]Probe, answering []string) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	all, answers := make([]Probe, len(e.Nodes)), make([]bool, len(e.Nodes))
	var probing sync.WaitGroup
	for i, node := range e.Nodes {
		probing.Go(func() {
			if status, err := e.Agents.Status(ctx, topology.HostOfNode(node)); err == nil {
				all[i].Agent = &status
			}
			// A node without its queues refuses every user.
			answers[i] = !all[i].WithoutQueues() && e.RabbitMQ.GrantPermissions(ctx, node) == nil
		})
	}
	probing.Wait()
	probes = map[string]Probe{}
	for i, node := range e.Nodes {
		if probes[node] = all[i]; answers[i] {
			answering = append(answering, node)
		}
	}
	return probes, answering
}

// certificates reads when the certificates of nodes and load balancers expire. Without TLS they have none.
func (e Exporter) certificates(ctx context.Context) (metrics []prometheus.Metric) {
	if len(e.Balancers) == 0 {
		return nil
	}
	var mu sync.Mutex
	var reading sync.WaitGroup
	read := func(name, host string, port int) {
		reading.Go(func() {
			if chain, err := e.RabbitMQ.Certificates(ctx, host, port); err == nil && len(chain) > 0 {
				mu.Lock()
				defer mu.Unlock()
				metrics = append(metrics, certificateEnds(rabbitmq.Expiry(chain).Unix(), name),
					certificateWarning(certificate.WarningTime(chain).Unix(), name))
			}
		})
	}
	for _, node := range e.Nodes {
		read(topology.HostOfNode(node), topology.HostOfNode(node), topology.AMQPTLSPort)
	}
	for name, host := range e.Balancers {
		read(name, host, topology.BalancerMetricsTLSPort) // other hosts reach this one
	}
	reading.Wait()
	return metrics
}

// watchAddress tries the virtual address repeatedly, and publishes whether a load balancer takes clients
// there. It publishes nothing until the address has answered once: a firewall on the host may refuse this
// container, and let clients in.
func (e Exporter) watchAddress(ctx context.Context, publish func(prometheus.Metric)) {
	reached := false
	for e.VirtualAddress != "" && ctx.Err() == nil {
		switch {
		case e.addressAnswers(ctx):
			reached = true
			publish(virtualAddressAnswers(1))
		case reached && ctx.Err() == nil:
			publish(virtualAddressAnswers(0))
		}
		_ = wait.Sleep(ctx, pollInterval) // the loop sees that ctx has ended
	}
}

func (e Exporter) addressAnswers(ctx context.Context) bool {
	conn, err := (&net.Dialer{Timeout: answerTimeout}).DialContext(ctx, "tcp", e.VirtualAddress)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
