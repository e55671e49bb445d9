package doctor

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/topology/stackconfig"
)

// healthyExamination returns an examination of a three-node cluster without any problems.
func healthyExamination() examinationFixture {
	nodeNames := []string{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"}
	var e examinationFixture
	e.Status.Series = "4.3"
	e.Status.Username = "admin"
	e.Status.separateQueues = map[string][]queue{}
	balancer := LoadBalancerStatus{
		LoadBalancerOutput: topology.LoadBalancerOutput{Container: "warren-test-haproxy"},
	}
	for _, nodeName := range nodeNames {
		name := strings.TrimPrefix(nodeName, "rabbit@")
		e.Status.Nodes = append(e.Status.Nodes, NodeStatus{
			NodeOutput: topology.NodeOutput{Name: name, NodeName: nodeName, Container: "warren-test-" + name,
				Type: topology.Disc},
			State: "running", VMListening: true, AMQP: true, ActualType: topology.Disc,
			Members: nodeNames, Running: nodeNames, CookieDigest: "a digest", ClusterID: "home", Version: "4.3.6",
			FeatureFlags: []string{"khepri_db"},
		})
		balancer.Servers = append(balancer.Servers,
			cluster.Server{Proxy: "amqp", Mode: "tcp", Name: name, Status: "UP"})
	}
	e.Status.LoadBalancer = balancer
	e.Status.LoadBalancers = []LoadBalancerStatus{balancer}
	e.Status.Sidecars = append(e.Status.Sidecars, SidecarStatus{
		Container: "warren-test-keepalived", Role: topology.RoleVirtualAddress, State: "running", Health: "healthy",
	})
	e.Status.Queues = []queue{{
		VHost: "/", Name: "ha_queue", Type: "quorum", Durable: true, GroupSize: 3, Leader: nodeNames[0],
		Members: nodeNames, Online: nodeNames,
	}}
	return e
}

// takeDownRabbit2 makes rabbit2 unresponsive, with the given container state, and updates the other nodes,
// the queue and the load balancer to match. vmListening specifies whether rabbit2's Erlang VM still accepts
// connections.
func takeDownRabbit2(e *examinationFixture, state string, vmListening bool) {
	const i = 1
	n := &e.Status.Nodes[i]
	*n = NodeStatus{NodeOutput: n.NodeOutput, State: state, VMListening: vmListening, Error: "no answer"}
	for j := range e.Status.Nodes {
		if j != i {
			e.Status.Nodes[j].Running = withoutName(e.Status.Nodes[j].Running, n.NodeName)
		}
	}
	e.Status.Queues[0].Online = withoutName(e.Status.Queues[0].Online, n.NodeName)
	e.Status.LoadBalancers[0].Servers[i].Status = "DOWN"
}

func withoutName(names []string, name string) []string {
	var remaining []string
	for _, n := range names {
		if n != name {
			remaining = append(remaining, n)
		}
	}
	return remaining
}

func TestHealthyClusterGetsNoDiagnosis(t *testing.T) {
	assert.Empty(t, healthyExamination().diagnose())
}

// diagnosisTest describes an expected diagnosis, and how to cause it in a healthy cluster.
type diagnosisTest struct {
	// name is the expected Diagnosis.Name.
	name      string
	wantFound string // a substring of Diagnosis.Summary
	wantFix   string // a substring of Diagnosis.Fix
	mutate    func(*examinationFixture)
}

// diagnosisTests returns at least one test case for every diagnosis.
func diagnosisTests() []diagnosisTest {
	return append(serviceDiagnosisTests(), []diagnosisTest{
		{"node-missing", "rabbit2", "warren up --stack test", func(e *examinationFixture) {
			takeDownRabbit2(e, cluster.StateMissing, false)
		}},
		{"majority-lost", "rabbit2, rabbit3", "warren recover --stack test", loseMajority},
		{"feature-disabled", "prompt elections: is disabled", "warren up --stack test",
			func(e *examinationFixture) {
				e.Status.DisabledFeatures = []topology.FeatureFailure{{Feature: topology.FeaturePromptElection}}
			}},
		{"disk-missing", "rabbit2", "findmnt --target /mnt/data/warren-test-rabbit2", func(e *examinationFixture) {
			takeDownRabbit2(e, "restarting", false)
			e.Status.Nodes[1].DataMissing = true
			e.Status.Nodes[1].DataDirectory = "/mnt/data/warren-test-rabbit2"
		}},
		{"node-down", "rabbit2", "warren start rabbit2 --stack test", func(e *examinationFixture) {
			takeDownRabbit2(e, "exited", false)
		}},
		{"node-paused", "rabbit2", "docker unpause warren-test-rabbit2", func(e *examinationFixture) {
			takeDownRabbit2(e, "paused", false)
		}},
		{"node-not-started", "rabbit2", "docker logs --tail 50 warren-test-rabbit2", func(e *examinationFixture) {
			takeDownRabbit2(e, "running", false)
		}},
		{"app-stopped", "rabbit2", "warren up --stack test", func(e *examinationFixture) {
			takeDownRabbit2(e, "running", true)
		}},
		{"amqp-listener-down", "rabbit2", "rabbitmq-diagnostics listeners", func(e *examinationFixture) {
			e.Status.Nodes[1].AMQP = false
		}},
		{"node-drained", "rabbit2", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Nodes[1].Drained = true
		}},
		{"node-type-mismatch", "rabbit2", "with a new node in place of rabbit2", func(e *examinationFixture) {
			e.Status.Nodes[1].Type = topology.RAM
		}},
		{"network-partition", "rabbit2: has no connection to rabbit1, rabbit3",
			"docker network inspect warren-test",
			func(e *examinationFixture) {
				e.Status.Nodes[1].Running = []string{"rabbit@rabbit2"}
			}},
		{"network-partition", "recorded a partition from rabbit1", "docker restart warren-test-rabbit2",
			func(e *examinationFixture) {
				e.Status.Nodes[1].Partitions = []string{"rabbit@rabbit1"}
			}},
		{"memory-alarm", "rabbit2", "memory_breakdown", func(e *examinationFixture) {
			e.Status.Nodes[1].MemoryAlarm = true
		}},
		{"disk-alarm", "rabbit2", "docker exec warren-test-rabbit2 df -h /var/lib/rabbitmq",
			func(e *examinationFixture) { e.Status.Nodes[1].DiskAlarm = true }},
		{"memory-near-limit", "rabbit2", "warren:memoryLimit", func(e *examinationFixture) {
			e.Status.Nodes[1].MemoryUsed = 9
			e.Status.Nodes[1].MemoryWatermark = 10
		}},
		{"disk-space-low", "rabbit2", "df -h", func(e *examinationFixture) {
			e.Status.Nodes[1].DiskFree = 11
			e.Status.Nodes[1].DiskFreeLimit = 10
		}},
		{"file-descriptors-near-limit", "rabbit2", "warren:connectionMax", func(e *examinationFixture) {
			e.Status.Nodes[1].Descriptors = Usage{Used: 9, Limit: 10}
		}},
		{"erlang-processes-near-limit", "rabbit2", "list_connections", func(e *examinationFixture) {
			e.Status.Nodes[1].Processes = Usage{Used: 9, Limit: 10}
		}},
		{"connections-near-limit", "rabbit2", "warren:connectionMax", func(e *examinationFixture) {
			e.Status.Nodes[1].Connections = 9
			e.Status.ConnectionMax = 10
		}},
		{"cookie-mismatch", "rabbit2", "docker restart warren-test-rabbit2",
			func(e *examinationFixture) { e.Status.Nodes[1].CookieDigest = "another" }},
		{"cookie-unreadable", "rabbit2", "docker restart warren-test-rabbit2",
			func(e *examinationFixture) { e.Status.Nodes[1].CookieDigest = "" }},
		{"membership-mismatch", "rabbit2: does not count rabbit1, rabbit3", "warren up --stack test",
			func(e *examinationFixture) {
				splitOffRabbit2(e, nil)
			}},
		{"membership-mismatch", "rabbit1: does not count rabbit2", "warren up --stack test", forgetRabbit2},
		{"membership-mismatch", "rabbit1: does not count rabbit2", "joins as a new member",
			func(e *examinationFixture) {
				takeDownRabbit2(e, "running", true)
				forgetRabbit2(e)
			}},
		{"unexpected-member", "rabbit@rabbit9: is a member of the cluster according to", "warren up --stack test",
			func(e *examinationFixture) {
				addStrayMember(e, true)
			}},
		{"management-login-failed", "rabbit2", "warren output password --stack test | " +
			"docker exec -i warren-test-rabbit2 rabbitmqctl change_password admin",
			func(e *examinationFixture) {
				takeDownRabbit2(e, "running", true)
				e.Status.Nodes[1].AMQP = true
				e.Status.Nodes[1].LoginRejected = true
			}},
		{"raft-system-stopped", "rabbit2", "warren up", func(e *examinationFixture) {
			takeDownRabbit2(e, "running", true)
			e.Status.Nodes[1].AMQP = true
			e.Status.Nodes[1].LoginRejected = true
			e.Status.Nodes[1].RaftSystemStopped = true
		}},
		{"management-unresponsive", "rabbit2", "rabbitmq-diagnostics check_running", func(e *examinationFixture) {
			takeDownRabbit2(e, "running", true)
			e.Status.Nodes[1].AMQP = true
		}},
		{"version-mismatch", "rabbit2", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Nodes[1].Version = "4.2.1"
		}},
		{"series-mismatch", "rabbit2: runs RabbitMQ 4.3.6", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Series = "4.4"
		}},
		{"feature-flag-mismatch", "rabbit2", "rabbitmqctl enable_feature_flag all", func(e *examinationFixture) {
			e.Status.Nodes[1].FeatureFlags = []string{"quorum_queue"}
		}},
		{"queue-listing-failed", "no node answers", "Fix the node problems first", func(e *examinationFixture) {
			e.Status.QueuesError = "no node answers"
		}},
		{"replicas-in-one-zone", "ha_queue: has 2 of its 3 replicas in zone a",
			"add_member --vhost / -- ha_queue rabbit@rabbit5", func(e *examinationFixture) {
				placeInZones(e, "a", "a", "b", "b", "c")
			}},
		{"delay-queue-expires", "ha_queue: is a quorum queue that can expire", "default_queue_type",
			func(e *examinationFixture) {
				e.Status.Queues[0].Policy = map[string]any{"expires": 13000, "message-ttl": 3000}
			}},
		{"queue-down", "legacy: is down", "docker logs --tail 50 warren-test-rabbit1", func(e *examinationFixture) {
			e.Status.Queues = append(e.Status.Queues,
				queue{VHost: "/", Name: "legacy", Type: "classic", State: "down",
					Members: []string{"rabbit@rabbit1"}})
		}},
		{"replica-not-voting", "rabbit3 are not voters", "quorum_status --vhost / -- ha_queue",
			func(e *examinationFixture) {
				e.Status.Queues[0].NonVoters = []string{"rabbit@rabbit3"}
			}},
		{"frequent-leader-elections", "started an election", "docker stats", func(e *examinationFixture) {
			e.Status.Queues[0].Electing = true
			e.Status.Queues = slices.Repeat(e.Status.Queues[:1], 10)
		}},
		{"replica-behind", "rabbit3 is 1000 log entries behind", "quorum_status --vhost / -- ha_queue",
			func(e *examinationFixture) {
				e.Status.Queues[0].Behind = map[string]int64{"rabbit@rabbit3": 1000}
			}},
		{"replica-offline", "events: its replicas on rabbit3", "rabbitmq-streams stream_status --vhost / -- " +
			"events", func(e *examinationFixture) {
			stream := e.Status.Queues[0]
			stream.Type = "stream"
			stream.Name = "events"
			stream.Online = stream.Online[:2]
			e.Status.Queues = append(e.Status.Queues, stream)
		}},
		{"queue-under-replicated", "events: has 2 of 3", "rabbitmq-streams add_replica --vhost / -- events " +
			"rabbit@rabbit3", func(e *examinationFixture) {
			e.Status.Queues = append(e.Status.Queues, e.Status.Queues[0])
			q := &e.Status.Queues[1]
			q.Type = "stream"
			q.Name = "events"
			q.Members = q.Members[:2]
			q.Online = q.Online[:2]
		}},
		{"sidecar-missing", "warren-test-keepalived", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Sidecars[0].State = "missing"
		}},
		{"sidecar-down", "warren-test-keepalived", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Sidecars[0].State = "exited"
		}},
		{"sidecar-down", "warren-test-keepalived", "docker unpause warren-test-keepalived",
			func(e *examinationFixture) {
				e.Status.Sidecars[0].State = "paused"
			}},
		{"sidecar-unhealthy", "warren-test-keepalived", "logs --tail 50 warren-test-keepalived",
			func(e *examinationFixture) { e.Status.Sidecars[0].Health = "unhealthy" }},
		{"certificate-expiring-soon", "certificate expires on", "warren renew --stack test",
			func(e *examinationFixture) {
				e.Status.Certificates = []CertificateStatus{
					{Subject: "rabbit1", Expires: e.Status.Time.Add(time.Hour), WarnAfter: e.Status.Time.Add(-time.Hour)},
				}
			}},
		{"certificate-invalid", "clients reject", "warren up --stack test", func(e *examinationFixture) {
			e.Status.Certificates = []CertificateStatus{{Subject: "rabbit1", VerifyError: "it has expired"}}
		}},
		{"queue-without-leader", "ha_queue", "rabbitmq-queues quorum_status --vhost / -- ha_queue",
			func(e *examinationFixture) { e.Status.Queues[0].Leader = "" }},
		{"replica-offline", "on rabbit3 receive nothing", "restart_stopped", func(e *examinationFixture) {
			e.Status.Queues[0].Online = e.Status.Queues[0].Online[:2]
		}},
		{"queue-under-replicated", "has 1 of 3 replicas", "add_member --vhost / -- ha_queue rabbit@rabbit3",
			func(e *examinationFixture) {
				q := &e.Status.Queues[0]
				q.Members = q.Members[:1]
				q.Online = q.Online[:1]
			}},
		{"queue-not-replicated", "legacy: is a classic queue",
			"rabbitmqctl delete_queue --vhost / --if-empty --if-unused " +
				"-- legacy", func(e *examinationFixture) {
				e.Status.Queues = append(e.Status.Queues,
					queue{VHost: "/", Name: "legacy", Type: "classic", State: "running",
						Durable: true,
						Members: []string{"rabbit@rabbit1"}})
			}},
		{"leaders-unbalanced", "rabbit1", "warren start --all", func(e *examinationFixture) {
			e.Status.Queues = append(e.Status.Queues, e.Status.Queues[0], e.Status.Queues[0])
		}},
		{"load-balancer-down", "exited", "docker start warren-test-haproxy", func(e *examinationFixture) {
			e.Status.LoadBalancers[0].State = "exited"
			e.Status.LoadBalancers[0].Error = "container exited"
		}},
		{"load-balancer-down", "paused", "docker unpause warren-test-haproxy", func(e *examinationFixture) {
			e.Status.LoadBalancers[0].State = "paused"
			e.Status.LoadBalancers[0].Error = "container paused"
		}},
		{"load-balancer-down", "missing", "warren up --stack test", func(e *examinationFixture) {
			e.Status.LoadBalancers[0].State = "missing"
			e.Status.LoadBalancers[0].Error = "container missing"
		}},
		{"load-balancer-down", "401", "warren up --stack test", func(e *examinationFixture) {
			e.Status.LoadBalancers[0].State = "running"
			e.Status.LoadBalancers[0].Error = "401 Unauthorized"
		}},
		{"backend-server-down", "rabbit2: accepts", "docker restart warren-test-haproxy",
			func(e *examinationFixture) {
				e.Status.LoadBalancers[0].Servers[1].Status = "DOWN"
			}},
		{"backend-server-stale", "rabbit2: does not accept", "docker restart warren-test-haproxy",
			func(e *examinationFixture) {
				e.Status.Nodes[1].AMQP = false
			}},
		{"backend-server-missing", "rabbit3", "warren up --stack test", func(e *examinationFixture) {
			e.Status.LoadBalancers[0].Servers = e.Status.LoadBalancers[0].Servers[:2]
		}},
		{"leftover-fault", "rabbit2: packet filters", "warren doctor --heal --stack test",
			func(e *examinationFixture) {
				e.Leftovers = []string{"rabbit2: packet filters in the chain WARREN-FAULT"}
			}},
	}...)
}

