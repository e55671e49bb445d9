package doctor

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
)

var haQueue = plan.QueueID{VHost: "/", Name: "ha_queue"}

type mutation = func(*examinationFixture)

func both(first, second mutation) mutation {
	return func(e *examinationFixture) {
		first(e)
		second(e)
	}
}

func withService(s service) mutation { return func(e *examinationFixture) { e.Status.service = s } }

func insideRabbit2(i inspection) mutation {
	return withService(service{inspections: map[string]inspection{"rabbit2": i}})
}

func agentOfRabbit2Reports(p peer.Problem) mutation {
	return func(e *examinationFixture) {
		e.Status.Nodes[1].Agent = &peer.Status{Node: &peer.Node{Problems: []peer.Problem{p}}}
	}
}

var testConnections = []clientConnection{
	{User: "leaky", VHost: "/", Channels: 7}, {User: "leaky", VHost: "/"}, {User: "app", VHost: "/"},
}

func rabbit2Refuses(reason string) mutation {
	return withService(service{
		failures: []clientFailure{{"rabbit2", "app", "/", reason}}, connections: testConnections,
	})
}

func stopAllReplicas(e *examinationFixture) {
	e.Status.Queues[0].Leader = ""
	e.Status.Queues[0].Online = nil
}

func deletedOn(nodes ...string) mutation {
	inspections := map[string]inspection{}
	for _, node := range nodes {
		inspections[node] = inspection{Deleted: []plan.QueueID{haQueue}}
	}
	return both(stopAllReplicas, withService(service{inspections: inspections}))
}

