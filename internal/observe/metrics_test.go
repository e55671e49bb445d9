package observe

import (
	"context"
	"crypto/x509"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

var allNodes = []string{r1, r2, r3}

// listedQuorumQueue returns a quorum queue as the management API lists it. It has replicas on all three
// nodes, of which the given ones are online.
func listedQuorumQueue(leader string, online ...string) rabbitmq.Queue {
	return rabbitmq.Queue{Type: "quorum", Leader: leader, Members: allNodes, Online: online}
}

func TestProblemCounts(t *testing.T) {
	singleReplica := listedQuorumQueue(r1, r1)
	singleReplica.Members = []string{r1}
	singleRequested := singleReplica
	singleRequested.Arguments = map[string]any{"x-quorum-initial-group-size": 1.0}
	stream := listedQuorumQueue(r1, r1, r2)
	stream.Type = "stream"
	for name, tc := range map[string]struct {
		queue rabbitmq.Queue
		nodes int
		want  problemCounts
	}{
		"healthy":                      {listedQuorumQueue(r1, r1, r2, r3), 3, problemCounts{}},
		"a replica is offline":         {listedQuorumQueue(r1, r1, r2), 3, problemCounts{replicasOffline: 1}},
		"a stream replica is offline":  {stream, 3, problemCounts{replicasOffline: 1}},
		"no majority":                  {listedQuorumQueue(r1, r1), 3, problemCounts{withoutLeader: 1}},
		"the leader is gone":           {listedQuorumQueue(r1, r2, r3), 3, problemCounts{withoutLeader: 1}},
		"no replica is online":         {listedQuorumQueue("", []string{}...), 3, problemCounts{withoutLeader: 1}},
		"one replica of three":         {singleReplica, 3, problemCounts{missingReplicas: 1}},
		"one replica, as requested":    {singleRequested, 3, problemCounts{}},
		"one replica on a single node": {singleReplica, 1, problemCounts{}},
		"a classic queue is running": {rabbitmq.Queue{Type: "classic", Node: r1, State: "running"}, 3,
			problemCounts{}},
		"a classic queue is down": {rabbitmq.Queue{Type: "classic", State: "down"}, 3, problemCounts{down: 1}},
		"an exclusive queue": {rabbitmq.Queue{Type: "classic", State: "down", Exclusive: true}, 3,
			problemCounts{}},
		"a queue type from a plugin": {rabbitmq.Queue{Type: "rabbit_mqtt_qos0_queue"}, 3, problemCounts{}},
	} {
		var got problemCounts
		got.add(tc.queue, tc.nodes)
		assert.Equal(t, tc.want, got, name)
	}
}

// fakeExporterCluster is a fake cluster that implements the interfaces that an [Exporter] uses. Its nodes
// can report different lists of queues.
type fakeExporterCluster struct {
	// tasks contains the records of routine tasks, such as backups, that every node reports.
	tasks map[topology.Task]rabbitmq.TaskRecord
	// queues contains the list that each node reports. A node without an entry refuses connections.
	queues map[string][]rabbitmq.Queue
	// certificates contains the certificate chain that each host presents.
	certificates map[string][]*x509.Certificate
	// frozen lists the nodes that accept requests but never respond.
	frozen []string
	// queuesStopped lists the running nodes whose queues have stopped.
	queuesStopped []string
	// booting lists the nodes whose agents report that RabbitMQ is still booting.
	booting []string
	// freezesOnList is a node that freezes when it is asked to list its queues.
	freezesOnList string
	// listDuration is how long listing the queues takes.
	listDuration time.Duration
	// queried records the nodes that were asked to list their queues.
	queried []string
}

func (cluster *fakeExporterCluster) Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error) {
	cluster.queried = append(cluster.queried, node)
	if node == cluster.freezesOnList {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if err := wait.Sleep(ctx, cluster.listDuration); err != nil {
		return nil, err
	}
	return cluster.queues[node], nil
}

func (cluster *fakeExporterCluster) Status(ctx context.Context, host string) (peer.Status, error) {
	node := "rabbit@" + host
	if slices.Contains(cluster.frozen, node) {
		<-ctx.Done()
		return peer.Status{}, ctx.Err()
	}
	return peer.Status{Node: &peer.Node{
		Name: node, QueuesStopped: slices.Contains(cluster.queuesStopped, node),
		Booting: slices.Contains(cluster.booting, node),
	}}, nil
}

func (cluster *fakeExporterCluster) GrantPermissions(ctx context.Context, node string) error {
	if slices.Contains(cluster.frozen, node) {
		<-ctx.Done()
		return ctx.Err()
	}
	if _, exists := cluster.queues[node]; !exists {
		return errRefused
	}
	return nil
}

func (cluster *fakeExporterCluster) Tasks(
	context.Context, string,
) (map[topology.Task]rabbitmq.TaskRecord, error) {
	return cluster.tasks, nil
}

func (cluster *fakeExporterCluster) Certificates(
	_ context.Context, host string, port int,
) ([]*x509.Certificate, error) {
	if slices.Contains(cluster.frozen, "rabbit@"+host) {
		time.Sleep(5 * time.Second) // This is the real client's timeout.
	}
	if presented := cluster.certificates[host]; presented != nil && port > 0 {
		return presented, nil
	}
	return nil, errRefused
}

var (
	healthyQueues    = []rabbitmq.Queue{listedQuorumQueue(r1, r1, r2, r3)}
	leaderlessQueues = []rabbitmq.Queue{listedQuorumQueue(r1, r1)}
	// now is the time of every poll. As a metric, it has the value 1.7e9.
	now = time.Unix(1_700_000_000, 0)
)

// exporter returns an exporter for the cluster's three nodes and two load balancers, one of which is on
// another host.
func (cluster *fakeExporterCluster) exporter() Exporter {
	return Exporter{RabbitMQ: cluster, Agents: cluster, Nodes: allNodes, LoadBalancers: map[string]string{
		"haproxy-h1": "haproxy", "haproxy-h2": "192.0.2.2",
	}}
}

// pollGauges polls the cluster once, and returns the result as gaugeValues does.
func pollGauges(t *testing.T, cluster *fakeExporterCluster) map[string]float64 {
	t.Helper()
	metrics, _ := cluster.exporter().poll(t.Context(), now, responseTimeout)
	return gaugeValues(t, metrics)
}

// gaugeValues returns the value of each gauge. The key is the gauge's name directly followed by its label
// values, such as "warren_quorum_queue_leadersrabbit1".
func gaugeValues(t *testing.T, metrics []prometheus.Metric) map[string]float64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		for _, m := range metrics {
			to <- m
		}
	}))
	families, err := registry.Gather()
	require.NoError(t, err)
	all := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			name := family.GetName()
			for _, label := range m.GetLabel() {
				name += label.GetValue()
			}
			all[name] = m.GetGauge().GetValue()
		}
	}
	return all
}

