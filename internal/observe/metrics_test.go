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

func listedQuorum(leader string, online ...string) rabbitmq.Queue {
	return rabbitmq.Queue{Type: "quorum", Leader: leader, Members: allNodes, Online: online}
}

func TestWhatIsWrongWithAQueue(t *testing.T) {
	few := listedQuorum(r1, r1)
	few.Members = []string{r1}
	asked := few
	asked.Arguments = map[string]any{"x-quorum-initial-group-size": 1.0}
	stream := listedQuorum(r1, r1, r2)
	stream.Type = "stream"
	for name, tc := range map[string]struct {
		queue rabbitmq.Queue
		nodes int
		want  tally
	}{
		"nothing":                      {listedQuorum(r1, r1, r2, r3), 3, tally{}},
		"a replica is offline":         {listedQuorum(r1, r1, r2), 3, tally{replicasOffline: 1}},
		"of a stream":                  {stream, 3, tally{replicasOffline: 1}},
		"no majority":                  {listedQuorum(r1, r1), 3, tally{withoutLeader: 1}},
		"the leader is gone":           {listedQuorum(r1, r2, r3), 3, tally{withoutLeader: 1}},
		"nobody takes part":            {listedQuorum("", []string{}...), 3, tally{withoutLeader: 1}},
		"one replica of three":         {few, 3, tally{lackReplicas: 1}},
		"one replica, as was asked":    {asked, 3, tally{}},
		"one replica of a single node": {few, 1, tally{}},
		"a classic queue runs":         {rabbitmq.Queue{Type: "classic", Node: r1, State: "running"}, 3, tally{}},
		"a classic queue is down":      {rabbitmq.Queue{Type: "classic", State: "down"}, 3, tally{down: 1}},
		"somebody's own": {rabbitmq.Queue{Type: "classic", State: "down", Exclusive: true}, 3,
			tally{}},
		"a type of a plugin": {rabbitmq.Queue{Type: "rabbit_mqtt_qos0_queue"}, 3, tally{}},
	} {
		var got tally
		got.add(tc.queue, tc.nodes)
		assert.Equal(t, tc.want, got, name)
	}
}

// fake is a cluster whose nodes see different things.
type fake struct {
	tasks        map[topology.Task]rabbitmq.TaskRecord
	queues       map[string][]rabbitmq.Queue
	certificates map[string][]*x509.Certificate
	// frozen nodes take requests and do not answer. One that freezes does so when it is to list its queues.
	// Those without queues run.
	frozen, withoutQueues, booting []string
	freezes                        string
	// slow is how long a list takes.
	slow  time.Duration
	asked []string
}

func (f *fake) Queues(ctx context.Context, node string) ([]rabbitmq.Queue, error) {
	f.asked = append(f.asked, node)
	if node == f.freezes {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if err := wait.Sleep(ctx, f.slow); err != nil {
		return nil, err
	}
	return f.queues[node], nil
}

func (f *fake) Status(ctx context.Context, host string) (peer.Status, error) {
	node := "rabbit@" + host
	if slices.Contains(f.frozen, node) {
		<-ctx.Done()
		return peer.Status{}, ctx.Err()
	}
	return peer.Status{Node: &peer.Node{
		Name: node, WithoutQueues: slices.Contains(f.withoutQueues, node),
		Booting: slices.Contains(f.booting, node),
	}}, nil
}

func (f *fake) GrantPermissions(ctx context.Context, node string) error {
	if slices.Contains(f.frozen, node) {
		<-ctx.Done()
		return ctx.Err()
	}
	if _, there := f.queues[node]; !there {
		return errSilent
	}
	return nil
}

func (f *fake) Tasks(context.Context, string) (map[topology.Task]rabbitmq.TaskRecord, error) {
	return f.tasks, nil
}

func (f *fake) Certificates(_ context.Context, host string, port int) ([]*x509.Certificate, error) {
	if slices.Contains(f.frozen, "rabbit@"+host) {
		time.Sleep(5 * time.Second) // as long as the client tries
	}
	if presented := f.certificates[host]; presented != nil && port > 0 {
		return presented, nil
	}
	return nil, errSilent
}

var (
	good = []rabbitmq.Queue{listedQuorum(r1, r1, r2, r3)}
	bad  = []rabbitmq.Queue{listedQuorum(r1, r1)}
	now  = time.Unix(1_700_000_000, 0)
)

// watched is the cluster with its three nodes and two load balancers, one of them on another host.
func (f *fake) watched() Exporter {
	return Exporter{RabbitMQ: f, Agents: f, Nodes: allNodes, Balancers: map[string]string{
		"haproxy-h1": "haproxy", "haproxy-h2": "192.0.2.2",
	}}
}

// seen are the gauges of one look, by name and label.
func seen(t *testing.T, f *fake) map[string]float64 {
	t.Helper()
	metrics, _ := f.watched().poll(t.Context(), now, answerTimeout)
	return values(t, metrics)
}

// values are those of gauges, by name and label.
func values(t *testing.T, metrics []prometheus.Metric) map[string]float64 {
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

func TestOneNodeIsAskedWhileNothingIsWrong(t *testing.T) {
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: good, r2: good, r3: good}}
	all := seen(t, f)
	assert.Equal(t, []string{r1}, f.asked)
	assert.Zero(t, all["warren_queues_without_leader"])
	assert.InDelta(t, 1.7e9, all["warren_queues_seen_seconds"], 0)
}

