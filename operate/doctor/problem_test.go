package doctor

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/stackconfig"
)

// healthyStatus returns a three-node cluster without any problems.
func healthyStatus() statusFixture {
	names := []string{"rabbit1", "rabbit2", "rabbit3"}
	nodeNames := []string{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"}
	status := statusFixture{Status: Status{Time: time.Unix(0, 0)}}
	balancer := LoadBalancerStatus{
		LoadBalancerOutput: topology.LoadBalancerOutput{Container: "warren-test-haproxy"}, State: "running",
	}
	for i, name := range names {
		status.Nodes = append(status.Nodes, NodeStatus{
			NodeOutput: topology.NodeOutput{Name: name, NodeName: nodeNames[i], Container: "warren-test-" + name,
				Type: topology.Disc},
			State: "running", VMListening: true, AMQP: true,
			Version: "4.3.6", ErlangVersion: "29.1", ActualType: topology.Disc,
			Members: nodeNames, Running: nodeNames,
			FeatureFlags: []string{"khepri_db", "quorum_queue"}, CookieDigest: "a digest",
			MemoryUsed: 1 << 27, MemoryWatermark: 1 << 30, DiskFree: 1 << 36, DiskFreeLimit: 1 << 31,
		})
		for _, proxy := range []cluster.Server{{Proxy: "amqp", Mode: "tcp"}, {Proxy: "management", Mode: "http"}} {
			proxy.Name = name
			proxy.Status = "UP"
			proxy.Check = "L7OK"
			balancer.Servers = append(balancer.Servers, proxy)
		}
	}
	status.LoadBalancer = balancer
	status.LoadBalancers = []LoadBalancerStatus{balancer}
	status.Sidecars = []SidecarStatus{
		{Container: "warren-test-keepalived", Role: topology.RoleVirtualAddress, State: "running",
			Health: "starting"},
	}
	status.Series = "4.3"
	status.Username = "admin"
	status.Queues = []queue{{
		VHost: "/", Name: "ha_queue", Type: "quorum", State: "running", GroupSize: 3,
		Leader: nodeNames[0], Members: nodeNames, Online: nodeNames,
	}}
	return status
}

func TestHealthyClusterHasNoProblems(t *testing.T) {
	assert.Empty(t, healthyStatus().Problems())
	assert.True(t, healthyStatus().Healthy())
}

// setUnresponsive resets a node to what is known when its management API does not respond. state is the
// state of its container. vmListening and amqp say whether its Erlang VM and its AMQP port accept
// connections.
func setUnresponsive(n *NodeStatus, state string, vmListening, amqp bool) {
	*n = NodeStatus{NodeOutput: n.NodeOutput, State: state, VMListening: vmListening, AMQP: amqp,
		CookieDigest: n.CookieDigest,
		Error:        "GET /api/nodes: context deadline exceeded"}
	if state != "running" {
		n.CookieDigest = ""
	}
}

// problemTest describes an expected problem, and how to cause it in a healthy cluster.
type problemTest struct {
	kind     Kind
	subject  string
	severity Severity
	detail   string
	mutate   func(*statusFixture)
}

// problemTests returns test cases for the severity and text of problems. The cases in diagnosisTests check
// neither.
func problemTests() []problemTest {
	const node, queueName = "rabbit2", "ha_queue"
	return []problemTest{
		{"node-missing", node, Failure, "does not exist", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], cluster.StateMissing, false, false)
		}},
		{"node-down", node, Failure, "is exited",
			func(s *statusFixture) { setUnresponsive(&s.Nodes[1], "exited", false, false) }},
		{"node-paused", node, Failure, "is paused", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "paused", false, false)
		}},
		{"node-not-started", node, Failure, "the Erlang VM does not accept", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "running", false, false)
		}},
		{"app-stopped", node, Failure, "but RabbitMQ is not", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "running", true, false)
		}},
		{"management-unresponsive", node, Failure, "deadline", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "running", true, true)
		}},
		{"management-login-failed", node, Failure, `rejects user "admin"`,
			func(s *statusFixture) {
				setUnresponsive(&s.Nodes[1], "running", true, true)
				s.Nodes[1].LoginRejected = true
			}},
		{RaftSystemStopped, node, Failure, "is running without its queues", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "running", true, true)
			s.Nodes[1].LoginRejected = true
			s.Nodes[1].RaftSystemStopped = true
		}},
		{"amqp-listener-down", node, Failure, "does not listen",
			func(s *statusFixture) { s.Nodes[1].AMQP = false }},
		{"node-drained", node, Failure, "maintenance", func(s *statusFixture) { s.Nodes[1].Drained = true }},
		{"node-drained", node, Failure, "maintenance", func(s *statusFixture) {
			setUnresponsive(&s.Nodes[1], "running", true, false)
			s.Nodes[1].Drained = true
		}},
		{"node-type-mismatch", node, Warning, "a disc node but should be a ram node", func(s *statusFixture) {
			s.Nodes[1].Type = topology.RAM
		}},
		{"membership-mismatch", node, Failure, "does not count rabbit1, rabbit3",
			func(s *statusFixture) {
				s.Nodes[1].Members = []string{"rabbit@rabbit2"}
				s.Nodes[1].Running = s.Nodes[1].Members
			}},
		{"unexpected-member", "rabbit@rabbit9", Failure, "is a member of the cluster according to rabbit2",
			func(s *statusFixture) {
				s.Nodes[1].Members = append([]string{"rabbit@rabbit9"}, s.Nodes[1].Members...)
			}},
		{"network-partition", node, Failure, "has no connection to rabbit3",
			func(s *statusFixture) { s.Nodes[1].Running = []string{"rabbit@rabbit1", "rabbit@rabbit2"} }},
		{"network-partition", node, Failure, "has recorded a partition from rabbit1",
			func(s *statusFixture) { s.Nodes[1].Partitions = []string{"rabbit@rabbit1"} }},
		{"memory-alarm", node, Failure, "uses 128.0 MiB of memory and the limit is 1.0 GiB",
			func(s *statusFixture) {
				s.Nodes[1].MemoryAlarm = true
			}},
		{"disk-alarm", node, Failure, "has 64.0 GiB of free disk space and the minimum is 2.0 GiB",
			func(s *statusFixture) {
				s.Nodes[1].DiskAlarm = true
			}},
		{"memory-near-limit", node, Warning, "uses 900.0 MiB of memory, and will block publishers at 1.0 GiB",
			func(s *statusFixture) {
				s.Nodes[1].MemoryUsed = 900 << 20
			}},
		{"disk-space-low", node, Warning, "has 3.0 GiB of free",
			func(s *statusFixture) { s.Nodes[1].DiskFree = 3 << 30 }},
		{"file-descriptors-near-limit", node, Warning, "80 of at most 100 open files", func(s *statusFixture) {
			s.Nodes[1].Descriptors = Usage{80, 100}
		}},
		{"erlang-processes-near-limit", node, Warning, "80 of at most 100 Erlang processes",
			func(s *statusFixture) {
				s.Nodes[1].Processes = Usage{80, 100}
			}},
		{"connections-near-limit", node, Warning, "80 of at most 100 connections", func(s *statusFixture) {
			s.ConnectionMax = 100
			s.Nodes[1].Connections = 80
		}},
		{"connections-near-limit", "", Warning, "has 180 connections, but can accept only 200 while one node",
			func(s *statusFixture) {
				s.ConnectionMax = 100
				for i := range s.Nodes {
					s.Nodes[i].Connections = 60
				}
			}},
		{"connections-near-limit", "warren-test-haproxy", Warning, "80 of at most 100 connections",
			func(s *statusFixture) {
				s.LoadBalancers[0].Connections = Usage{80, 100}
			}},
		{"cookie-mismatch", node, Failure, "differs from the cookie of the other nodes", func(s *statusFixture) {
			s.Nodes[1].CookieDigest = "another"
		}},
		{"cookie-unreadable", node, Failure, "cannot be read",
			func(s *statusFixture) { s.Nodes[1].CookieDigest = "" }},
		{"version-mismatch", node, Warning, "is 4.2.0, but other nodes have 4.3.6", func(s *statusFixture) {
			s.Nodes[1].Version = "4.2.0"
		}},
		{"version-mismatch", node, Warning, "Erlang version is 27.0", func(s *statusFixture) {
			s.Nodes[1].ErlangVersion = "27.0"
		}},
		{"series-mismatch", node, Warning, "runs RabbitMQ 4.3.6, but the stack outputs specify 4.4",
			func(s *statusFixture) {
				s.Series = "4.4"
			}},
		{"feature-flag-mismatch", node, Warning, "is missing the feature flags khepri_db",
			func(s *statusFixture) { s.Nodes[1].FeatureFlags = []string{"quorum_queue"} }},
		{"feature-flag-mismatch", node, Warning, "has the feature flags new_flag enabled",
			func(s *statusFixture) { s.Nodes[1].FeatureFlags = []string{"khepri_db", "new_flag", "quorum_queue"} }},
		{"queue-listing-failed", "", Failure, "no node answers", func(s *statusFixture) {
			s.Queues = nil
			s.QueuesError = observe.ErrNoNodeAnswers.Error()
		}},
		{"queue-without-leader", queueName, Failure, "has no leader",
			func(s *statusFixture) { s.Queues[0].Leader = "" }},
		{"queue-without-leader", queueName, Failure, "online: rabbit2, rabbit3", func(s *statusFixture) {
			s.Queues[0].Online = s.Queues[0].Online[1:]
		}},
		{"queue-without-leader", queueName, Failure, "online: rabbit1)", func(s *statusFixture) {
			s.Queues[0].Online = s.Queues[0].Online[:1] // Only the leader is online.
		}},
		{"replica-offline", queueName, Failure, "replicas on rabbit3", func(s *statusFixture) {
			s.Queues[0].Online = s.Queues[0].Online[:2]
		}},
		{"queue-under-replicated", queueName, Failure, "has 2 of 3 replicas, on rabbit1, rabbit2",
			func(s *statusFixture) {
				s.Queues[0].Members = s.Queues[0].Members[:2]
				s.Queues[0].Online = s.Queues[0].Online[:2]
			}},
		{"queue-under-replicated", "events", Failure, "has 1 of 3 replicas", func(s *statusFixture) {
			s.Queues = append(s.Queues, streamOn(s.Nodes[:1]))
		}},
		{"queue-without-leader", "events", Failure, "online: rabbit1, rabbit2, rabbit3", func(s *statusFixture) {
			s.Queues = append(s.Queues, streamOn(s.Nodes))
			s.Queues[1].Leader = ""
		}},
		{"replica-offline", "events", Failure, "replicas on rabbit3", func(s *statusFixture) {
			s.Queues = append(s.Queues, streamOn(s.Nodes))
			s.Queues[1].Online = s.Queues[1].Online[:2]
		}},
		{"queue-stopped", queueName, Failure, "its nodes (rabbit1, rabbit2, rabbit3) are running",
			func(s *statusFixture) {
				s.Queues[0].Leader = ""
				s.Queues[0].Online = nil
			}},
		{"frequent-leader-elections", "", Failure, "10 of 11 quorum queues started an election",
			func(s *statusFixture) {
				for i := range 10 {
					electing := s.Queues[0]
					electing.Name = strconv.Itoa(i)
					electing.Electing = true
					electing.Leader = electing.Members[i%3]
					s.Queues = append(s.Queues, electing)
				}
			}},
		{"replica-not-voting", queueName, Warning, "replicas on rabbit3 are not voters", func(s *statusFixture) {
			s.Queues[0].NonVoters = []string{"rabbit@rabbit3"}
		}},
		{"replica-behind", queueName, Warning,
			"rabbit2 is 7 log entries behind, rabbit3 is 1000 log entries behind",
			func(s *statusFixture) {
				s.Queues[0].Behind = map[string]int64{"rabbit@rabbit3": 1000, "rabbit@rabbit2": 7}
			}},
		{"queue-down", "legacy", Failure, "is crashed, and exists only on rabbit3", func(s *statusFixture) {
			s.Queues = append(s.Queues, queue{
				VHost: "/", Name: "legacy", Type: "classic", State: "crashed", Members: []string{"rabbit@rabbit3"},
			})
		}},
		{QueueNotReplicated, "orders legacy", Warning, "exists only on rabbit3", func(s *statusFixture) {
			s.Queues = append(s.Queues, queue{VHost: "orders", Name: "legacy", Type: "classic", State: "running",
				Durable: true,
				Members: []string{"rabbit@rabbit3"}})
		}},
		{"leaders-unbalanced", "rabbit1", Warning, "leads 3 of 3 quorum queues; an even share is 1",
			func(s *statusFixture) { s.Queues = append(s.Queues, s.Queues[0], s.Queues[0]) }},
		{"load-balancer-down", "warren-test-haproxy", Failure, "container exited",
			func(s *statusFixture) { s.LoadBalancers[0].Servers, s.LoadBalancers[0].Error = nil, "container exited" }},
		{"backend-server-down", node, Failure, "amqp proxy lists it as DOWN (L4CON)",
			func(s *statusFixture) {
				// Each node has two entries, so index 2 is rabbit2 in the amqp proxy.
				server := &s.LoadBalancers[0].Servers[2]
				server.Status = "DOWN"
				server.Check = "L4CON"
			}},
		{"backend-server-stale", node, Failure, "amqp proxy lists it as UP",
			func(s *statusFixture) { s.Nodes[1].AMQP = false }},
		{"backend-server-missing", node, Failure, "missing from the load balancer's amqp proxy",
			func(s *statusFixture) {
				s.LoadBalancers[0].Servers = slices.Delete(s.LoadBalancers[0].Servers, 2, 3)
			}},
		{"sidecar-missing", "warren-test-keepalived", Failure,
			"which takes over the virtual address, does not exist",
			func(s *statusFixture) { s.Sidecars[0].State = cluster.StateMissing }},
		{"sidecar-unhealthy", "warren-test-keepalived", Failure, "its health check fails: no such file",
			func(s *statusFixture) { s.Sidecars[0].Health, s.Sidecars[0].Reason = "unhealthy", "no such\n file" }},
		{"sidecar-down", "warren-test-alertmanager", Warning,
			"Alertmanager, which sends alert notifications, is exited",
			func(s *statusFixture) {
				s.Sidecars = append(s.Sidecars, SidecarStatus{Container: "warren-test-alertmanager",
					Role: topology.RoleAlertmanager, State: "exited"})
			}},
		{"certificate-invalid", "rabbit1", Failure, "unknown authority", func(s *statusFixture) {
			s.Certificates = []CertificateStatus{{Subject: "rabbit1",
				VerifyError: "x509: certificate signed by unknown authority"}}
		}},
		{"certificate-expiring-soon", "rabbit1", Warning, "in 29 days", func(s *statusFixture) {
			s.Certificates = []CertificateStatus{
				{Subject: "rabbit1", Expires: s.Time.Add(29*24*time.Hour + time.Minute)},
				{Subject: "rabbit2", Expires: s.Time.Add(31 * 24 * time.Hour)},
			}
		}},
	}
}