func TestHealthyClusterNeedsOnlyOneListing(t *testing.T) {
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues, r2: healthyQueues,
		r3: healthyQueues}}
	all := pollGauges(t, cluster)
	assert.Equal(t, []string{r1}, cluster.queried)
	assert.Zero(t, all["warren_queues_without_leader"])
	assert.InDelta(t, 1.7e9, all["warren_queues_last_poll_timestamp_seconds"], 0)
}

func TestListingWithFewestProblemsIsUsed(t *testing.T) {
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: leaderlessQueues, r2: healthyQueues,
		r3: healthyQueues}}
	assert.Zero(t, pollGauges(t, cluster)["warren_queues_without_leader"],
		"rabbit1 is partitioned, so its result must be ignored")
	cluster = &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r2: leaderlessQueues,
		r3: leaderlessQueues}}
	assert.InDelta(t, 1, pollGauges(t, cluster)["warren_queues_without_leader"], 0)
}

// In a partial partition, every queue can have a leader although no single node can reach all the leaders.
func TestALeaderThatAnyNodeSeesIsCounted(t *testing.T) {
	listing := func(online ...string) []rabbitmq.Queue {
		first := listedQuorumQueue(r1, online...)
		first.Name = "first"
		second := listedQuorumQueue(r3, online...)
		second.Name = "second"
		return []rabbitmq.Queue{first, second}
	}
	cluster := &fakeExporterCluster{
		queues: map[string][]rabbitmq.Queue{r1: listing(r1, r2), r3: listing(r2, r3)},
	}
	assert.Zero(t, pollGauges(t, cluster)["warren_queues_without_leader"])
	cluster.queues[r3] = listing(r3)
	assert.InDelta(t, 1, pollGauges(t, cluster)["warren_queues_without_leader"], 0)
}

// A replica can stop while its node keeps running, for example after a temporary disk failure. RabbitMQ
// still lists it as online.
func TestStoppedReplicaOnRunningNodeIsOffline(t *testing.T) {
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues, r2: healthyQueues,
		r3: healthyQueues}}
	assert.Zero(t, pollGauges(t, cluster)["warren_queues_with_offline_replicas"])
	cluster.queuesStopped = []string{r3}
	cluster.queried = nil
	all := pollGauges(t, cluster)
	assert.InDelta(t, 1, all["warren_queues_with_offline_replicas"], 0)
	assert.Zero(t, all["warren_queues_without_leader"])
	cluster.queuesStopped = []string{r1, r3}
	assert.InDelta(t, 1, pollGauges(t, cluster)["warren_queues_without_leader"], 0)
	assert.Equal(t, []string{r1, r2}, cluster.queried, "a node whose queues have stopped must not be queried")
	assert.Equal(t, allNodes, healthyQueues[0].Online, "the listed queues must not be modified")
}

