package observe

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// r1, r2 and r3 are the Erlang names of the three nodes in these tests.
const r1, r2, r3 = "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"

var errRefused = errors.New("connection refused")

// fakeObservedCluster is a fake cluster that implements [RabbitMQ] and [Peers].
type fakeObservedCluster struct {
	nonVoters map[rabbitmq.QueueName][]string
	// versions contains the RabbitMQ version of each node that responds, and clusterIDs contains the ID of
	// each node's cluster. listens marks the nodes that accept clients, and vms marks the nodes whose Erlang
	// VM is running.
	versions   map[string]string
	clusterIDs map[string]string
	listens    map[string]bool
	vmRunning  map[string]bool
	// members is the list of members that the management API returns.
	members []rabbitmq.Node
	// agents contains the status that each node's agent reports. An agent without an entry does not respond.
	agents map[string]peer.Status
	queues []rabbitmq.Queue
	// quorumStatuses contains successive responses to a request for a quorum queue's status. The last response
	// is repeated.
	quorumStatuses [][]rabbitmq.Replica
	// statusErr is the error that QuorumStatuses returns in place of the management API. groups is the result
	// of QuorumGroups, which queries the Raft groups of all quorum queues with a command-line tool.
	statusErr error
	groups    map[rabbitmq.QueueName]rabbitmq.Group
	// raft contains each node's Raft metrics.
	raft    map[string]rabbitmq.RaftGroups
	streams map[rabbitmq.QueueName][]rabbitmq.StreamReplica
	// unlistedKhepri contains the running members of the metadata store that the metrics omit.
	unlistedKhepri map[string]*rabbitmq.RaftGroup
	// appState is the result of AppState, and each call of AppState advances the clock by appStateDelay.
	appState      rabbitmq.AppState
	appStateDelay time.Duration
	selfReport    rabbitmq.SelfReport
	// apiRequests counts the management API requests that RabbitMQ would log. toolCalls counts the calls of
	// command-line tools such as rabbitmqctl, each of which would start an Erlang VM.
	apiRequests, toolCalls int
	// grantFails makes GrantPermissions return an error.
	grantFails bool
	// now is the observer's clock. Tests advance it by hand.
	now time.Time
}

// threeNodes returns a cluster of three serving nodes.
func threeNodes() *fakeObservedCluster {
	no := false
	cluster := &fakeObservedCluster{
		versions: map[string]string{}, clusterIDs: map[string]string{}, listens: map[string]bool{},
		vmRunning: map[string]bool{},
		agents:    map[string]peer.Status{}, now: time.Unix(1_000_000, 0),
	}
	for _, n := range []string{r1, r2, r3} {
		cluster.versions[n] = "4.3.6"
		cluster.clusterIDs[n] = "id-1"
		cluster.listens[n], cluster.vmRunning[n] = true, true
		cluster.members = append(cluster.members,
			rabbitmq.Node{Name: n, Type: "disc", Running: true, BeingDrained: &no})
	}
	return cluster
}

// stop stops RabbitMQ and the Erlang VM on a node.
func (cluster *fakeObservedCluster) stop(node string) {
	delete(cluster.versions, node)
	delete(cluster.vmRunning, node)
	delete(cluster.listens, node)
	for i := range cluster.members {
		if cluster.members[i].Name == node {
			cluster.members[i].Running = false
		}
	}
}

func (cluster *fakeObservedCluster) observer() *Observer {
	o := New(cluster, cluster, []plan.NodeName{r1, r2, r3})
	o.now = func() time.Time { return cluster.now }
	return o
}

func (cluster *fakeObservedCluster) Status(_ context.Context, host string) (peer.Status, error) {
	status, known := cluster.agents["rabbit@"+host]
	if !known {
		return status, errRefused
	}
	return status, nil
}

func (cluster *fakeObservedCluster) Identity(_ context.Context, node string) (rabbitmq.Identity, error) {
	version, isRunning := cluster.versions[node]
	if !isRunning {
		return rabbitmq.Identity{}, errRefused
	}
	return rabbitmq.Identity{ClusterID: cluster.clusterIDs[node], Version: version}, nil
}

func (cluster *fakeObservedCluster) Listens(_ context.Context, node string, port int) bool {
	if port == topology.DistributionPort {
		return cluster.vmRunning[node]
	}
	return cluster.listens[node]
}

func (cluster *fakeObservedCluster) Nodes(_ context.Context, node string) ([]rabbitmq.Node, error) {
	cluster.apiRequests++
	// "id-1" is the ID of the main cluster. A node with any other ID is alone in a cluster of its own.
	if cluster.clusterIDs[node] != "id-1" {
		return []rabbitmq.Node{{Name: node, Type: "disc", Running: true}}, nil
	}
	return cluster.members, nil
}

func (cluster *fakeObservedCluster) Alarms(context.Context, string) (map[string][]string, error) {
	cluster.apiRequests++
	return map[string][]string{r2: {"disk"}}, nil
}

func (cluster *fakeObservedCluster) GrantPermissions(context.Context, string) error {
	cluster.apiRequests++
	if cluster.grantFails {
		return errRefused
	}
	return nil
}

func (cluster *fakeObservedCluster) Queues(context.Context, string) ([]rabbitmq.Queue, error) {
	cluster.apiRequests++
	return cluster.queues, nil
}

