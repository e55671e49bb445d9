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
	// pollInterval is the shortest time between two polls.
	pollInterval = 15 * time.Second
	// responseTimeout limits the initial probe of the nodes, and then each request for the list of queues.
	// RabbitMQ 4.3 lists 10,000 queues in about a second. If a node is frozen, the other nodes respond once
	// they consider it down, which takes 6 s.
	//
	// The sum of responseTimeout and pollInterval is less than the 30 s that the queue alerts wait before they
	// fire. A problem seen by a single poll may already be over, and must not fire an alert.
	responseTimeout = 10 * time.Second
	// maxListTimeout is the upper limit for the list timeout, which grows when all nodes respond but none
	// lists its queues in time.
	maxListTimeout = 2 * time.Minute
	// healthyPauseFactor and unhealthyPauseFactor give the pause after a poll as a multiple of the time spent
	// listing queues, so that clusters with many queues are polled less often. The pause is shorter while
	// there is a problem, because it is then more important to notice changes.
	healthyPauseFactor, unhealthyPauseFactor = 50, 5
	// maxPause is the longest time between two polls, however long the listing takes.
	maxPause = 3 * time.Minute
)

var (
	queuesWithoutLeader = newGauge("warren_queues_without_leader",
		"Quorum queues and streams without a majority of their replicas.")
	queuesDown            = newGauge("warren_queues_down", "Classic queues that are not running.")
	queuesMissingReplicas = newGauge("warren_queues_under_replicated",
		"Quorum queues and streams with fewer replicas than they were declared with.")
	queuesWithOfflineReplicas = newGauge("warren_queues_with_offline_replicas",
		"Quorum queues and streams that have a leader, but also offline replicas.")
	queuesListedAt = newGauge("warren_queues_last_poll_timestamp_seconds",
		"Unix time at which the queues were last listed.")
	queuesLed         = newGauge("warren_quorum_queue_leaders", "Quorum queues that a node leads.", "node")
	certificateExpiry = newGauge("warren_certificate_expiration_timestamp_seconds",
		"Unix time at which the certificate of a host, or an intermediate certificate in its chain, expires.",
		"host")
	certificateWarning = newGauge("warren_certificate_warning_timestamp_seconds",
		"Unix time from which the renewal of a host's certificate is overdue.", "host")
	taskStarted = newGauge("warren_task_last_success_timestamp_seconds",
		"Unix time at which the last successful run of a routine task started.", "task")
	taskDue = newGauge("warren_task_due_timestamp_seconds",
		"Unix time from which the next successful run of a task is overdue.", "task")

	virtualAddressUp = newGauge("warren_virtual_address_up",
		"Whether a load balancer accepts connections at the virtual address.")
)

// newGauge returns a function that creates samples of a gauge.
func newGauge(
	name, help string, labels ...string,
) func(value int64, labelValues ...string) prometheus.Metric {
	desc := prometheus.NewDesc(name, help, labels, nil)
	return func(value int64, labelValues ...string) prometheus.Metric {
		return prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labelValues...)
	}
}

// Exporter produces the agents' metrics about a cluster. They complement RabbitMQ's own metrics, which are
// sums over all queues and so hide problems of individual queues. The exporter runs for the lifetime of the
// cluster, so it reads nothing more expensive than the list of queues.
type Exporter struct {
	// RabbitMQ queries the nodes. [rabbitmq.Client] implements it.
	RabbitMQ interface {
		GrantPermissions(ctx context.Context, node string) error
		Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error)
		Certificates(ctx context.Context, host string, port int) ([]*x509.Certificate, error)
		Tasks(ctx context.Context, node string) (map[topology.Task]rabbitmq.TaskRecord, error)
	}
	// Agents queries the nodes' agents, which are Warren's processes inside the node containers.
	Agents Peers
	// Nodes lists the Erlang names of the nodes.
	Nodes []string
	// LoadBalancers maps the name of each load balancer to its address. It is empty in a stack without TLS.
	LoadBalancers map[string]string
	// VirtualAddress is the AMQP endpoint on the load balancers' virtual IP address, or empty if there is
	// none.
	VirtualAddress string
}

// Watch polls the cluster and publishes its metrics until ctx is done. Metrics that cannot be observed are
// omitted rather than reported as zero.
func (e Exporter) Watch(ctx context.Context, publish func([]prometheus.Metric)) {
	var mu sync.Mutex
	var clusterMetrics, addressMetrics []prometheus.Metric
	update := func(part *[]prometheus.Metric, metrics ...prometheus.Metric) {
		mu.Lock()
		defer mu.Unlock()
		*part = metrics
		publish(slices.Concat(clusterMetrics, addressMetrics))
	}
	var wg sync.WaitGroup
	wg.Go(func() { e.watchAddress(ctx, func(m prometheus.Metric) { update(&addressMetrics, m) }) })
	defer wg.Wait()

	var previous queueSummary
	listTimeout := responseTimeout
	for ctx.Err() == nil {
		metrics, latest := e.poll(ctx, time.Now(), listTimeout)
		if ctx.Err() != nil {
			return
		}
		// All nodes responded, but none listed its queues. The list may be too long for the timeout, so allow
		// more time.
		if !latest.listed && !latest.nodeUnresponsive {
			listTimeout = min(2*listTimeout, maxListTimeout)
		}
		update(&clusterMetrics, metrics...)
		_ = wait.Sleep(ctx, pollPause(latest, previous)) // The loop condition checks ctx.
		previous = latest
	}
}