func serviceDiagnosisTests() []diagnosisTest {
	hung := func(p hungProcess) mutation { return insideRabbit2(inspection{Processes: []hungProcess{p}}) }
	load := func(q queueLoad) mutation { return insideRabbit2(inspection{Queues: []queueLoad{q}}) }
	limited := func(l limits) mutation {
		return withService(service{limits: []limits{l}, connections: testConnections})
	}
	crashed := func(e *examinationFixture) {
		e.Status.Nodes[1].Crash = Crash{Restarts: 8, OutOfMemory: true, Reason: "signal: killed"}
		e.Status.Nodes[1].ContainerMemory = 70 << 20
	}
	sizes := insideRabbit2(inspection{Sizes: []queueSize{
		{haQueue, 2048, 1024}, {plan.QueueID{VHost: "/", Name: "events"}, 1024, 4096},
	}})
	reached := func(name string) mutation {
		return func(e *examinationFixture) {
			e.Status.Nodes[1].Agent = &peer.Status{Node: &peer.Node{Impairment: peer.Impairment{Limit: name}}}
		}
	}
	owned := queueLoad{QueueID: haQueue}
	owned.SilentOwner.Connection = "<0.9.0>"
	futile := channelRates{User: "app", VHost: "/"}
	futile.Stats.Published.Rate, futile.Stats.Dropped.Rate, futile.Stats.Redelivered.Rate = 5, 5, 5
	return []diagnosisTest{
		{"client-check-failed", "something new", "warren logs", rabbit2Refuses("something new")},
		{"client-check-failed", "is down", "restart_stopped",
			rabbit2Refuses("refused for user: vhost '/' is down")},
		{"client-check-failed", "password", "warren up", rabbit2Refuses("username or password not allowed")},
		{"client-check-failed", "leaky (2), app (1)", "set_env(rabbit, connection_max, 103)",
			rabbit2Refuses("connection refused: node connection limit (3) is reached")},
		{"vhost-stopped", "does not repair this: repairs are off", "warren up",
			agentOfRabbit2Reports(peer.Problem{Kind: peer.VHostStopped, VHost: "shop",
				Obstacle: "repairs are off"})},
		{"system-replica-stopped", "the metadata store", "restart_stopped",
			agentOfRabbit2Reports(peer.Problem{Kind: peer.ReplicaStopped, Name: "rabbitmq_metadata"})},
		{"vm-frozen", "about to repair", "docker restart",
			agentOfRabbit2Reports(peer.Problem{Kind: peer.VMFrozen})},
		{"boot-stalled", "global:sync", "docker restart",
			agentOfRabbit2Reports(peer.Problem{Kind: peer.BootStalled, Detail: "global:sync"})},
		{"node-impaired", "connection_max", "warren up", reached("connection_max")},
		{"crash-loop", "killed by the kernel; Docker has restarted it 8 times", "docker update --memory",
			both(func(e *examinationFixture) { takeDownRabbit2(e, "restarting", false) }, crashed)},
		{"node-crashed", "signal: killed", "warren:memoryLimit", crashed},
		{"queue-stopped", "ha_queue", "restart_stopped", stopAllReplicas},
		{"queue-half-deleted", "ha_queue", "delete_queue", deletedOn("rabbit1", "rabbit2", "rabbit3")},
		{"queue-down", "has crashed", "warren stop", both(
			func(e *examinationFixture) { e.Status.Queues[0].Type = "classic" },
			insideRabbit2(inspection{Crashed: []plan.QueueID{haQueue}}))},
		{"process-hung", "queue ha_queue", "sys:resume", hung(hungProcess{Queue: haQueue, Suspended: true})},
		{"process-hung", "ra_server_proc", "kill", hung(hungProcess{Module: "ra_server_proc"})},
		{"process-blocked-by-another", "gen:do_call", "warren stop",
			hung(hungProcess{Stack: []string{"gen:do_call"}})},
		{"process-blocked-by-another", "shutdown", "warren stop",
			hung(hungProcess{Stack: []string{"supervisor:shutdown"}})},
		{"app-stopped", "rabbit2", "still booting", func(e *examinationFixture) {
			takeDownRabbit2(e, "running", true)
			e.Status.Nodes[1].Agent = &peer.Status{Node: &peer.Node{Booting: true}}
		}},
		{"client-not-reading", "rabbit2", "send_pend", hung(hungProcess{Module: "rabbit_writer"})},
		{"process-missing", "ra_log_wal", "restart", insideRabbit2(inspection{Missing: []string{"ra_log_wal"}})},
		{"raft-stalled", "ha_queue", "restart", insideRabbit2(inspection{Groups: []raftGroup{{Queue: haQueue}}})},
		{"shovel-or-federation-down", "shovel a", "docker logs",
			insideRabbit2(inspection{Links: []string{"shovel a"}})},
		{"queue-full", "5 messages", "list_policies", load(queueLoad{Rejects: true, Ready: 5, MaxLength: 5})},
		{"queue-full", "limit is 100 B", "list_policies",
			load(queueLoad{Rejects: true, Ready: 3, ReadyBytes: 90, MaxLength: -1, MaxBytes: 100})},
		{"consumer-stuck", "40 messages", "close_connection",
			insideRabbit2(inspection{Consumers: []stuckConsumer{{QueueID: haQueue, Held: 40}}})},
		{"limit-reached", "leaky (2)", `{"max-connections":103,"max-queues":9}`,
			limited(limits{VHost: "/", Value: map[string]int64{"max-connections": 3, "max-queues": 9}})},
		{"limit-reached", "max-queues", "set_vhost_limits",
			limited(limits{VHost: "/", Value: map[string]int64{"max-queues": 1}})},
		{"limit-reached", "7 of 7", "set_user_limits -- leaky",
			limited(limits{User: "leaky", Value: map[string]int64{"max-channels": 7}})},
		{"memory-alarm", "ha_queue (2.0 KiB), events", "absolute 850", both(sizes, func(e *examinationFixture) {
			n := &e.Status.Nodes[1]
			n.MemoryAlarm, n.MemoryUsed, n.ContainerMemory = true, 800, 1000
		})},
		{"disk-alarm", "events (4.0 KiB), ha_queue", "limit 450000000", both(sizes, func(e *examinationFixture) {
			e.Status.Nodes[1].DiskAlarm, e.Status.Nodes[1].DiskFree = true, 900e6
		})},
		{"publishers-blocked", "app (1)", "conserve_resources", func(e *examinationFixture) {
			e.Status.service.connections = []clientConnection{
				{Node: e.Status.Nodes[1].NodeName, User: "app", State: "blocked"},
			}
		}},
		{"process-hung", "queue ha_queue", "Only a durable queue", hung(hungProcess{Queue: haQueue})},
		{"process-hung", "rabbit2", "\n#   docker restart", hung(hungProcess{Queue: haQueue})},
		{"process-hung", "rabbit2", ").'\n# Check whether", hung(hungProcess{Suspended: true})},
		{"queue-full", "80%", "list_policies", load(queueLoad{Blocking: true, Ready: 9, MaxLength: 10})},
		{"queue-full", "dead-letter", "warren declare", load(queueLoad{Rejects: true, DeadLettered: 5})},
		{"binding-ignored", "to q", "warren stop rabbit2", insideRabbit2(inspection{Routes: []string{"to q"}})},
		{"queue-not-delivering", "ha_queue", "close_connection",
			insideRabbit2(inspection{Starved: []stuckConsumer{{QueueID: haQueue}}})},
		{"publisher-stuck", "flow control", "close_connection",
			insideRabbit2(inspection{Publishers: []stuckPublisher{{User: "app"}}})},
		{"queue-locked", "no heartbeats", "<0.9.0>", both(load(owned), func(e *examinationFixture) {
			e.Status.service.loggedErrors = addLoggedErrors(nil, "T operation queue.declare caused a channel "+
				"exception resource_locked: cannot obtain exclusive access to locked queue 'ha_queue' in vhost '/'.")
		})},
		{"node-limit-reached", "file descriptors", "prlimit", reached("file descriptors")},
		{"node-limit-reached", "rabbit2", "prlimit", both(rabbit2Refuses("no response"),
			func(e *examinationFixture) { e.Status.service.outOfDescriptors = []string{"rabbit2"} })},
		{"node-limit-reached", "ranch_connection_max", "set_max_connections", reached("ranch_connection_max")},
		{"client-check-failed", "limit (0)", `{"max-connections":100}`, withService(service{
			failures: []clientFailure{{"rabbit2", "app", "/", "connection limit (0) is reached"}},
			limits:   []limits{{VHost: "/", Value: map[string]int64{"max-connections": 0}}},
		})},
		{"messages-unroutable", "app in /", "declare", withService(service{channels: []channelRates{futile}})},
		{"redelivery-loop", "app in /", "Stop the", withService(service{channels: []channelRates{futile}})},
		{"redelivery-loop", "ha_queue (5)", "Stop the",
			withService(service{channels: []channelRates{futile}, queueRates: []queueRates{{haQueue, futile.Stats}}})},
		{"client-errors", "login refused", "warren logs",
			withService(service{loggedErrors: []loggedError{{reason: "login refused", count: 3}}})},
		{"not-checked", "could not look", "warren doctor", withService(service{unchecked: []string{"look"}})},
	}
}