func TestTheNodeThatSeesMostCounts(t *testing.T) {
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: bad, r2: good, r3: good}}
	assert.Zero(t, seen(t, f)["warren_queues_without_leader"], "rabbit1 is cut off")
	f = &fake{queues: map[string][]rabbitmq.Queue{r2: bad, r3: bad}}
	assert.InDelta(t, 1, seen(t, f)["warren_queues_without_leader"], 0)
}

// TestAReplicaMayEndWhileItsNodeRuns because a disk fails for a while. RabbitMQ lists it as online.
func TestAReplicaMayEndWhileItsNodeRuns(t *testing.T) {
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: good, r2: good, r3: good}}
	assert.Zero(t, seen(t, f)["warren_queues_with_offline_replicas"])
	f.withoutQueues, f.asked = []string{r3}, nil
	all := seen(t, f)
	assert.InDelta(t, 1, all["warren_queues_with_offline_replicas"], 0)
	assert.Zero(t, all["warren_queues_without_leader"])
	f.withoutQueues = []string{r1, r3}
	assert.InDelta(t, 1, seen(t, f)["warren_queues_without_leader"], 0)
	assert.Equal(t, []string{r1, r2}, f.asked, "a node without queues refuses every user")
	assert.Equal(t, allNodes, good[0].Online, "what was listed stays as it is")
}

// TestANodeMayLeadWhileItBoots because its replicas start before its plugins. RabbitMQ lists them as offline.
func TestANodeMayLeadWhileItBoots(t *testing.T) {
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: {listedQuorum(r3, r1, r2)}}}
	assert.InDelta(t, 1, seen(t, f)["warren_queues_without_leader"], 0, "rabbit3 is down")
	f.booting = []string{r3}
	assert.Zero(t, seen(t, f)["warren_queues_without_leader"])
	f.queues[r1] = []rabbitmq.Queue{listedQuorum(r3, r1)}
	assert.InDelta(t, 1, seen(t, f)["warren_queues_without_leader"], 0, "nobody can have elected it")
}

// TestAFrozenNodeHoldsUpOneLookOnly and not the next one, however many there are. An alert about queues waits
// for 30 s, so that one look alone fires none.
func TestAFrozenNodeHoldsUpOneLookOnly(t *testing.T) {
	there := map[string][]rabbitmq.Queue{r1: good, r2: good, r3: good}
	for name, f := range map[string]*fake{
		"two are frozen": {queues: there, frozen: []string{r1, r2}},
		"one freezes":    {queues: there, freezes: r1},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			gauges, seen := f.watched().poll(t.Context(), now, answerTimeout)
			assert.NotEmpty(t, gauges, "%s: another one answers", name)
			assert.Less(t, time.Since(start)+pause(seen, census{}), 30*time.Second, name)
		})
	}
}

// TestASlowListDelaysTheNextLookLessWhileANodeIsSilent because the others may have waited for that node.
func TestASlowListDelaysTheNextLookLessWhileANodeIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{queues: map[string][]rabbitmq.Queue{r1: good, r2: good, r3: good}, slow: 4 * time.Second}
		_, seen := f.watched().poll(t.Context(), now, answerTimeout)
		assert.Equal(t, maxPause, pause(seen, census{}))
		f.frozen = []string{r3}
		_, seen = f.watched().poll(t.Context(), now, answerTimeout)
		assert.Equal(t, 20*time.Second, pause(seen, seen))
	})
}

// TestSlowListsGetMoreTime because without a list, no alert about queues can fire.
func TestSlowListsGetMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithTimeout(t.Context(), time.Hour)
		defer end()
		f := &fake{queues: map[string][]rabbitmq.Queue{r1: good, r2: good, r3: good}, slow: 30 * time.Second}
		f.watched().Watch(ctx, func(gauges []prometheus.Metric) {
			if _, listed := values(t, gauges)["warren_queues_down"]; listed {
				end()
			}
		})
		assert.ErrorIs(t, ctx.Err(), context.Canceled, "the list has arrived")
	})
}