func (cluster *fakeObservedCluster) Queue(
	_ context.Context, _ string, name rabbitmq.QueueName,
) (rabbitmq.Queue, error) {
	for _, q := range cluster.queues {
		if q.VHost == name.VHost && q.Name == name.Name {
			return q, nil
		}
	}
	return rabbitmq.Queue{}, &rabbitmq.StatusError{Code: 404}
}

func (cluster *fakeObservedCluster) nextStatus() []rabbitmq.Replica {
	status := cluster.quorumStatuses[0]
	if len(cluster.quorumStatuses) > 1 {
		cluster.quorumStatuses = cluster.quorumStatuses[1:]
	}
	return status
}

func (cluster *fakeObservedCluster) QuorumStatuses(
	_ context.Context, _ string, queues []rabbitmq.QueueName,
) (map[rabbitmq.QueueName]rabbitmq.Group, error) {
	if cluster.statusErr != nil {
		return nil, cluster.statusErr
	}
	groups := map[rabbitmq.QueueName]rabbitmq.Group{}
	for _, q := range queues {
		groups[q] = rabbitmq.NewGroup(cluster.nextStatus())
		if groups[q].HasLaggingReplica() {
			// The real client also queries the status a second time if a replica appears to lag.
			groups[q] = groups[q].WithReplicas(cluster.nextStatus())
		}
	}
	return groups, nil
}

func (cluster *fakeObservedCluster) QuorumGroups(
	context.Context, string,
) (map[rabbitmq.QueueName]rabbitmq.Group, map[rabbitmq.QueueName]int, error) {
	cluster.toolCalls++
	return cluster.groups, nil, nil
}

func (cluster *fakeObservedCluster) NonVoters(
	context.Context, string, map[rabbitmq.QueueName]string,
) (map[rabbitmq.QueueName][]string, error) {
	return cluster.nonVoters, nil
}

func (cluster *fakeObservedCluster) CountQueues(context.Context, string) (int, error) {
	return len(cluster.queues), nil
}

func (cluster *fakeObservedCluster) Messages(context.Context, string) (map[rabbitmq.QueueName]int, error) {
	return nil, nil
}

func (cluster *fakeObservedCluster) Raft(_ context.Context, node string) (rabbitmq.RaftGroups, error) {
	return cluster.raft[node], nil
}

func (cluster *fakeObservedCluster) Khepri(_ context.Context, node string) (*rabbitmq.RaftGroup, error) {
	cluster.toolCalls++
	return cluster.unlistedKhepri[node], nil
}

func (cluster *fakeObservedCluster) Streams(
	context.Context, string,
) (map[rabbitmq.QueueName][]rabbitmq.StreamReplica, error) {
	cluster.toolCalls++
	return cluster.streams, nil
}

func (cluster *fakeObservedCluster) Users(context.Context, string) ([]rabbitmq.User, error) {
	return []rabbitmq.User{{Name: "admin", Tags: []string{"administrator", "warren"}}}, nil
}

func (cluster *fakeObservedCluster) FeatureFlags(context.Context, string) ([]rabbitmq.FeatureFlag, error) {
	return []rabbitmq.FeatureFlag{{Name: "b", State: "disabled", Stability: "stable"},
		{Name: "a", State: "enabled", Stability: "experimental"}}, nil
}

func (cluster *fakeObservedCluster) LostReplicas(
	context.Context, string,
) (map[string][]rabbitmq.QueueName, error) {
	return map[string][]rabbitmq.QueueName{r2: {{VHost: "/", Name: "q"}}}, nil
}

func (cluster *fakeObservedCluster) AppState(context.Context, string) (rabbitmq.AppState, error) {
	cluster.toolCalls++
	cluster.now = cluster.now.Add(cluster.appStateDelay)
	return cluster.appState, nil
}

func (cluster *fakeObservedCluster) InMaintenance(context.Context, string) (bool, error) {
	cluster.toolCalls++
	return true, nil
}

func (cluster *fakeObservedCluster) SelfReport(context.Context, string) (rabbitmq.SelfReport, error) {
	cluster.toolCalls++
	return cluster.selfReport, nil
}

// thirdNodeState returns the state of the third node.
func thirdNodeState(state plan.State) plan.NodeState {
	for _, n := range state.Nodes {
		if n.Name == r3 {
			return n.State
		}
	}
	return "not in the state"
}

func TestObserveHealthyCluster(t *testing.T) {
	cluster := threeNodes()
	state := cluster.observer().Observe(t.Context())
	assert.Equal(t, "id-1", state.ClusterID)
	require.Len(t, state.Nodes, 3)
	for _, n := range state.Nodes {
		assert.Equal(t, plan.Serving, n.State)
		assert.True(t, n.Member.Is(true))
		assert.True(t, n.Alone.Is(false))
		assert.True(t, n.Type.Is(topology.Disc))
		assert.True(t, n.Version.Is("4.3.6"))
	}
	assert.Equal(t, []string{"disk"}, state.Nodes[1].Alarms)
	assert.Equal(t, []plan.FeatureFlag{{Name: "a", Enabled: true}, {Name: "b", Stable: true}}, state.Flags)
	assert.Equal(t, []plan.LostReplicas{{Node: r2, Queues: []plan.QueueID{{VHost: "/", Name: "q"}}}},
		state.LostReplicas)
	assert.True(t, state.QueuesKnown)
	assert.True(t, state.LostReplicasKnown)
	assert.Zero(t, cluster.toolCalls, "observing must not start an Erlang VM")
}