func TestProblems(t *testing.T) {
	for _, test := range problemTests() {
		t.Run(string(test.kind)+" "+test.detail, func(t *testing.T) {
			status := healthyStatus()
			test.mutate(&status)
			var details []string
			for _, problem := range status.Problems() {
				if problem.Kind == test.kind && problem.Subject == test.subject {
					assert.Equal(t, test.severity, problem.Severity)
					details = append(details, problem.Detail)
				}
			}
			assert.NotEmpty(t, details, "all problems: %v", status.Problems())
			assert.Contains(t, strings.Join(details, "\n"), test.detail)
			assert.Equal(t, test.severity == Warning, status.Healthy())
		})
	}
}

// streamOn returns a stream with a replica on each of the given nodes.
func streamOn(nodes []NodeStatus) queue {
	queue := queue{VHost: "/", Name: "events", Type: topology.StreamQueue, State: "running", GroupSize: 3}
	for _, node := range nodes {
		queue.Members = append(queue.Members, node.NodeName)
	}
	queue.Leader = queue.Members[0]
	queue.Online = queue.Members
	return queue
}

// kindsOf returns the kinds of the given rules, and the kinds that they list as causes.
func kindsOf[Subject any](lists ...[]rule[Subject]) (kinds []Kind) {
	for _, r := range slices.Concat(lists...) {
		kinds = append(append(kinds, r.kind), r.causes...)
	}
	return kinds
}