func TestQueueThatMayHaveDataIsNeverDeleted(t *testing.T) {
	for _, mutate := range []mutation{deletedOn(), deletedOn("rabbit1", "rabbit2")} {
		e := healthyExamination()
		mutate(&e)
		require.NotEmpty(t, e.diagnose())
		for _, d := range e.diagnose() {
			assert.NotContains(t, strings.Join(d.Fix, "\n"), "delete_queue")
		}
	}
}

func TestBusyClusterGetsNoDiagnosis(t *testing.T) {
	e := healthyExamination()
	var inside inspection
	require.NoError(t, json.Unmarshal([]byte(`{"consumers": [{"vhost": "/", "name": "ha_queue", "held": 1}],
		"queues": [{"name": "ring", "ready": 5, "maxLength": 5}, {"vhost": "/", "name": "ha_queue", "ready": 4,
		"unacknowledged": 40, "rejects": true, "maxLength": 5, "maxBytes": -1}]}`), &inside))
	status := e.Status.observedStatus()
	status.setService(service{
		inspections: map[string]inspection{"rabbit1": inside}, connections: testConnections,
		limits: []limits{
			{User: "app", Value: map[string]int64{"max-connections": 2, "max-channels": -1}},
			{VHost: "closed", Value: map[string]int64{"max-connections": 0}},
		},
		loggedErrors: []loggedError{{count: 1}, {count: 9, last: status.Time.Add(-time.Minute)}},
	})
	assert.Empty(t, status.Problems())
	assert.Equal(t, plan.Known(40), status.Queues[0].Unacknowledged)
}

func TestCheckThatCouldNotRunHasNotPassed(t *testing.T) {
	status := healthyStatus().observedStatus()
	status.setService(service{unchecked: []string{"look inside rabbit1"}})
	assert.False(t, status.Healthy())
}

