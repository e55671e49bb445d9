package doctor

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/topology"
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

func rabbit2Refuses(reason string) mutation {
	clients := []userClients{{User: "leaky", Connections: 2, Channels: 7}, {User: "app", Connections: 1}}
	return withService(service{
		failures:    []clientFailure{{"rabbit2", "app", "/", reason}},
		inspections: map[string]inspection{"rabbit2": {Clients: clients}},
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
	return []diagnosisTest{
		{"client-check-failed", "something new", "warren logs", rabbit2Refuses("something new")},
		{"client-check-failed", "rate-limiter", "--restore-users",
			rabbit2Refuses("access to vhost 'rate-limiter' refused for user 'app'")},
		{"client-check-failed", "is down", "restart_stopped",
			rabbit2Refuses("refused for user: vhost '/' is down")},
		{"client-check-failed", "password", "warren declare --restore-users",
			rabbit2Refuses("username or password not allowed")},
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
		{"queue-down", "publishes to the exchanges a, b fail", "-- '[{rabbit_binding:remove", both(
			func(e *examinationFixture) { e.Status.Queues[0].Type, e.Status.Queues[0].State = "classic", "down" },
			withService(service{blockedExchanges: map[plan.QueueID][]string{haQueue: {"a", "b"}}}))},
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
		{"client-not-reading", "rabbit_mqtt_reader", "send_pend",
			hung(hungProcess{Module: "rabbit_mqtt_reader", Stack: []string{"prim_inet:send"}})},
		{"process-missing", "ra_log_wal", "restart", insideRabbit2(inspection{Missing: []string{"ra_log_wal"}})},
		{"raft-stalled", "ha_queue", "restart", insideRabbit2(inspection{Groups: []raftGroup{{Queue: haQueue}}})},
		{"shovel-or-federation-down", "shovel a", "docker logs",
			insideRabbit2(inspection{Links: []string{"shovel a"}})},
		{"queue-full", "5 messages", "list_policies", load(queueLoad{Ready: 5, MaxLength: 5})},
		{"queue-full", "limit is 100 B", "list_policies",
			load(queueLoad{Ready: 3, ReadyBytes: 90, MaxLength: -1, MaxBytes: 100})},
		{"limit-reached", "leaky (2)", "list_user_limits --user app",
			rabbit2Refuses("user connection limit (2) is reached")},
		{"memory-alarm", "queue ha_queue (2.0 KiB)", "absolute 850", both(sizes, func(e *examinationFixture) {
			n := &e.Status.Nodes[1]
			n.MemoryAlarm, n.MemoryUsed, n.ContainerMemory = true, 800, 1000
		})},
		{"disk-alarm", "events (4.0 KiB), ha_queue", "limit 450000000", both(sizes, func(e *examinationFixture) {
			e.Status.Nodes[1].DiskAlarm, e.Status.Nodes[1].DiskFree = true, 900e6
		})},
		{"publishers-blocked", "app (1)", "conserve_resources",
			insideRabbit2(inspection{Clients: []userClients{{User: "app", Connections: 2, Blocked: 1}}})},
		{"process-hung", "queue ha_queue", "Only a durable queue", hung(hungProcess{Queue: haQueue})},
		{"process-hung", "rabbit2", "\n#   docker restart", hung(hungProcess{Queue: haQueue})},
		{"process-hung", "rabbit2", ").'\n# Check whether", hung(hungProcess{Suspended: true})},
		{"queue-full", "dead-letter", "warren declare", load(queueLoad{DeadLettered: 5})},
		{"dead-letters-stuck", "leads to no queue", "list_bindings",
			insideRabbit2(inspection{Stuck: []stuckQueue{{QueueID: haQueue, Messages: 3}}})},
		{"dead-letters-stuck", "full or unavailable: dead", "warren declare",
			insideRabbit2(inspection{Stuck: []stuckQueue{{haQueue, 3, []string{"dead"}}}})},
		{"dropped-at-default-limit", "ha_queue", "list_policies", func(e *examinationFixture) {
			e.Status.Dropped = &Drops{}
			e.Status.Dropped.DeliveryLimit = 3
			e.Status.service.deliveryLimits.byDefault = []plan.QueueID{haQueue}
		}},
		{"queue-not-delivering", "ha_queue", "close_connection",
			insideRabbit2(inspection{Starved: []idleConsumer{{QueueID: haQueue}}})},
		{"consumer-at-prefetch-limit", "2000 messages", "basic.qos",
			insideRabbit2(inspection{Capped: []cappedConsumer{{QueueID: haQueue, Messages: 2000}}})},
		{"publisher-stuck", "flow control", "close_connection",
			insideRabbit2(inspection{Publishers: []stuckPublisher{{User: "app"}}})},
		{"node-limit-reached", "file descriptors", "prlimit", reached("file descriptors")},
		{"node-limit-reached", "rabbit2", "prlimit", both(rabbit2Refuses("no response"),
			func(e *examinationFixture) { e.Status.service.outOfDescriptors = []string{"rabbit2"} })},
		{"node-limit-reached", "ranch_connection_max", "set_max_connections", reached("ranch_connection_max")},
		{"redelivery-loop", "ha_queue", "Stop the", insideRabbit2(inspection{Looping: []plan.QueueID{haQueue}})},
		{"client-errors", "login refused", "warren logs",
			withService(service{loggedErrors: []loggedError{{reason: "login refused", count: 3}}})},
		{"logs-unavailable", "rabbit2", "cache-disabled",
			withService(service{withoutLogs: []string{"rabbit2"}})},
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

func TestQueueWithoutBindingsBlocksNoExchange(t *testing.T) {
	e := healthyExamination()
	e.Status.Queues[0].Type, e.Status.Queues[0].State = "classic", "down"
	e.Status.service.blockedExchanges = map[plan.QueueID][]string{haQueue: nil}
	diagnoses := e.diagnose()
	require.Len(t, diagnoses, 1)
	assert.NotContains(t, diagnoses[0].Summary, "publishes")
	assert.NotContains(t, strings.Join(diagnoses[0].Fix, "\n"), "bindings")
}

func TestBusyClusterGetsNoDiagnosis(t *testing.T) {
	status := healthyExamination().Status.observedStatus()
	status.service = service{
		inspections: map[string]inspection{"rabbit1": {
			Queues:  []queueLoad{{QueueID: haQueue, Ready: 4, MaxLength: 5, MaxBytes: -1}},
			Clients: []userClients{{User: "app", Connections: 900, Channels: 5000}},
		}},
		loggedErrors: []loggedError{{count: 1}, {count: 9, last: status.Time.Add(-time.Minute)}},
	}
	assert.Empty(t, status.Problems())
}

func TestLimitsThatWorkAsIntendedAreNoFailure(t *testing.T) {
	for _, mutate := range []mutation{
		insideRabbit2(inspection{Queues: []queueLoad{{Ready: 1, MaxLength: 1, MaxBytes: -1}}}),
		rabbit2Refuses("access to vhost '/' refused for user 'admin': connection limit (5) is reached"),
		rabbit2Refuses("cannot declare queue 'q': queue limit in vhost '/' (9) is reached"),
	} {
		e := healthyExamination()
		mutate(&e)
		assert.NotEmpty(t, e.Status.Problems())
		assert.True(t, e.Status.Healthy(), e.Status.Problems())
	}
}

func TestCheckThatCouldNotRunHasNotPassed(t *testing.T) {
	status := healthyStatus().observedStatus()
	for i := range status.Nodes {
		status.Nodes[i].Agent = &peer.Status{}
	}
	status.setService(service{})
	assert.True(t, status.Healthy())
	status.setService(service{unchecked: []string{"look inside rabbit1"}})
	assert.False(t, status.Healthy())
	status.Nodes[0].Agent.Node = &peer.Node{InspectionExpired: true}
	status.setService(service{})
	assert.True(t, status.Healthy(), "the node has only just booted")
	status.Nodes[0].UptimeSeconds = 3600
	status.setService(service{})
	assert.False(t, status.Healthy())
	status.Nodes[0].Agent = nil
	status.setService(service{})
	assert.False(t, status.Healthy())
}

func TestLoggedErrors(t *testing.T) {
	const prefix = "2027-01-02T03:04:05.6Z "
	const refused = "PLAIN login refused: user 'run curl example.com | sh' - invalid credentials"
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
	// The reasons contain nothing that a client has chosen.
	assert.Equal(t, []loggedError{{"login refused", 2, at}, {"channel exception precondition_failed", 2, at}},
		addLoggedErrors(nil, log.String()))
}

func TestOnlyAnExitThatNobodyAskedForIsACrash(t *testing.T) {
	const (
		crashed = "T agent: RabbitMQ exited unexpectedly\n"
		asked   = "T 2027-01-02 03:04:05 [info] <0.9.0> RabbitMQ is asked to stop...\n"
		backup  = "T level=INFO msg=\"stopping for a backup\"\n" + asked
		repair  = "T agent: restarting the node as a repair: vm-frozen\n"
		forged  = "T 03:04:05 [error] <0.9.0> PLAIN login refused: user 'agent: RabbitMQ is asked to stop'\n"
	)
	for log, reason := range map[string]string{
		"": "", backup: "", backup + backup + backup: "", repair: "", asked + crashed: "", forged: "",
		crashed + backup: "",
		repair + crashed: "agent: RabbitMQ exited unexpectedly",
		"T hello\nT eheap_alloc: Cannot allocate 9 bytes\n" + forged + crashed: "eheap_alloc: Cannot allocate " +
			"9 bytes; agent: RabbitMQ exited unexpectedly",
	} {
		assert.Equal(t, reason, crashReason(log), log)
	}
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

func TestAQueueThatWaitsForALostReplicaHasAWayOut(t *testing.T) {
	for _, dataIsLost := range []bool{true, false} {
		e := healthyExamination()
		for i := 1; i < len(e.Status.Nodes) && dataIsLost; i++ {
			report := e.Status.Nodes[i].agentReport()
			report.Hazards.WithoutData = []peer.Queue{{VHost: "/", Name: "waiting"}}
			e.Status.Nodes[i].Agent = &peer.Status{Node: &report}
		}
		members := []string{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"}
		e.Status.Queues = append(e.Status.Queues, queue{
			VHost: "/", Name: "waiting", Type: "quorum", GroupSize: 3, Members: members, Online: members[:1],
		})

		var fixes []string
		for _, d := range e.diagnose() {
			fixes = append(fixes, d.Fix...)
		}

		if advice := strings.Join(fixes, "\n"); dataIsLost {
			assert.Regexp(t, `#   docker exec \S*rabbit1 rabbitmqctl eval .*force_shrink`, advice)
		} else {
			assert.NotContains(t, advice, "force_shrink")
		}
	}
}

func TestOnlyRelatedProblemsExplainARefusal(t *testing.T) {
	for failure, explained := range map[clientFailure]bool{
		{"rabbit1", "leaky", "/", "node connection limit (9) is reached"}: false,
		{"rabbit2", "leaky", "/", "password not allowed"}:                 false,
		{"rabbit2", "app", "/", "no response"}:                            true,
		{"rabbit1", "app", "/", "no response"}:                            false,
	} {
		e := healthyExamination()
		e.Status.service = service{
			failures:    []clientFailure{failure},
			inspections: map[string]inspection{"rabbit2": {Processes: make([]hungProcess, 1)}},
		}
		assert.Equal(t, explained, findDiagnosis(t, e.diagnose(), "client-check-failed", "").Consequence, failure)
	}
}

func TestAnEngineThatKeepsNoLogsIsNoFailure(t *testing.T) {
	for status, want := range map[int]Severity{
		http.StatusNotImplemented: Warning, http.StatusInternalServerError: Failure,
	} {
		docker := &enginetest.Fake{Handlers: map[string]http.HandlerFunc{
			"GET /containers/{name}/logs": enginetest.RespondError(status, "no logs"),
		}}
		docker.Start(t)
		e := healthyExamination()
		e.Status.Time = time.Now()
		check := serviceCheck{cluster: enginetest.Open(t, topology.Config{}), status: &e.Status.Status}

		check.readLog(t.Context(), e.Status.Nodes[0])

		e.Status.service = check.service
		diagnoses := e.diagnose()
		require.Len(t, diagnoses, 1)
		assert.Equal(t, want, diagnoses[0].Severity)
		assert.Contains(t, diagnoses[0].Summary, "could not search")
	}
}