// allKinds returns every kind that a rule mentions. It includes causes, so that a misspelled cause shows up
// as a kind without a test.
func allKinds() []Kind {
	return slices.Concat(kindsOf(nodeRules, uniformityRules, nodeWarnings), kindsOf(memberRules),
		kindsOf(classicRules, replicaRules), kindsOf(majorityRules, clusterRules), kindsOf(balancerRules),
		kindsOf(serverRules), kindsOf(certificateRules), kindsOf(sidecarRules),
		kindsOf(featureRules), kindsOf(agentRules), kindsOf(clientRules), kindsOf(processRules),
		kindsOf(groupRules), kindsOf(inspectionRules), kindsOf(loadRules), kindsOf(deliveryRules),
		kindsOf(publisherRules), kindsOf(logRules), kindsOf(uncheckedRules), kindsOf(stuckRules),
		kindsOf(defaultLimitRules), kindsOf(prefetchRules))
}

func TestQueuesInJSON(t *testing.T) {
	status := healthyStatus()
	q := &status.Queues[0]
	q.Online = q.Online[:2]
	q.NonVoters = q.Online[1:2]
	q.Behind = map[string]int64{"rabbit@rabbit2": 7}
	status.Queues = append(status.Queues,
		queue{VHost: "/", Name: "legacy", Type: "classic", State: "down", Members: []string{"rabbit@rabbit3"}})
	text, err := json.Marshal(status.observedStatus().Queues)
	require.NoError(t, err)
	assert.JSONEq(t, `[
		{"vhost":"/","name":"ha_queue","type":"quorum","durable":false,"state":"running","leader":"rabbit@rabbit1",
		 "members":["rabbit@rabbit1","rabbit@rabbit2","rabbit@rabbit3"],"online":["rabbit@rabbit1","rabbit@rabbit2"],
		 "nonVoters":["rabbit@rabbit2"],"replicaLag":{"rabbit@rabbit2":7},"groupSize":3,"messages":-1,"consumers":-1,
		 "unacknowledged":-1},
		{"vhost":"/","name":"legacy","type":"classic","durable":false,"state":"down","leader":"rabbit@rabbit3",
		 "members":["rabbit@rabbit3"],"online":null,"groupSize":1,"messages":-1,"consumers":-1,
		 "unacknowledged":-1}]`, string(text))
}