func TestLoggedErrors(t *testing.T) {
	const prefix = "2027-01-02T03:04:05.6Z "
	const refused = "PLAIN login refused: user 'app' - invalid credentials"
	const unknownTag = "operation basic.ack caused a channel exception precondition_failed: unknown tag "
	var log strings.Builder
	for _, line := range []string{
		refused + "\x1b[0m", `{"msg":"Error:\n` + refused + `","pid":"<0.2.0>"}`,
		"[info] <0.7.0> connection has a client-provided name: warren-doctor", "[error] <0.7.0> " + refused,
		`{"msg":"` + refused + `","pid":"<0.7.0>"}`,
		unknownTag + "1", unknownTag + "2",
		"operation queue.declare caused a channel exception not_found: no queue 'q' in vhost '/'",
		`operation none caused a connection exception connection_forced: "broker forced connection closure"`,
		"connection <0.1.0>: user 'app' authenticated and granted access to vhost '/'",
	} {
		log.WriteString(prefix + line + "\n")
	}
	at := time.Date(2027, 1, 2, 3, 4, 5, 6e8, time.UTC)
	assert.Equal(t, []loggedError{{refused, 2, at}, {unknownTag + "1", 2, at}},
		addLoggedErrors(nil, log.String()))
}

func TestExitReason(t *testing.T) {
	lines := []string{"T hello", "T eheap_alloc: Cannot allocate 9 bytes", "T level=ERROR msg=exited", "T bye"}
	assert.Equal(t, "eheap_alloc: Cannot allocate 9 bytes; level=ERROR msg=exited",
		exitReason(strings.Join(lines, "\n")))
	assert.Equal(t, "bye", exitReason(strings.Join(slices.Delete(lines, 1, 3), "\n")))
}

func TestUnsafeRestartIsNeverSuggested(t *testing.T) {
	obstructed := func(kind peer.ProblemKind) mutation {
		return agentOfRabbit2Reports(peer.Problem{Kind: kind, VHost: "/", Obstacle: "a replica has no data"})
	}
	damaged := insideRabbit2(inspection{Missing: []string{"ra_log_wal"}})
	for name, mutate := range map[string]mutation{
		"virtual host": both(obstructed(peer.VHostStopped), rabbit2Refuses("vhost '/' is down")),
		"frozen VM":    obstructed(peer.VMFrozen),
		"stalled boot": obstructed(peer.BootStalled),
		"Raft system":  both(obstructed(peer.RaftSystemStopped), damaged),
		"firewall":     rabbit2Refuses("cannot connect: no response"),
		"peer down": both(damaged,
			func(e *examinationFixture) { setUnresponsive(&e.Status.Nodes[0], "exited", false, false) }),
	} {
		e := healthyExamination()
		mutate(&e)
		require.NotEmpty(t, e.diagnose(), name)
		for _, d := range e.diagnose() {
			assert.NotRegexp(t, `restart_|warren stop|docker restart.*rabbit`, strings.Join(d.Fix, "\n"), name)
		}
	}
}

func TestOnlyRelatedProblemsExplainARefusal(t *testing.T) {
	for failure, explained := range map[clientFailure]bool{
		{"rabbit1", "leaky", "/", "user connection limit (2) is reached"}: true,
		{"rabbit1", "leaky", "/", "node connection limit (9) is reached"}: false,
		{"rabbit1", "app", "/", "user connection limit (2) is reached"}:   false,
		{"rabbit2", "leaky", "/", "password not allowed"}:                 false,
		{"rabbit2", "app", "/", "no response"}:                            true,
		{"rabbit1", "app", "/", "no response"}:                            false,
	} {
		e := healthyExamination()
		e.Status.service = service{
			failures: []clientFailure{failure}, connections: testConnections,
			limits:      []limits{{User: "leaky", Value: map[string]int64{"max-connections": 2}}},
			inspections: map[string]inspection{"rabbit2": {Processes: make([]hungProcess, 1)}},
		}
		assert.Equal(t, explained, findDiagnosis(t, e.diagnose(), "client-check-failed", "").Consequence, failure)
	}
}

func TestChannelWithoutStatistics(t *testing.T) {
	const list = `[{"message_stats": []}, {"message_stats": {"publish": 3}}]`
	var channels []channel
	require.NoError(t, json.Unmarshal([]byte(list), &channels))
	assert.Equal(t, []channel{{}, {Stats: messageStats{Publish: 3}}}, channels)
}