func TestObserveNodesAvoidsManagementAPIWhenHealthy(t *testing.T) {
	cluster := threeNodes()
	state := cluster.observer().ObserveNodes(t.Context())
	assert.Equal(t, plan.Serving, thirdNodeState(state))
	assert.Zero(t, cluster.apiRequests)
}

func TestNodeStates(t *testing.T) {
	yes := true
	for name, test := range map[string]struct {
		change func(*fakeObservedCluster)
		want   plan.NodeState
	}{
		"stopped": {func(cluster *fakeObservedCluster) { cluster.stop(r3) }, plan.Down},
		"unreachable from the observer only": {func(cluster *fakeObservedCluster) {
			cluster.stop(r3)
			cluster.members[2].Running = true
		}, plan.StateUnknown},
		"VM has just " +
			"started": {func(cluster *fakeObservedCluster) { cluster.stop(r3); cluster.vmRunning[r3] = true },
			plan.Starting},
		"running without metrics": {func(cluster *fakeObservedCluster) {
			cluster.stop(r3)
			cluster.vmRunning[r3], cluster.listens[r3], cluster.members[2].Running = true, true, true
		}, plan.StateUnknown},
		"not listening yet": {func(cluster *fakeObservedCluster) { cluster.listens[r3] = false }, plan.Starting},
		"drained": {func(cluster *fakeObservedCluster) {
			cluster.listens[r3] = false
			cluster.members[2].BeingDrained = &yes
		}, plan.Maintenance},
		"drained and silent": {func(cluster *fakeObservedCluster) {
			cluster.stop(r3)
			cluster.vmRunning[r3], cluster.members[2].Running, cluster.members[2].BeingDrained = true, true, &yes
		}, plan.Maintenance},
		"drained and then stopped": {func(cluster *fakeObservedCluster) {
			cluster.stop(r3)
			cluster.members[2].BeingDrained = &yes
		}, plan.Down},
		"draining but still " +
			"listening": {func(cluster *fakeObservedCluster) { cluster.members[2].BeingDrained = &yes },
			plan.Maintenance},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := threeNodes()
			test.change(cluster)
			assert.Equal(t, test.want, thirdNodeState(cluster.observer().Observe(t.Context())))
		})
	}
}

// A silent node is a node whose Erlang VM is running, but that only responds on its distribution port. It
// counts as starting for bootGracePeriod, and is then queried with a command-line tool.
func TestSilentNodeIsQueriedWithTool(t *testing.T) {
	cluster := threeNodes()
	cluster.stop(r3)
	cluster.vmRunning[r3] = true
	cluster.appState = rabbitmq.AppStopped
	o := cluster.observer()
	assert.Equal(t, plan.Starting, thirdNodeState(o.Observe(t.Context())))
	assert.Zero(t, cluster.toolCalls)
	cluster.now = cluster.now.Add(bootGracePeriod)
	assert.Equal(t, plan.AppStopped, thirdNodeState(o.Observe(t.Context())))
	assert.Equal(t, plan.AppStopped, thirdNodeState(o.Observe(t.Context())))
	assert.Equal(t, 1, cluster.toolCalls, "the result must be cached")
	cluster.now = cluster.now.Add(minToolPause)
	o.Observe(t.Context())
	assert.Equal(t, 2, cluster.toolCalls)
}

// While a node is booting, its agent says so. The observer therefore does not need a command-line tool,
// which would start an Erlang VM, to find that out.
func TestBootingNodeIsNotQueriedWithTool(t *testing.T) {
	cluster := threeNodes()
	cluster.stop(r3)
	cluster.vmRunning[r3] = true
	cluster.appState = rabbitmq.AppStopped
	cluster.agents[r3] = peer.Status{Phase: peer.Running,
		Node: &peer.Node{Name: r3, HasData: true, Booting: true}}
	o := cluster.observer()
	o.Observe(t.Context())
	cluster.now = cluster.now.Add(time.Minute)
	assert.Equal(t, plan.Starting, thirdNodeState(o.Observe(t.Context())))
	assert.Zero(t, cluster.toolCalls)
	cluster.agents[r3].Node.Booting = false
	assert.Equal(t, plan.AppStopped, thirdNodeState(o.Observe(t.Context())),
		"the node has booted and was then stopped")
}

// The pause between two command-line queries of a node is toolPauseFactor times as long as the last query
// took.
func TestSlowNodeIsQueriedLessOften(t *testing.T) {
	const slow = 5 * time.Second
	cluster := threeNodes()
	cluster.stop(r3)
	cluster.vmRunning[r3] = true
	cluster.appState = rabbitmq.AppBooting
	cluster.appStateDelay = slow
	o := cluster.observer()
	o.Observe(t.Context())
	cluster.now = cluster.now.Add(bootGracePeriod)
	o.Observe(t.Context())
	cluster.now = cluster.now.Add(toolPauseFactor*slow - time.Second)
	o.Observe(t.Context())
	assert.Equal(t, 1, cluster.toolCalls, "the pause must grow with the response time")
	cluster.now = cluster.now.Add(time.Second)
	o.Observe(t.Context())
	assert.Equal(t, 2, cluster.toolCalls)
}