func TestQueueIsNamedWithItsVHostUnlessThatIsTheDefault(t *testing.T) {
	assert.Equal(t, "q", QueueName(plan.QueueID{VHost: "/", Name: "q"}))
	assert.Equal(t, "orders q", QueueName(plan.QueueID{VHost: "orders", Name: "q"}))
}

// If a sidecar (a keepalived or monitoring container) is missing, Healthy is false, but ClusterHealthy is
// still true.
func TestHealthWithoutSidecars(t *testing.T) {
	status := healthyStatus()
	status.Sidecars[0].State = cluster.StateMissing
	assert.False(t, status.Healthy())
	assert.True(t, status.ClusterHealthy())
	status.Nodes[0].AMQP = false
	assert.False(t, status.ClusterHealthy())
}

func TestSidecarsComeFromTheStackOutputs(t *testing.T) {
	outputsOf := func(monitoring topology.MonitoringConfig) topology.Outputs {
		c, err := stackconfig.New("test", topology.Config{Monitoring: monitoring})
		require.NoError(t, err)
		return c.Outputs(topology.Secrets{})
	}
	names := func(outputs topology.Outputs) []string {
		var names []string
		for _, sidecar := range sidecarsOf(outputs) {
			assert.NotEmpty(t, sidecarDescriptions[sidecar.Role], sidecar.Role)
			names = append(names, sidecar.Container)
		}
		return names
	}
	outputs := outputsOf(topology.MonitoringConfig{})
	assert.Empty(t, names(outputs), "jobs are not sidecars")
	monitored := outputsOf(topology.MonitoringConfig{Enabled: true, GrafanaImage: "grafana/grafana:12.2.0"})
	assert.Equal(t, []string{"warren-test-prometheus", "warren-test-alertmanager", "warren-test-grafana"},
		names(monitored))
	external := outputsOf(topology.MonitoringConfig{
		Enabled: true, Remote: "http://prometheus.example.com:9090",
	})
	assert.Empty(t, names(external), "an external Prometheus is not part of the stack")

	// A cluster that was set up by hand has no sidecars.
	manualSetup := topology.Outputs{Nodes: outputs.Nodes, Network: "by-hand"}
	manualSetup.Nodes = nil
	assert.Empty(t, sidecarsOf(manualSetup))
}