// pollPause returns how long to wait after a poll. A new problem is checked again soon, because a single
// poll must not fire an alert.
func pollPause(latest, previous queueSummary) time.Duration {
	hasNewProblem := latest.problems.withoutLeader > 0 && previous.problems.withoutLeader == 0 ||
		latest.problems.down > 0 && previous.problems.down == 0 ||
		latest.hasProblems() && !previous.hasProblems()
	if hasNewProblem {
		return pollInterval
	}

	factor := time.Duration(healthyPauseFactor)
	if latest.hasProblems() {
		factor = unhealthyPauseFactor
	}
	return max(pollInterval, min(factor*latest.listDuration, maxPause))
}

// poll reads queues and certificates once.
func (e Exporter) poll(
	ctx context.Context, now time.Time, listTimeout time.Duration,
) ([]prometheus.Metric, queueSummary) {
	var metrics []prometheus.Metric
	var wg sync.WaitGroup
	wg.Go(func() { metrics = e.certificateMetrics(ctx) })
	summary := e.summarizeQueues(ctx, listTimeout)
	wg.Wait()
	if summary.listed {
		metrics = append(metrics, queuesWithoutLeader(summary.problems.withoutLeader),
			queuesDown(summary.problems.down),
			queuesMissingReplicas(summary.problems.missingReplicas),
			queuesWithOfflineReplicas(summary.problems.replicasOffline),
			queuesListedAt(now.Unix()))
		for _, node := range e.Nodes {
			metrics = append(metrics, queuesLed(summary.leaderCounts[node], topology.HostOfNode(node)))
		}
		metrics = append(metrics, e.taskMetrics(ctx, summary.source)...)
	}
	return metrics, summary
}

// taskMetrics returns the metrics of the routine tasks, such as backups, from the records that a node
// reports.
func (e Exporter) taskMetrics(ctx context.Context, node string) (metrics []prometheus.Metric) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	records, _ := e.RabbitMQ.Tasks(ctx, node) // Omit the metrics that cannot be read, rather than report zero.
	for task, record := range records {
		if !record.Began.IsZero() {
			metrics = append(metrics, taskStarted(record.Began.Unix(), string(task)))
		}
		if !record.Due.IsZero() {
			metrics = append(metrics, taskDue(record.Due.Unix(), string(task)))
		}
	}
	return metrics
}

// queueSummary is the result of one poll of the queues.
type queueSummary struct {
	// listed is true if at least one node listed its queues.
	listed bool
	// source is the node whose list of queues was used.
	source   string
	problems problemCounts
	// leaderCounts is the number of quorum queues that each node leads.
	leaderCounts map[string]int64
	// nodeUnresponsive is true if at least one node did not respond. It ignores a node whose agent reports
	// that all queue replicas on the node have stopped, because such a node rejects every login.
	nodeUnresponsive bool
	// listDuration is the total time taken by the successful requests for the list of queues.
	listDuration time.Duration
}

func (s queueSummary) hasProblems() bool {
	return s.nodeUnresponsive || s.problems != (problemCounts{})
}

// problemCounts counts the queues that have each kind of problem.
type problemCounts struct{ withoutLeader, down, missingReplicas, replicasOffline int64 }

func (c problemCounts) unavailable() int64 { return c.withoutLeader + c.down }

// add counts the problems of a queue in a cluster with the given number of nodes.
func (c *problemCounts) add(info rabbitmq.Queue, nodes int) {
	q := listedQueue(info)
	switch {
	case q.Exclusive: // An exclusive queue is deleted when its client disconnects.
		return
	case q.Down():
		c.down++
	// Skip queues that are not replicated. Also skip running streams on RabbitMQ 3.10, which does not list a
	// stream's replicas.
	case !q.Replicated(), len(q.Replicas) == 0 && info.State.IsRunning():
		return
	case !q.HasLeader():
		c.withoutLeader++
	case len(q.Offline()) > 0:
		c.replicasOffline++
	}
	if q.MissingReplicas(nodes) > 0 {
		c.missingReplicas++
	}
}