// RabbitMQ goes on with a drain even if it fails to mark the node as being drained. The observer must still
// detect maintenance mode. Otherwise, a deployment that removes the node would wait for it to serve again.
func TestANodeThatIsDrainedAndNotMarked(t *testing.T) {
	cluster := threeNodes()
	// Without a version, the fake's Identity fails, as if the node's metrics endpoint did not respond.
	delete(cluster.versions, r3)
	o := cluster.observer()
	o.Observe(t.Context())
	cluster.now = cluster.now.Add(bootGracePeriod)
	assert.Equal(t, plan.StateUnknown, thirdNodeState(o.Observe(t.Context())),
		"only the metrics are unavailable")
	assert.Zero(t, cluster.toolCalls)
	cluster.listens[r3] = false
	assert.Equal(t, plan.Maintenance, thirdNodeState(o.Observe(t.Context())))
}

func TestMaintenanceModeBefore311(t *testing.T) {
	cluster := threeNodes()
	for i := range cluster.members {
		cluster.members[i].BeingDrained = nil // Versions before 3.11 omit this field.
	}
	cluster.listens[r3] = false
	o := cluster.observer()
	assert.Equal(t, plan.Starting, thirdNodeState(o.Observe(t.Context())),
		"the node may be about to open its listeners")
	cluster.now = cluster.now.Add(bootGracePeriod)
	assert.Equal(t, plan.Maintenance, thirdNodeState(o.Observe(t.Context())))

	t.Log("the node has closed all its listeners")
	cluster.stop(r3)
	cluster.vmRunning[r3], cluster.members[2].Running = true, true
	o = cluster.observer()
	assert.Equal(t, plan.StateUnknown, thirdNodeState(o.Observe(t.Context())))
	cluster.now = cluster.now.Add(bootGracePeriod)
	assert.Equal(t, plan.Maintenance, thirdNodeState(o.Observe(t.Context())))
}

func TestANodeInAClusterOfItsOwn(t *testing.T) {
	cluster := threeNodes()
	cluster.clusterIDs[r3] = "id-2"
	cluster.members = cluster.members[:2]
	cluster.queues = []rabbitmq.Queue{{VHost: "/", Name: "mine", Type: "classic", Node: r3}}
	state := cluster.observer().Observe(t.Context())
	assert.Equal(t, "id-1", state.ClusterID)
	outsider := state.Nodes[2]
	assert.True(t, outsider.Member.Is(false))
	assert.True(t, outsider.Alone.Is(true))
	assert.True(t, outsider.QueueCount.Is(1))
}

// A drained node has closed its listeners, so its members and queues are queried with a command-line tool.
func TestADrainedNodeInAClusterOfItsOwn(t *testing.T) {
	cluster := threeNodes()
	cluster.members = cluster.members[:2]
	cluster.stop(r3)
	cluster.vmRunning[r3] = true
	cluster.agents[r3] = peer.Status{Node: &peer.Node{Name: r3, HasData: true, ClusterID: "id-2"}}
	cluster.selfReport = rabbitmq.SelfReport{Members: 1, Queues: 2, Drained: true}
	o := cluster.observer()
	assert.Equal(t, plan.Starting, thirdNodeState(o.Observe(t.Context())))
	cluster.now = cluster.now.Add(bootGracePeriod)
	outsider := o.Observe(t.Context()).Nodes[2]
	assert.Equal(t, plan.Maintenance, outsider.State)
	assert.True(t, outsider.Alone.Is(true))
	assert.True(t, outsider.QueueCount.Is(2))
	callsBefore := cluster.toolCalls
	assert.Equal(t, plan.Maintenance, o.Observe(t.Context()).Nodes[2].State)
	assert.Equal(t, callsBefore, cluster.toolCalls, "the result must be cached")
}

// The first node of a new cluster has an ID before any node serves. A query would compete with a slow boot,
// and hold up the observation until the boot is over.
func TestABootingNodeWithAnotherClusterIDIsNotQueriedWithTool(t *testing.T) {
	cluster := threeNodes()
	cluster.members = cluster.members[:2]
	cluster.stop(r3)
	cluster.vmRunning[r3] = true
	cluster.agents[r3] = peer.Status{Node: &peer.Node{Name: r3, HasData: true, ClusterID: "id-2", Booting: true}}
	o := cluster.observer()
	o.Observe(t.Context())
	cluster.now = cluster.now.Add(bootGracePeriod)
	assert.Equal(t, plan.Starting, thirdNodeState(o.Observe(t.Context())))
	assert.Zero(t, cluster.toolCalls)
}

func TestAgentsReportVolumeContents(t *testing.T) {
	cluster := &fakeObservedCluster{agents: map[string]peer.Status{
		r1: {Phase: peer.Preparing, Node: &peer.Node{Name: r1, FreeDisk: 1000}},
		r2: {Phase: peer.Stopping, Node: &peer.Node{Name: r2, HasData: true, ClusterID: "id-1", Version: "4.3.6"}},
	}, now: time.Unix(0, 0)}
	state := cluster.observer().Observe(t.Context())
	assert.True(t, state.Nodes[0].HasData.Is(false))
	assert.True(t, state.Nodes[0].ClusterID.Is(""), "an empty node is in no cluster")
	assert.EqualValues(t, 1000, state.Nodes[0].FreeDisk)
	assert.True(t, state.Nodes[1].HasData.Is(true))
	assert.True(t, state.Nodes[1].ClusterID.Is("id-1"))
	assert.True(t, state.Nodes[1].Stopping)
	_, known := state.Nodes[2].HasData.Get()
	assert.False(t, known, "the third agent does not respond")
	assert.False(t, state.QueuesKnown)
}