// Two queues can have the same Subject, so the Queue field must distinguish them.
func TestQueuesWithTheSameSubjectAreDistinct(t *testing.T) {
	status := healthyStatus()
	status.Queues = []queue{
		{VHost: "a", Name: "b c", Type: "classic", State: "down"},
		{VHost: "a b", Name: "c", Type: "classic", State: "down"},
	}
	problems := status.Problems()
	require.Len(t, problems, 2)
	assert.Equal(t, problems[0].Subject, problems[1].Subject)
	assert.NotEqual(t, problems[0].Queue, problems[1].Queue)
}

func TestQueueWhoseNodeIsDownIsNotHalfDeleted(t *testing.T) {
	status := healthyStatus()
	setUnresponsive(&status.Nodes[1], "exited", false, false)
	for _, i := range []int{0, 2} {
		status.Nodes[i].Running = []string{"rabbit@rabbit1", "rabbit@rabbit3"}
	}
	status.Queues[0].Leader = ""
	status.Queues[0].Online = nil
	for _, problem := range status.Problems() {
		assert.NotEqual(t, Kind("queue-stopped"), problem.Kind, problem)
	}
}

func TestNodeThatIsDownIsNotCalledPartitioned(t *testing.T) {
	status := healthyStatus()
	setUnresponsive(&status.Nodes[1], "exited", false, false)
	for _, i := range []int{0, 2} {
		status.Nodes[i].Running = []string{"rabbit@rabbit1", "rabbit@rabbit3"}
	}
	for _, problem := range status.Problems() {
		assert.NotEqual(t, Kind("network-partition"), problem.Kind, problem)
	}
}