// summarizeQueues lists the queues and counts their problems. If one node reports unavailable queues, the
// other nodes are queried too, and the result with the fewest unavailable queues is used. This is because a
// partitioned node reports the replicas on all other nodes as offline. In a partial partition, no node may be
// able to reach all leaders, so a queue also counts as available if an earlier node has seen its leader.
func (e Exporter) summarizeQueues(ctx context.Context, listTimeout time.Duration) queueSummary {
	probes, responsive := e.probe(ctx)
	var best queueSummary
	for _, node := range e.Nodes {
		best.nodeUnresponsive = best.nodeUnresponsive || !slices.Contains(responsive, node) &&
			!probes[node].QueuesStopped()
	}

	withLeader := map[rabbitmq.QueueName]rabbitmq.Queue{}
	for _, node := range responsive {
		start := time.Now()
		listCtx, cancel := context.WithTimeout(ctx, listTimeout)
		listed, err := e.RabbitMQ.Queues(listCtx, node)
		cancel()
		if err != nil {
			continue
		}
		best.listDuration += time.Since(start)
		problems := problemCounts{}
		leaderCounts := map[string]int64{}
		for _, q := range listed {
			// Correct the list of online replicas, but only for quorum queues, because streams do not depend on the
			// node's Raft system.
			if q.Type == topology.QuorumQueue {
				q.Online = onlineReplicas(q, probes)
				leaderCounts[q.Leader]++
			}
			name := rabbitmq.QueueName{VHost: q.VHost, Name: q.Name}
			if listedGroup(q).HasLeader() {
				withLeader[name] = q
			} else if earlier, seen := withLeader[name]; seen {
				q = earlier
			}
			problems.add(q, len(e.Nodes))
		}
		if !best.listed || problems.unavailable() < best.problems.unavailable() {
			best.listed = true
			best.source = node
			best.problems = problems
			best.leaderCounts = leaderCounts
		}
		if best.problems.unavailable() == 0 {
			break
		}
	}
	return best
}

// onlineReplicas corrects the management API's list of online replicas, which only reflects whether their
// nodes are up. It removes replicas on nodes whose queues have stopped, and adds a leader on a node that is
// still booting.
func onlineReplicas(q rabbitmq.Queue, probes map[string]Probe) []string {
	q.Online = slices.DeleteFunc(slices.Clone(q.Online),
		func(n string) bool { return probes[n].QueuesStopped() })
	// Only trust a booting leader if the queue has a majority. Without one, the listed leader may be out of
	// date.
	if probes[q.Leader].isBooting() && listedGroup(q).HasMajority() {
		return append(q.Online, q.Leader)
	}
	return q.Online
}

// probe queries the nodes' agents, and finds the nodes whose management API responds. It queries all nodes
// concurrently, because each frozen node uses up the whole timeout.
func (e Exporter) probe(ctx context.Context) (probes map[string]Probe, responsive []string) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	results := make([]Probe, len(e.Nodes))
	responded := make([]bool, len(e.Nodes))
	var wg sync.WaitGroup
	for i, node := range e.Nodes {
		wg.Go(func() {
			if status, err := e.Agents.Status(ctx, topology.HostOfNode(node)); err == nil {
				results[i].Agent = &status
			}
			if results[i].QueuesStopped() {
				return // A node whose queues have stopped rejects every login.
			}
			// This call tests whether the management API responds. It also gives the agent's user the permissions
			// that it needs to list the queues of every virtual host.
			err := e.RabbitMQ.GrantPermissions(ctx, node)
			responded[i] = err == nil
		})
	}
	wg.Wait()

	probes = map[string]Probe{}
	for i, node := range e.Nodes {
		probes[node] = results[i]
		if responded[i] {
			responsive = append(responsive, node)
		}
	}
	return probes, responsive
}

// certificateMetrics returns the expiry metrics for the certificates of the nodes and load balancers, or
// nothing for a stack without TLS.
func (e Exporter) certificateMetrics(ctx context.Context) (metrics []prometheus.Metric) {
	if len(e.LoadBalancers) == 0 {
		return nil
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	read := func(name, host string, port int) {
		wg.Go(func() {
			if chain, err := e.RabbitMQ.Certificates(ctx, host, port); err == nil && len(chain) > 0 {
				mu.Lock()
				defer mu.Unlock()
				metrics = append(metrics, certificateExpiry(rabbitmq.Expiry(chain).Unix(), name),
					certificateWarning(certificate.WarningTime(chain).Unix(), name))
			}
		})
	}
	for _, node := range e.Nodes {
		read(topology.HostOfNode(node), topology.HostOfNode(node), topology.AMQPTLSPort)
	}
	for name, host := range e.LoadBalancers {
		read(name, host, topology.BalancerMetricsTLSPort) // This port is reachable from other hosts.
	}
	wg.Wait()
	return metrics
}

// watchAddress connects to the virtual address periodically, and publishes whether a load balancer accepts
// the connection. It publishes nothing until the first success, because a firewall on the host may block
// this container while it lets clients through.
func (e Exporter) watchAddress(ctx context.Context, publish func(prometheus.Metric)) {
	reached := false
	for e.VirtualAddress != "" && ctx.Err() == nil {
		switch {
		case e.addressAcceptsConnections(ctx):
			reached = true
			publish(virtualAddressUp(1))
		case reached && ctx.Err() == nil:
			publish(virtualAddressUp(0))
		}
		_ = wait.Sleep(ctx, pollInterval) // The loop condition checks ctx.
	}
}

func (e Exporter) addressAcceptsConnections(ctx context.Context) bool {
	conn, err := (&net.Dialer{Timeout: responseTimeout}).DialContext(ctx, "tcp", e.VirtualAddress)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