func TestMembersOutsideTheStackAreObserved(t *testing.T) {
	cluster := threeNodes()
	cluster.members = append(cluster.members, rabbitmq.Node{Name: "rabbit@rabbit4", Type: "disc"})
	state := cluster.observer().Observe(t.Context())
	require.Len(t, state.Nodes, 4)
	assert.Equal(t, plan.Down, state.Nodes[3].State)
	assert.True(t, state.Nodes[3].Member.Is(true))
}

func TestQueuesAreUnknownWithoutPermissions(t *testing.T) {
	cluster := threeNodes()
	cluster.grantFails = true
	assert.False(t, cluster.observer().Observe(t.Context()).QueuesKnown)
}

// raftMember returns a replica of a quorum queue. state is its Raft state, or "noproc" if it is not
// running. membership is "voter", or "promotable" for a replica that does not vote yet. written and
// committed are its last written index and its commit index, or -1 if the replica is not running.
func raftMember(node, state, membership string, written, committed rabbitmq.Index) rabbitmq.Replica {
	return rabbitmq.Replica{Node: node, State: state, Membership: membership, LastWritten: written,
		CommitIndex: committed}
}

// quorumQueue returns the quorum queue "q", which has replicas on all three nodes and its leader on the
// first.
func quorumQueue() rabbitmq.Queue {
	return rabbitmq.Queue{
		VHost: "/", Name: "q", Type: "quorum", Durable: true, State: "running", Node: r1, Leader: r1,
		Members: []string{r1, r2, r3},
	}
}

// observeOnlyQueue observes a cluster that has exactly one queue, and returns that queue.
func observeOnlyQueue(t *testing.T, o *Observer) plan.Queue {
	t.Helper()
	state := o.Observe(t.Context())
	require.Len(t, state.Queues, 1)
	return state.Queues[0]
}

func TestVoterAndCaughtUpFlags(t *testing.T) {
	cluster := threeNodes()
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	// The status is queried twice, because the followers appear to lag in the first response. By the second
	// response, r2 has passed 100, the leader's commit index in the first response, but r3 has not.
	cluster.quorumStatuses = [][]rabbitmq.Replica{
		{raftMember(r1, "leader", "voter", 100, 100), raftMember(r2, "follower", "voter", 90, 80),
			raftMember(r3, "follower", "promotable", 5, 5)},
		{raftMember(r1, "leader", "voter", 200, 200), raftMember(r2, "follower", "voter", 150, 140),
			raftMember(r3, "follower", "promotable", 9, 9)},
	}
	q := observeOnlyQueue(t, cluster.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].CaughtUp.Is(true),
		"the replica has everything that was committed at the first query")
	assert.True(t, q.Replicas[2].Voter.Is(false))
	assert.True(t, q.Replicas[2].CaughtUp.Is(false))
}

func TestReplicaIsLostAfterBeingMissingFromServingNode(t *testing.T) {
	cluster := threeNodes()
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	cluster.quorumStatuses = [][]rabbitmq.Replica{
		{raftMember(r1, "leader", "voter", 9, 9), raftMember(r2, "noproc", "", -1, -1),
			raftMember(r3, "follower", "voter", 9, 9)},
	}
	o := cluster.observer()
	q := observeOnlyQueue(t, o)
	assert.True(t, q.Replicas[1].Online.Is(false))
	assert.False(t, q.Replicas[1].Lost, "the replica may be about to start")
	cluster.now = cluster.now.Add(lostAfter)
	assert.True(t, observeOnlyQueue(t, o).Replicas[1].Lost)

	cluster.stop(r2)
	assert.False(t, observeOnlyQueue(t, o).Replicas[1].Lost, "a replica is not lost while its node is down")
	cluster.versions[r2] = "4.3.6"
	cluster.vmRunning[r2], cluster.listens[r2] = true, true
	assert.False(t, observeOnlyQueue(t, o).Replicas[1].Lost,
		"a replica is not lost if its node has just started")

	cluster.agents[r2] = peer.Status{Node: &peer.Node{HasData: true, QueuesStopped: true}}
	cluster.now = cluster.now.Add(lostAfter)
	assert.False(t, observeOnlyQueue(t, o).Replicas[1].Lost,
		"a replica is not lost if its node's queues have stopped, because a restart brings them back")
}

func TestAnOfflineNonVoterDoesNotCountTowardsTheMajority(t *testing.T) {
	cluster := threeNodes()
	queue := quorumQueue()
	queue.Members = []string{r1, r2}
	cluster.queues = []rabbitmq.Queue{queue}
	cluster.quorumStatuses = [][]rabbitmq.Replica{
		{raftMember(r1, "leader", "voter", 9, 9), raftMember(r2, "noproc", "", -1, -1)},
	}
	assert.False(t, observeOnlyQueue(t, cluster.observer()).HasMajority())

	cluster.nonVoters = map[rabbitmq.QueueName][]string{queue.FullName(): {r2}}
	assert.True(t, observeOnlyQueue(t, cluster.observer()).HasMajority())
}

func TestTheAgentsProblemsAreObserved(t *testing.T) {
	node := interpret(Probe{Agent: &peer.Status{Node: &peer.Node{
		Impairment: peer.Impairment{StoppedVHosts: 3},
		Problems: []peer.Problem{
			{Kind: peer.VHostStopped, VHost: "/"},
			{Kind: peer.ReplicaStopped, VHost: "/", Name: "orders"},
			{Kind: peer.ReplicaStopped, Name: "rabbitmq_metadata"},
			{Kind: peer.VMFrozen},
		},
	}}}).node

	want := []string{`the virtual host "/"`, `the replica of "rabbitmq_metadata"`, "2 of the virtual hosts"}
	assert.Equal(t, want, node.StoppedServices)
	assert.False(t, node.Frozen, "the agent is about to restart the node")
}