func TestOnlyQuorumQueuesHaveLeadersToSpread(t *testing.T) {
	own := rabbitmq.Queue{Type: "classic", State: "running", Leader: r1, Exclusive: true}
	all := seen(t, &fake{queues: map[string][]rabbitmq.Queue{r1: {own, own, listedQuorum(r1, allNodes...)}}})
	assert.InDelta(t, 1, all["warren_quorum_queues_ledrabbit1"], 0)
	assert.Contains(t, all, "warren_quorum_queues_ledrabbit2", "one that leads none has its share as well")
}

func TestUnknownIsNotZero(t *testing.T) {
	assert.Empty(t, seen(t, &fake{}))
}

func TestTheCertificateThatEndsFirstCounts(t *testing.T) {
	const month = 30 * 24 * 3600
	f := &fake{certificates: map[string][]*x509.Certificate{
		"rabbit2": {{NotAfter: now.Add(time.Hour)}, {NotAfter: now}}, "haproxy": {{NotAfter: now.Add(time.Minute)}},
		"192.0.2.2": {{NotAfter: now.Add(time.Second)}},
	}}
	assert.Equal(t, map[string]float64{
		"warren_certificate_ends_secondsrabbit2": 1.7e9, "warren_certificate_ends_secondshaproxy-h1": 1.7e9 + 60,
		"warren_certificate_ends_secondshaproxy-h2":    1.7e9 + 1,
		"warren_certificate_warning_secondsrabbit2":    1.7e9 - month,
		"warren_certificate_warning_secondshaproxy-h1": 1.7e9 + 60 - month,
		"warren_certificate_warning_secondshaproxy-h2": 1.7e9 + 1 - month,
	}, seen(t, f))
}

// TestWithoutTLSNobodyIsAskedForACertificate because a firewall may let who asks wait.
func TestWithoutTLSNobodyIsAskedForACertificate(t *testing.T) {
	f := &fake{certificates: map[string][]*x509.Certificate{"rabbit2": {{NotAfter: now}}}}
	c := f.watched()
	assert.NotEmpty(t, c.certificates(t.Context()))
	c.Balancers = nil
	assert.Empty(t, c.certificates(t.Context()))
}

func TestManyQueuesAreLookedAtLessOften(t *testing.T) {
	after := func(took time.Duration) time.Duration { return pause(census{took: took}, census{}) }
	assert.Equal(t, 15*time.Second, after(100*time.Millisecond))
	assert.Equal(t, 100*time.Second, after(2*time.Second))
	assert.Equal(t, 3*time.Minute, after(9*time.Second), "what goes wrong is noticed")
}

// TestWhatIsNewlyWrongIsSoonLookedAtAgain because one look alone must not fire an alert, which waits for 30
// s.
func TestWhatIsNewlyWrongIsSoonLookedAtAgain(t *testing.T) {
	wrong := census{took: 9 * time.Second, wrong: tally{withoutLeader: 1}}
	assert.Equal(t, 15*time.Second, pause(wrong, census{}))
	assert.Equal(t, 45*time.Second, pause(wrong, wrong))
	assert.Equal(t, 15*time.Second, pause(wrong, census{wrong: tally{lackReplicas: 1}}))
}

func TestWatchPutsUpWhatItSees(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: good}}
	f.watched().Watch(ctx, func(gauges []prometheus.Metric) {
		assert.NotEmpty(t, gauges)
		cancel()
	})
	assert.Len(t, f.asked, 1)
}

func TestTheVirtualAddressIsTried(t *testing.T) {
	balancer, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	c := Exporter{VirtualAddress: balancer.Addr().String()}
	assert.True(t, c.addressAnswers(t.Context()))
	require.NoError(t, balancer.Close())
	assert.False(t, c.addressAnswers(t.Context()))
}

// TestAnAddressThatNeverAnsweredIsUnknown because a firewall may be in the way of this container only.
func TestAnAddressThatNeverAnsweredIsUnknown(t *testing.T) {
	for name, address := range map[string]string{"there is none": "", "it refuses": "127.0.0.1:1"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			Exporter{VirtualAddress: address}.watchAddress(ctx, func(prometheus.Metric) { t.Error(name) })
		})
	}
}

func TestTasksThatNeverRanOrAreNotExpectedHaveOneMetric(t *testing.T) {
	f := &fake{queues: map[string][]rabbitmq.Queue{r1: good}, tasks: map[topology.Task]rabbitmq.TaskRecord{
		topology.TaskBackup: {Began: now}, topology.TaskRenew: {Due: now},
	}}
	metrics := seen(t, f)
	assert.Contains(t, metrics, "warren_task_last_success_secondsbackup")
	assert.NotContains(t, metrics, "warren_task_due_secondsbackup")
	assert.Contains(t, metrics, "warren_task_due_secondsrenew")
	assert.NotContains(t, metrics, "warren_task_last_success_secondsrenew")
}