// A booting node can already be a leader, because its replicas start before its plugins. RabbitMQ lists
// those replicas as offline.
func TestANodeMayLeadWhileItBoots(t *testing.T) {
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: {listedQuorumQueue(r3, r1, r2)}}}
	assert.InDelta(t, 1, pollGauges(t, cluster)["warren_queues_without_leader"], 0, "rabbit3 is down")
	cluster.booting = []string{r3}
	assert.Zero(t, pollGauges(t, cluster)["warren_queues_without_leader"])
	cluster.queues[r1] = []rabbitmq.Queue{listedQuorumQueue(r3, r1)}
	assert.InDelta(t, 1, pollGauges(t, cluster)["warren_queues_without_leader"], 0,
		"a leader without a majority must not count")
}

// A queue alert fires once its condition has held for 30 s. However many nodes are frozen, the next poll
// must start within that time, so that the result of a single poll cannot fire an alert.
func TestFrozenNodesDelayOnlyOnePoll(t *testing.T) {
	queues := map[string][]rabbitmq.Queue{r1: healthyQueues, r2: healthyQueues, r3: healthyQueues}
	for name, cluster := range map[string]*fakeExporterCluster{
		"two nodes are frozen": {queues: queues, frozen: []string{r1, r2}},
		"one node freezes":     {queues: queues, freezesOnList: r1},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			gauges, summary := cluster.exporter().poll(t.Context(), now, responseTimeout)
			assert.NotEmpty(t, gauges, "%s: another node must be queried", name)
			// The arguments of pollPause are the summaries of the latest poll and of the previous one.
			assert.Less(t, time.Since(start)+pollPause(summary, queueSummary{}), 30*time.Second, name)
		})
	}
}

// The pause between polls grows with the time that listing the queues takes. While a node is unresponsive,
// a slow listing may only mean that the other nodes waited for that node, so the pause must grow less.
func TestPauseIsShorterWhileANodeIsUnresponsive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues, r2: healthyQueues,
			r3: healthyQueues}, listDuration: 4 * time.Second}
		_, summary := cluster.exporter().poll(t.Context(), now, responseTimeout)
		assert.Equal(t, maxPause, pollPause(summary, queueSummary{}))
		cluster.frozen = []string{r3}
		_, summary = cluster.exporter().poll(t.Context(), now, responseTimeout)
		// The pause is unhealthyPauseFactor (5) times the 4 s that the listing took.
		assert.Equal(t, 20*time.Second, pollPause(summary, summary))
	})
}

// If listing the queues takes longer than the initial timeout, the timeout must grow, because no queue
// alert can fire without a list of queues.
func TestSlowListsGetMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues, r2: healthyQueues,
			r3: healthyQueues}, listDuration: 30 * time.Second}
		cluster.exporter().Watch(ctx, func(gauges []prometheus.Metric) {
			if _, listed := gaugeValues(t, gauges)["warren_queues_down"]; listed {
				cancel()
			}
		})
		assert.ErrorIs(t, ctx.Err(), context.Canceled, "the listing must eventually succeed")
	})
}

func TestOnlyQuorumQueueLeadersAreCounted(t *testing.T) {
	exclusive := rabbitmq.Queue{Type: "classic", State: "running", Leader: r1, Exclusive: true}
	all := pollGauges(t,
		&fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: {exclusive, exclusive,
			listedQuorumQueue(r1, allNodes...)}}})
	assert.InDelta(t, 1, all["warren_quorum_queue_leadersrabbit1"], 0)
	assert.Contains(t, all, "warren_quorum_queue_leadersrabbit2",
		"a node without leaders must have a sample too")
}

func TestUnknownMetricsAreOmitted(t *testing.T) {
	assert.Empty(t, pollGauges(t, &fakeExporterCluster{}))
}