// slowThirdNode is a cluster whose third node reports its identity after a delay.
type slowThirdNode struct {
	*fakeObservedCluster
	delay time.Duration
}

func (s slowThirdNode) Identity(ctx context.Context, node string) (rabbitmq.Identity, error) {
	if node == r3 && wait.Sleep(ctx, s.delay) != nil {
		return rabbitmq.Identity{}, ctx.Err()
	}
	return s.fakeObservedCluster.Identity(ctx, node)
}

func TestProbeWaitsForBusyNodeButNotFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := threeNodes()
		o := New(slowThirdNode{cluster, 4 * frozenAfter}, cluster, []plan.NodeName{r1, r2, r3})
		began := time.Now()
		assert.Equal(t, plan.StateUnknown, thirdNodeState(o.ObserveNodes(t.Context())))
		assert.Equal(t, frozenAfter, time.Since(began))

		cluster.agents[r3] = peer.Status{}
		assert.Equal(t, plan.Serving, thirdNodeState(o.ObserveNodes(t.Context())),
			"a slow node is waited for if its agent responds")
	})
}

func TestNoReplicaOfALeaderlessQueueIsLost(t *testing.T) {
	cluster := threeNodes()
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	cluster.quorumStatuses = [][]rabbitmq.Replica{
		{raftMember(r1, "noproc", "", -1, -1), raftMember(r2, "noproc", "", -1, -1),
			raftMember(r3, "noproc", "", -1, -1)},
	}
	o := cluster.observer()
	observeOnlyQueue(t, o)
	cluster.now = cluster.now.Add(lostAfter)
	for _, r := range observeOnlyQueue(t, o).Replicas {
		assert.False(t, r.Lost)
		assert.True(t, r.Online.Is(false))
	}
}

func TestOlderSeriesUseRaftMetrics(t *testing.T) {
	cluster := threeNodes()
	for node := range cluster.versions {
		cluster.versions[node] = "3.10.8"
	}
	name := rabbitmq.QueueName{VHost: "/", Name: "q"}
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	// Stored is a position in the replica's Raft log. r2 counts as caught up although its commit index is 8,
	// because it has stored entry 9, the highest that is committed.
	cluster.raft = map[string]rabbitmq.RaftGroups{
		r1: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 9}}},
		r2: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 8}}},
		r3: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 9}}},
	}
	q := observeOnlyQueue(t, cluster.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[0].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].Voter.Is(true))
	assert.Zero(t, cluster.toolCalls)

	t.Log("under load, some metrics are out of date, so the replicas are queried directly")
	cluster.raft[r2].Queues[name] = rabbitmq.RaftGroup{Stored: 3, CommitIndex: 3}
	cluster.groups = map[rabbitmq.QueueName]rabbitmq.Group{name: {Committed: 20, Replicas: []rabbitmq.Replica{
		raftMember(r1, "follower", "voter", 21, 20), raftMember(r2, "leader", "voter", 22, 21),
		raftMember(r3, "noproc", "", -1, -1),
	}}}
	q = observeOnlyQueue(t, cluster.observer())
	assert.EqualValues(t, r2, q.Leader)
	assert.True(t, q.Replicas[0].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[2].Online.Is(false))
	assert.Equal(t, 1, cluster.toolCalls)

	t.Log("a replica without metrics may be lost or busy, so the replicas are queried directly")
	cluster.raft[r2].Queues[name] = rabbitmq.RaftGroup{Stored: 9, CommitIndex: 9}
	cluster.raft[r3] = rabbitmq.RaftGroups{}
	assert.True(t, observeOnlyQueue(t, cluster.observer()).Replicas[2].Online.Is(false))
	assert.Equal(t, 2, cluster.toolCalls)
	cluster.groups = nil
	_, known := observeOnlyQueue(t, cluster.observer()).Replicas[2].Online.Get()
	assert.False(t, known, "without any result, the replica's state must be unknown")
}

// After its node starts, a replica is in the Raft state "recover" while it reads its log, which takes
// minutes if there are many messages. During that time, the replica must not be reported as lost, nor its
// queue as half deleted.
func TestRecoveringReplicaIsNotLost(t *testing.T) {
	cluster := threeNodes()
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	cluster.queues[0].Leader = ""
	cluster.quorumStatuses = [][]rabbitmq.Replica{
		{raftMember(r1, "recover", "voter", 9, 9), raftMember(r2, "recover", "voter", 9, 9),
			raftMember(r3, "recover", "voter", 9, 9)},
		{raftMember(r1, "leader", "voter", 9, 9), raftMember(r2, "follower", "voter", 9, 9),
			raftMember(r3, "recover", "voter", 5, 5)},
	}
	o := cluster.observer()
	state := o.Observe(t.Context())
	assert.False(t, state.HalfDeleted(&state.Queues[0]))
	cluster.now = cluster.now.Add(2 * lostAfter)
	assert.False(t, observeOnlyQueue(t, o).Replicas[2].Lost)
}