func TestDiagnoses(t *testing.T) {
	for _, test := range diagnosisTests() {
		t.Run(test.name+" "+test.wantFound, func(t *testing.T) {
			e := healthyExamination()
			test.mutate(&e)
			diagnosis := findDiagnosis(t, e.diagnose(), test.name, test.wantFound)
			assert.Contains(t, strings.Join(diagnosis.Fix, "\n"), test.wantFix)
			assert.NotEmpty(t, diagnosis.Description)
		})
	}
}

func TestSidecarDiagnosisDependsOnItsRole(t *testing.T) {
	for role, explanation := range map[string]string{
		topology.RoleVirtualAddress: "the address can no longer move",
		topology.RolePrometheus:     "requires one Prometheus", topology.RoleAlertmanager: "one Alertmanager",
		topology.RoleGrafana: "Grafana is not required",
	} {
		for state, name := range map[string]string{"missing": "sidecar-missing", "exited": "sidecar-down"} {
			e := healthyExamination()
			e.Status.Sidecars = append(e.Status.Sidecars,
				SidecarStatus{Container: "warren-test-sidecar", Role: role, State: state})
			assert.Contains(t, findDiagnosis(t, e.diagnose(), name, "warren-test-sidecar").Description, explanation)
		}
	}
}

// The engine of a host that is switched off cannot return logs, so the fix must not suggest reading them.
func TestHostsThatAreOff(t *testing.T) {
	stackTopology, err := stackconfig.New("test", topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "unix:///nosuch1", Address: "192.0.2.1"},
		{Name: "h2", Engine: "unix:///nosuch2", Address: "192.0.2.2"},
		{Name: "h3", Engine: "unix:///nosuch3", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	c, err := cluster.Open(stackTopology.Outputs(topology.Secrets{}))
	require.NoError(t, err)
	defer c.Close()
	noLeftovers := func(context.Context, *cluster.Cluster) ([]string, error) { return nil, nil }
	e, err := Examine(t.Context(), c, noLeftovers)
	require.NoError(t, err)
	diagnoses := Diagnose(e)
	for name, found := range map[string]string{"node-down": "rabbit1", "load-balancer-down": "haproxy-h1"} {
		fix := findDiagnosis(t, diagnoses, name, found).Fix
		// The fix consists of three comments and no command.
		require.Len(t, fix, 3)
		assert.Contains(t, fix[0], "# Start host h1")
		assert.Contains(t, fix[1], "replace it")
	}
}

func TestSuggestedCommandsNameTheOrganization(t *testing.T) {
	hosts := enginetest.Hosts("unix:///nosuch1")
	stack, err := stackconfig.New("prod", topology.Config{Hosts: hosts})
	require.NoError(t, err)
	stack.Organization = "acme"
	outputs := stack.Outputs(topology.Secrets{})
	c, err := cluster.Open(outputs)
	require.NoError(t, err)
	defer c.Close()
	noLeftovers := func(context.Context, *cluster.Cluster) ([]string, error) { return nil, nil }

	e, err := Examine(t.Context(), c, noLeftovers)

	require.NoError(t, err)
	assert.Equal(t, "warren up --stack acme/prod", e.upCommand())
	alerts := monitoring.OwnRuleFile(monitoring.FromOutputs(outputs))
	assert.Contains(t, alerts, "--stack acme/prod")
	assert.NotContains(t, alerts, "--stack prod")
}

func TestNodeDownDiagnosisMentionsALostMajority(t *testing.T) {
	e := healthyExamination()
	// Stop the nodes one after another. From the second node on, the majority is lost.
	explanations := []string{monitoring.RunbookNodeDown, "Without a majority", "Without a majority"}
	for i, explanation := range explanations {
		setUnresponsive(&e.Status.Nodes[i], "exited", false, false)
		assert.Contains(t, findDiagnosis(t, e.diagnose(), "node-down", "rabbit1").Description, explanation)
	}
}

// The suggested commands must name the load balancer that has the problem.
func TestEachLoadBalancerHasItsOwnProblems(t *testing.T) {
	e := healthyExamination()
	second := e.Status.LoadBalancers[0]
	second.Container = "warren-test-haproxy-h2"
	second.Servers = slices.Clone(second.Servers)
	second.Servers[1].Status = "DOWN"
	e.Status.LoadBalancers = append(e.Status.LoadBalancers, second)
	assert.Contains(t, findDiagnosis(t, e.diagnose(), "backend-server-down", "rabbit2").Fix,
		"docker restart warren-test-haproxy-h2")
	e.Status.LoadBalancers[1].State = "exited"
	e.Status.LoadBalancers[1].Error = "container exited"
	assert.Contains(t, findDiagnosis(t, e.diagnose(), "load-balancer-down", "haproxy-h2").Fix,
		"docker start warren-test-haproxy-h2")
}

// findDiagnosis returns the diagnosis with the given name whose Summary field contains found. It fails the
// test if there is none.
func findDiagnosis(t *testing.T, diagnoses []Diagnosis, name, found string) Diagnosis {
	t.Helper()
	for _, d := range diagnoses {
		if d.Name == name && strings.Contains(d.Summary, found) {
			return d
		}
	}
	require.Failf(t, "diagnosis not found", "%s with %q among %+v", name, found, diagnoses)
	return Diagnosis{}
}

func TestEveryKindOfProblemIsTested(t *testing.T) {
	tested := map[string]bool{}
	for _, test := range diagnosisTests() {
		tested[test.name] = true
	}
	for _, kind := range allKinds() {
		assert.True(t, tested[string(kind)], kind)
	}
}

// loseMajority marks the containers and volumes of all nodes except the first as missing.
func loseMajority(e *examinationFixture) {
	for i := 1; i < len(e.Status.Nodes); i++ {
		n := &e.Status.Nodes[i]
		*n = NodeStatus{
			NodeOutput: n.NodeOutput, State: cluster.StateMissing, VolumeMissing: true, Error: "no answer",
		}
	}
}

func TestALostMajorityIsTheFirstDiagnosis(t *testing.T) {
	e := healthyExamination()
	loseMajority(&e)
	diagnoses := e.diagnose()
	assert.Equal(t, "majority-lost", diagnoses[0].Name)
	assert.True(t, findDiagnosis(t, diagnoses, "node-missing", "rabbit2").Consequence)
}

func TestCausesComeBeforeTheirConsequences(t *testing.T) {
	e := healthyExamination()
	takeDownRabbit2(&e, "exited", false)
	e.Status.LoadBalancers[0].Servers[1].Status = "UP"
	diagnoses := e.diagnose()
	require.Len(t, diagnoses, 3)
	assert.Equal(t, "node-down", diagnoses[0].Name)
	assert.False(t, diagnoses[0].Consequence)
	assert.True(t, findDiagnosis(t, diagnoses, "replica-offline", "rabbit2").Consequence)
	assert.True(t, findDiagnosis(t, diagnoses, "backend-server-stale", "rabbit2").Consequence)
}

// Renewing a certificate does not start a stopped load balancer. A load balancer's failure therefore counts
// as a consequence of its rejected certificate only if the load balancer is running.
func TestStoppedLoadBalancerIsNotBlamedOnItsCertificate(t *testing.T) {
	for state, isConsequence := range map[string]bool{"running": true, "exited": false} {
		e := healthyExamination()
		balancer := &e.Status.LoadBalancers[0]
		balancer.State = state
		balancer.Error = "does not answer"
		e.Status.Certificates = []CertificateStatus{{Subject: balancer.Container, VerifyError: "it has expired"}}
		assert.Equal(t, isConsequence,
			findDiagnosis(t, e.diagnose(), "load-balancer-down", balancer.Container).Consequence, state)
	}
}

func TestPartitionIsAConsequenceOfAnotherCookie(t *testing.T) {
	e := healthyExamination()
	e.Status.Nodes[1].CookieDigest = "another"
	e.Status.Nodes[1].Running = []string{"rabbit@rabbit2"}
	diagnoses := e.diagnose()
	assert.Equal(t, "cookie-mismatch", diagnoses[0].Name)
	assert.True(t, findDiagnosis(t, diagnoses, "network-partition", "rabbit2").Consequence)
}

func TestNodeInASeparateClusterIsReportedOnce(t *testing.T) {
	e := healthyExamination()
	e.Status.Nodes[1].Members = []string{"rabbit@rabbit2"}
	e.Status.Nodes[1].Running = []string{"rabbit@rabbit2"}
	for _, i := range []int{0, 2} {
		e.Status.Nodes[i].Members = []string{"rabbit@rabbit1", "rabbit@rabbit3"}
		e.Status.Nodes[i].Running = e.Status.Nodes[i].Members
	}
	var names []string
	for _, d := range e.diagnose() {
		names = append(names, d.Name)
	}
	assert.Equal(t, []string{MembershipMismatch}, names)
}