func TestEarliestExpiryInChainIsExported(t *testing.T) {
	// The warning time is one month before the expiry. All values are in seconds, and 1.7e9 is the Unix time
	// of the variable now.
	const month = 30 * 24 * 3600
	cluster := &fakeExporterCluster{certificates: map[string][]*x509.Certificate{
		"rabbit2": {{NotAfter: now.Add(time.Hour)}, {NotAfter: now}}, "haproxy": {{NotAfter: now.Add(time.Minute)}},
		"192.0.2.2": {{NotAfter: now.Add(time.Second)}},
	}}
	assert.Equal(t, map[string]float64{
		"warren_certificate_expiration_timestamp_secondsrabbit2":    1.7e9,
		"warren_certificate_expiration_timestamp_secondshaproxy-h1": 1.7e9 + 60,
		"warren_certificate_expiration_timestamp_secondshaproxy-h2": 1.7e9 + 1,
		"warren_certificate_warning_timestamp_secondsrabbit2":       1.7e9 - month,
		"warren_certificate_warning_timestamp_secondshaproxy-h1":    1.7e9 + 60 - month,
		"warren_certificate_warning_timestamp_secondshaproxy-h2":    1.7e9 + 1 - month,
	}, pollGauges(t, cluster))
}

// Without TLS, no certificates are requested, because a firewall may let the connection attempt hang.
func TestNoCertificatesAreRequestedWithoutTLS(t *testing.T) {
	cluster := &fakeExporterCluster{certificates: map[string][]*x509.Certificate{"rabbit2": {{NotAfter: now}}}}
	exporter := cluster.exporter()
	assert.NotEmpty(t, exporter.certificateMetrics(t.Context()))
	// An exporter without LoadBalancers is how a stack without TLS is represented.
	exporter.LoadBalancers = nil
	assert.Empty(t, exporter.certificateMetrics(t.Context()))
}

func TestSlowListingsArePolledLessOften(t *testing.T) {
	pauseAfter := func(elapsed time.Duration) time.Duration {
		return pollPause(queueSummary{listDuration: elapsed}, queueSummary{})
	}
	// The pause is healthyPauseFactor (50) times the listing's duration, but at least 15 s and at most 3 min.
	assert.Equal(t, 15*time.Second, pauseAfter(100*time.Millisecond))
	assert.Equal(t, 100*time.Second, pauseAfter(2*time.Second))
	assert.Equal(t, 3*time.Minute, pauseAfter(9*time.Second), "the pause must be capped")
}

// An alert fires once its condition has held for 30 s. A new problem must be checked again within that
// time, so that the result of a single poll cannot fire an alert.
func TestNewProblemIsRecheckedSoon(t *testing.T) {
	unhealthy := queueSummary{listDuration: 9 * time.Second, problems: problemCounts{withoutLeader: 1}}
	assert.Equal(t, 15*time.Second, pollPause(unhealthy, queueSummary{}))
	// A problem that the previous poll has already seen gets the usual pause, which is unhealthyPauseFactor
	// (5) times the listing's duration.
	assert.Equal(t, 45*time.Second, pollPause(unhealthy, unhealthy))
	assert.Equal(t, 15*time.Second,
		pollPause(unhealthy, queueSummary{problems: problemCounts{missingReplicas: 1}}))
}

func TestWatchPublishesMetrics(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues}}
	cluster.exporter().Watch(ctx, func(gauges []prometheus.Metric) {
		assert.NotEmpty(t, gauges)
		cancel()
	})
	assert.Len(t, cluster.queried, 1)
}

func TestTheVirtualAddressIsTried(t *testing.T) {
	balancer, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	exporter := Exporter{VirtualAddress: balancer.Addr().String()}
	assert.True(t, exporter.addressAcceptsConnections(t.Context()))
	require.NoError(t, balancer.Close())
	assert.False(t, exporter.addressAcceptsConnections(t.Context()))
}

// A virtual address that has never responded is not reported as down, because a firewall may be blocking
// only the container in which the exporter runs, while clients can still connect.
func TestVirtualAddressIsUnknownUntilFirstSuccess(t *testing.T) {
	for name, address := range map[string]string{"no virtual address": "", "connection refused": "127.0.0.1:1"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			Exporter{VirtualAddress: address}.watchAddress(ctx, func(prometheus.Metric) { t.Error(name) })
		})
	}
}

func TestTasksThatNeverRanOrAreNotExpectedHaveOneMetric(t *testing.T) {
	cluster := &fakeExporterCluster{queues: map[string][]rabbitmq.Queue{r1: healthyQueues},
		tasks: map[topology.Task]rabbitmq.TaskRecord{
			// The backup has run, but no further run is expected. The renewal is expected, but has never run.
			topology.TaskBackup: {Began: now}, topology.TaskRenew: {Due: now},
		}}
	metrics := pollGauges(t, cluster)
	assert.Contains(t, metrics, "warren_task_last_success_timestamp_secondsbackup")
	assert.NotContains(t, metrics, "warren_task_due_timestamp_secondsbackup")
	assert.Contains(t, metrics, "warren_task_due_timestamp_secondsrenew")
	assert.NotContains(t, metrics, "warren_task_last_success_timestamp_secondsrenew")
}