// RabbitMQ 4.0 cannot report the status of a queue that has a replica on a stopped node. The observer must
// then use a command-line tool.
func TestFallbackWhenQuorumStatusFails(t *testing.T) {
	cluster := threeNodes()
	cluster.stop(r3)
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	cluster.statusErr = &rabbitmq.StatusError{Code: 500}
	cluster.groups = map[rabbitmq.QueueName]rabbitmq.Group{{VHost: "/", Name: "q"}: {Committed: 9,
		Replicas: []rabbitmq.Replica{raftMember(r1, "leader", "voter", 9, 9),
			raftMember(r2, "follower", "voter", 9, 9)}}}
	q := observeOnlyQueue(t, cluster.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].Available())
	assert.True(t, q.Replicas[2].Online.Is(false))
}

func TestStreamReplicasUseCounters(t *testing.T) {
	cluster := threeNodes()
	info := quorumQueue()
	info.Type = "stream"
	info.Leader, info.Members = "", nil // 3.10 omits these fields for streams.
	cluster.queues = []rabbitmq.Queue{info}
	// The leader has committed offset 40. r2 has reached that offset, but r3 has not.
	cluster.streams = map[rabbitmq.QueueName][]rabbitmq.StreamReplica{{VHost: "/", Name: "q"}: {
		{Node: r1, NodeResponded: true, Running: true, IsLeader: true, Offset: 50, Committed: 40},
		{Node: r2, Running: true, Offset: 41, Committed: 30}, {Node: r3, Running: true, Offset: 20, Committed: 20},
	}}
	q := observeOnlyQueue(t, cluster.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[2].CaughtUp.Is(false))

	t.Log("a busy node did not respond in time, and another node no longer has a replica")
	cluster.streams[rabbitmq.QueueName{VHost: "/", Name: "q"}] = []rabbitmq.StreamReplica{
		{Node: r1, NodeResponded: true, Running: true, IsLeader: true}, {Node: r2}, {Node: r3, NodeResponded: true},
	}
	q = observeOnlyQueue(t, cluster.observer())
	_, known := q.Replicas[1].Online.Get()
	assert.False(t, known)
	assert.True(t, q.Replicas[2].Online.Is(false))
}

func TestUnreportedStreamReplicasAreUnknown(t *testing.T) {
	cluster := threeNodes()
	info := quorumQueue()
	info.Type = "stream"
	cluster.queues = []rabbitmq.Queue{info}
	cluster.stop(r3)
	q := observeOnlyQueue(t, cluster.observer())
	require.Len(t, q.Replicas, 3)
	_, known := q.Replicas[0].Online.Get()
	assert.False(t, known)
	assert.True(t, q.Replicas[2].Online.Is(false), "a replica on a stopped node is offline")
}

func TestRequestedReplicas(t *testing.T) {
	for want, info := range map[int]rabbitmq.Queue{
		0: {},
		5: {Policy: map[string]any{"target-group-size": 5.0},
			Arguments: map[string]any{"x-quorum-initial-group-size": 3.0}},
		3: {Arguments: map[string]any{"x-quorum-initial-group-size": 3.0}},
		7: {Arguments: map[string]any{"x-initial-cluster-size": 7.0}},
	} {
		assert.Equal(t, want, info.RequestedReplicas())
	}
}

// An action is planned with Observe, and its preconditions are checked with Refresh. If Refresh saw less, the
// action would be planned and skipped for ever.
func TestRefreshSeesAsMuchOfAStreamAsObserve(t *testing.T) {
	cluster := clusterWithElectingStream()
	electStreamLeader(cluster)
	o := cluster.observer()
	state := o.Observe(t.Context())
	require.EqualValues(t, r1, state.Queues[0].Leader)
	fresh := o.Refresh(t.Context(), state, state.Queues[0].QueueID)
	assert.Equal(t, state.Queues[0].Group, fresh.Queues[0].Group)
}

func TestRefreshObservesNodesAndOneQueue(t *testing.T) {
	cluster := threeNodes()
	cluster.queues = []rabbitmq.Queue{quorumQueue()}
	cluster.quorumStatuses = [][]rabbitmq.Replica{{raftMember(r1, "leader", "voter", 9, 9),
		raftMember(r2, "follower", "voter", 9, 9), raftMember(r3, "follower", "voter", 9, 9)}}
	o := cluster.observer()
	state := o.Observe(t.Context())
	cluster.stop(r3)
	cluster.queues[0].Members = []string{r1, r2}
	fresh := o.Refresh(t.Context(), state, state.Queues[0].QueueID)
	assert.Len(t, fresh.Queues[0].Replicas, 2)
	assert.Equal(t, plan.Down, thirdNodeState(fresh))
	assert.Len(t, state.Queues[0].Replicas, 3, "the previous state must not be modified")

	cluster.queues = nil
	assert.Empty(t, o.Refresh(t.Context(), state, state.Queues[0].QueueID).Queues, "the queue was deleted")
}

func TestKhepriUsesRaftMetrics(t *testing.T) {
	cluster := threeNodes()
	cluster.raft = map[string]rabbitmq.RaftGroups{
		r1: {Khepri: &rabbitmq.RaftGroup{Stored: 9, CommitIndex: 9}},
		r2: {Khepri: &rabbitmq.RaftGroup{Stored: 9, CommitIndex: 8}},
		r3: {Khepri: &rabbitmq.RaftGroup{Stored: 2, CommitIndex: 2}},
	}
	m := cluster.observer().Observe(t.Context()).Metadata
	assert.Equal(t, plan.Khepri, m.Store)
	assert.True(t, m.Group.Replicas[1].CaughtUp.Is(true))
	assert.True(t, m.Group.Replicas[2].CaughtUp.Is(false))
}