// If a node is cut off from the majority, the load balancer is right to mark it as down.
func TestMinorityNodeMayBeKeptFromClients(t *testing.T) {
	status := healthyStatus()
	status.Nodes[1].Running = []string{"rabbit@rabbit2"}
	// Index 2 is rabbit2 in the amqp proxy.
	status.LoadBalancers[0].Servers[2].Status = "DOWN"
	for _, problem := range status.Problems() {
		assert.NotEqual(t, Kind("backend-server-down"), problem.Kind, problem)
	}
}

func TestQueueMayHaveFewerReplicasThanNodes(t *testing.T) {
	status := healthyStatus()
	status.Queues[0].GroupSize = 1
	status.Queues[0].Members = status.Queues[0].Members[:1]
	status.Queues[0].Online = status.Queues[0].Online[:1]
	assert.Empty(t, status.Problems())
}

func TestUnhealthyErrorListsOnlyFailures(t *testing.T) {
	err := &UnhealthyError{[]Problem{
		{Kind: "node-down", Severity: Failure, Subject: "rabbit2", Detail: "container is exited"},
		{Kind: QueueNotReplicated, Severity: Warning, Subject: "legacy", Detail: "a classic queue"},
	}}
	assert.EqualError(t, err, "the cluster is not healthy: rabbit2: container is exited")
}

func TestSlightlyUnevenLeadersAreTolerated(t *testing.T) {
	// An even share of 2002 queues among three nodes is 668. A node may lead that share, plus 20%, plus one
	// queue, which is 802. The map gives the expected number of warnings for each number of queues led by one
	// node.
	for leaders, wantWarnings := range map[int]int{672: 0, 802: 0, 803: 1} {
		s := Status{Nodes: make([]NodeStatus, 3), Queues: slices.Repeat(Queues{{Type: plan.Quorum}}, 2002)}
		for i := range leaders {
			s.Queues[i].Leader = "first"
		}
		s.Nodes[0].NodeName = "first"
		assert.Len(t, applyRules(nil, &s, nodeWarnings, s.Nodes[0], Problem{}), wantWarnings, leaders)
		for _, unavailable := range []NodeStatus{{Error: "container exited"}, {Drained: true}} {
			s.Nodes[2] = unavailable
			assert.Empty(t, applyRules(nil, &s, nodeWarnings, s.Nodes[0], Problem{}),
				"the two remaining nodes share all leaders")
		}
	}
}

// The reply and broadcast queues of Celery and OpenStack cannot be quorum queues, and do not need to be.
func TestTransientClassicQueuesAreNotReported(t *testing.T) {
	i := slices.IndexFunc(classicRules, func(r rule[*plan.Queue]) bool { return r.kind == QueueNotReplicated })
	status := &Status{Nodes: make([]NodeStatus, 3)}
	for _, q := range []plan.Queue{{}, {Durable: true, AutoDelete: true}, {Durable: true, Expires: true}} {
		q.Type = plan.Classic
		assert.Empty(t, classicRules[i].check(status, &q), "%+v", q)
	}
}