func TestAKhepriMemberWithoutMetricsIsAskedDirectly(t *testing.T) {
	cluster := threeNodes()
	cluster.raft = map[string]rabbitmq.RaftGroups{r1: {Khepri: &rabbitmq.RaftGroup{Stored: 9, CommitIndex: 9}}}
	cluster.unlistedKhepri = map[string]*rabbitmq.RaftGroup{r2: {Stored: 9, CommitIndex: 9}}
	replicas := cluster.observer().Observe(t.Context()).Metadata.Group.Replicas
	assert.True(t, replicas[1].Online.Is(true) && replicas[1].CaughtUp.Is(true))
	assert.True(t, replicas[2].Online.Is(false), "this member has really stopped")
}

func TestNodeWithClosedDistributionPortIsUnreachable(t *testing.T) {
	cluster := threeNodes()
	cluster.vmRunning[r3] = false
	state := cluster.observer().Observe(t.Context())
	assert.False(t, state.Nodes[0].Unreachable)
	assert.True(t, state.Nodes[2].Unreachable)
}

// probes returns the probes that the warren command would pass to FromOutside.
func (cluster *fakeObservedCluster) probes(t *testing.T) (probes []Probe) {
	for _, name := range []string{r1, r2, r3} {
		p := Probe{Name: plan.NodeName(name), VM: cluster.vmRunning[name], AMQP: cluster.listens[name]}
		if id, err := cluster.Identity(t.Context(), name); err == nil {
			p.Identity = &id
			p.Members, _ = cluster.Nodes(t.Context(), name)
		}
		if status, responds := cluster.agents[name]; responds {
			p.Agent = &status
		}
		probes = append(probes, p)
	}
	return probes
}

func TestFromOutsideMatchesObserver(t *testing.T) {
	yes := true
	for name, change := range map[string]func(*fakeObservedCluster){
		"healthy":            func(*fakeObservedCluster) {},
		"a node has stopped": func(cluster *fakeObservedCluster) { cluster.stop(r3) },
		"a node is drained": func(cluster *fakeObservedCluster) {
			cluster.agents[r3] = peer.Status{Node: &peer.Node{HasData: true, ClusterID: "id-1", Version: "4.3.6"}}
			cluster.stop(r3)
			cluster.vmRunning[r3], cluster.members[2].Running, cluster.members[2].BeingDrained = true, true, &yes
		},
		"a node is in a cluster of its own": func(cluster *fakeObservedCluster) {
			cluster.clusterIDs[r3], cluster.members = "id-2",
				cluster.members[:2]
		},
	} {
		cluster := threeNodes()
		cluster.queues = []rabbitmq.Queue{quorumQueue()}
		cluster.quorumStatuses = [][]rabbitmq.Replica{{raftMember(r1, "leader", "voter", 9, 9),
			raftMember(r2, "follower", "voter", 9, 9)}}
		change(cluster)
		inside := cluster.observer().Observe(t.Context())
		cluster.grantFails = true // FromOutside must not try to grant permissions.
		outside, err := FromOutside(t.Context(), cluster, cluster.probes(t), Full)
		require.NoError(t, err, name)
		assert.Equal(t, inside.Nodes, outside.Nodes, name)
		assert.Equal(t, inside.Queues, outside.Queues, name)
		assert.Equal(t, inside.LostReplicas, outside.LostReplicas, name)
	}
}

// The function Queues makes a quick observation: it takes a stream's replicas from the management API's
// list of queues, instead of querying them with a command-line tool.
func TestQuickObservationUsesListedStreams(t *testing.T) {
	cluster := threeNodes()
	stream := quorumQueue()
	stream.Type = "stream"
	stream.Online = []string{r1, r2}
	cluster.queues = []rabbitmq.Queue{stream}
	queues, err := Queues(t.Context(), cluster, r1)
	require.NoError(t, err)
	assert.Equal(t, []plan.NodeName{r3}, queues[0].Offline())
	assert.Zero(t, cluster.toolCalls)

	t.Log("a tool is used if the list does not include the leader")
	cluster.queues[0].Leader = ""
	_, err = Queues(t.Context(), cluster, r1)
	require.NoError(t, err)
	assert.Equal(t, 1, cluster.toolCalls)
}

func TestACrashLoopingReplicaIsMissing(t *testing.T) {
	cluster := threeNodes()
	queue := quorumQueue()
	cluster.queues = []rabbitmq.Queue{queue}
	cluster.quorumStatuses = [][]rabbitmq.Replica{{
		raftMember(r1, "leader", "voter", 9, 9), raftMember(r2, "recover", "voter", 9, 9),
		raftMember(r3, "recover", "voter", 9, 9),
	}}
	hazards := peer.Hazards{CrashLooping: []peer.Queue{peer.Queue(queue.FullName())}}
	cluster.agents[r2] = peer.Status{Node: &peer.Node{HasData: true, Hazards: hazards}}
	o := cluster.observer()
	assert.True(t, observeOnlyQueue(t, o).Replicas[1].Online.Is(false))

	later := o.now().Add(lostAfter)
	o.now = func() time.Time { return later }
	replicas := observeOnlyQueue(t, o).Replicas
	assert.True(t, replicas[1].Lost)
	assert.False(t, replicas[2].Lost, "this replica is only slow")
}
