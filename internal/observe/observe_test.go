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

const r1, r2, r3 = "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"

var errSilent = errors.New("connection refused")

// world is a cluster, and what its nodes answer.
type world struct {
	// runs has the version of each node that runs, listens those that accept clients, vms those whose
	// Erlang VM runs.
	runs    map[string]string
	cluster map[string]string
	listens map[string]bool
	vms     map[string]bool
	members []rabbitmq.Node
	agents  map[string]peer.Status
	queues  []rabbitmq.Queue
	// statuses are answers about a quorum queue, one after the other; the last one stays.
	statuses [][]rabbitmq.Replica
	// fails is how the management API answers when it is asked about a quorum queue; groups is what a
	// command-line tool says of all.
	fails      error
	groups     map[rabbitmq.QueueName]rabbitmq.Group
	raft       map[string]rabbitmq.RaftGroups
	streams    map[rabbitmq.QueueName][]rabbitmq.StreamReplica
	app        rabbitmq.AppState
	appTakes   time.Duration
	selfReport rabbitmq.SelfReport
	// asked are the requests that RabbitMQ logs, and commands those that start an Erlang VM.
	asked, commands int
	noVHosts        bool
	now             time.Time
}

// three is a cluster of three nodes that serve.
func three() *world {
	no := false
	w := &world{
		runs: map[string]string{}, cluster: map[string]string{}, listens: map[string]bool{}, vms: map[string]bool{},
		agents: map[string]peer.Status{}, now: time.Unix(1_000_000, 0),
	}
	for _, n := range []string{r1, r2, r3} {
		w.runs[n], w.cluster[n], w.listens[n], w.vms[n] = "4.3.6", "id-1", true, true
		w.members = append(w.members, rabbitmq.Node{Name: n, Type: "disc", Running: true, BeingDrained: &no})
	}
	return w
}

// stop stops RabbitMQ on a node, and its VM.
func (w *world) stop(node string) {
	delete(w.runs, node)
	delete(w.vms, node)
	delete(w.listens, node)
	for i := range w.members {
		if w.members[i].Name == node {
			w.members[i].Running = false
		}
	}
}

func (w *world) observer() *Observer {
	o := New(w, w, []plan.NodeName{r1, r2, r3})
	o.now = func() time.Time { return w.now }
	return o
}

func (w *world) Status(_ context.Context, host string) (peer.Status, error) {
	status, known := w.agents["rabbit@"+host]
	if !known {
		return status, errSilent
	}
	return status, nil
}

func (w *world) Identity(_ context.Context, node string) (rabbitmq.Identity, error) {
	version, runs := w.runs[node]
	if !runs {
		return rabbitmq.Identity{}, errSilent
	}
	return rabbitmq.Identity{ClusterID: w.cluster[node], Version: version}, nil
}

func (w *world) Listens(_ context.Context, node string, port int) bool {
	if port == topology.DistributionPort {
		return w.vms[node]
	}
	return w.listens[node]
}

func (w *world) Nodes(_ context.Context, node string) ([]rabbitmq.Node, error) {
	if w.asked++; w.cluster[node] != "id-1" {
		return []rabbitmq.Node{{Name: node, Type: "disc", Running: true}}, nil
	}
	return w.members, nil
}

func (w *world) Alarms(context.Context, string) (map[string][]string, error) {
	w.asked++
	return map[string][]string{r2: {"disk"}}, nil
}

func (w *world) GrantPermissions(context.Context, string) error {
	if w.asked++; w.noVHosts {
		return errSilent
	}
	return nil
}

func (w *world) Queues(context.Context, string) ([]rabbitmq.Queue, error) {
	w.asked++
	return w.queues, nil
}

func (w *world) Queue(_ context.Context, _ string, name rabbitmq.QueueName) (rabbitmq.Queue, error) {
	for _, q := range w.queues {
		if q.VHost == name.VHost && q.Name == name.Name {
			return q, nil
		}
	}
	return rabbitmq.Queue{}, &rabbitmq.StatusError{Code: 404}
}

func (w *world) nextStatus() []rabbitmq.Replica {
	status := w.statuses[0]
	if len(w.statuses) > 1 {
		w.statuses = w.statuses[1:]
	}
	return status
}

func (w *world) QuorumStatuses(
	_ context.Context, _ string, queues []rabbitmq.QueueName,
) (map[rabbitmq.QueueName]rabbitmq.Group, error) {
	if w.fails != nil {
		return nil, w.fails
	}
	groups := map[rabbitmq.QueueName]rabbitmq.Group{}
	for _, q := range queues {
		if groups[q] = rabbitmq.GroupOf(w.nextStatus()); groups[q].Lags() {
			groups[q] = groups[q].Again(w.nextStatus())
		}
	}
	return groups, nil
}

func (w *world) QuorumGroups(
	context.Context, string,
) (map[rabbitmq.QueueName]rabbitmq.Group, map[rabbitmq.QueueName]int, error) {
	w.commands++
	return w.groups, nil, nil
}

func (w *world) CountQueues(context.Context, string) (int, error) { return len(w.queues), nil }

func (w *world) Messages(context.Context, string) (map[rabbitmq.QueueName]int, error) {
	return nil, nil
}

func (w *world) Consumers(context.Context, string) (map[rabbitmq.QueueName]int, error) {
	return nil, nil
}

func (w *world) Raft(_ context.Context, node string) (rabbitmq.RaftGroups, error) {
	return w.raft[node], nil
}

func (w *world) Streams(context.Context, string) (map[rabbitmq.QueueName][]rabbitmq.StreamReplica, error) {
	w.commands++
	return w.streams, nil
}

func (w *world) Users(context.Context, string) ([]rabbitmq.User, error) {
	return []rabbitmq.User{{Name: "admin", Tags: []string{"administrator", "warren"}}}, nil
}

func (w *world) FeatureFlags(context.Context, string) ([]rabbitmq.FeatureFlag, error) {
	return []rabbitmq.FeatureFlag{{Name: "b", State: "disabled", Stability: "stable"},
		{Name: "a", State: "enabled", Stability: "experimental"}}, nil
}

func (w *world) LostReplicas(context.Context, string) (map[string][]rabbitmq.QueueName, error) {
	return map[string][]rabbitmq.QueueName{r2: {{VHost: "/", Name: "q"}}}, nil
}

func (w *world) AppState(context.Context, string) (rabbitmq.AppState, error) {
	w.commands++
	w.now = w.now.Add(w.appTakes)
	return w.app, nil
}

func (w *world) InMaintenance(context.Context, string) (bool, error) {
	w.commands++
	return true, nil
}

func (w *world) SelfReport(context.Context, string) (rabbitmq.SelfReport, error) {
	w.commands++
	return w.selfReport, nil
}

// stateOf3 is the state of the third node.
func stateOf3(v plan.State) plan.NodeState {
	for _, n := range v.Nodes {
		if n.Name == r3 {
			return n.State
		}
	}
	return "not in the view"
}

func TestLookAtAClusterThatServes(t *testing.T) {
	w := three()
	v := w.observer().Observe(t.Context())
	assert.Equal(t, "id-1", v.ClusterID)
	require.Len(t, v.Nodes, 3)
	for _, n := range v.Nodes {
		assert.Equal(t, plan.Serving, n.State)
		assert.True(t, n.Member.Is(true))
		assert.True(t, n.Alone.Is(false))
		assert.True(t, n.Type.Is(topology.Disc))
		assert.True(t, n.Version.Is("4.3.6"))
	}
	assert.Equal(t, []string{"disk"}, v.Nodes[1].Alarms)
	assert.Equal(t, []plan.FeatureFlag{{Name: "a", Enabled: true}, {Name: "b", Stable: true}}, v.Flags)
	assert.Equal(t, []plan.LostReplicas{{Node: r2, Queues: []plan.QueueID{{VHost: "/", Name: "q"}}}}, v.Lost)
	assert.True(t, v.QueuesKnown)
	assert.True(t, v.LostKnown)
	assert.Zero(t, w.commands, "no Erlang VM is started to look")
}

func TestAGlanceAtNodesThatServeIsNotLogged(t *testing.T) {
	w := three()
	v := w.observer().ObserveNodes(t.Context())
	assert.Equal(t, plan.Serving, stateOf3(v))
	assert.Zero(t, w.asked)
}

func TestWhatANodeDoes(t *testing.T) {
	yes := true
	for name, test := range map[string]struct {
		change func(*world)
		want   plan.NodeState
	}{
		"it has stopped": {func(w *world) { w.stop(r3) }, plan.Down},
		"it is cut off from here": {func(w *world) {
			w.stop(r3)
			w.members[2].Running = true
		}, plan.StateUnknown},
		"its VM runs, and it has just started": {func(w *world) { w.stop(r3); w.vms[r3] = true }, plan.Starting},
		"it runs, and its metrics do not answer": {func(w *world) {
			w.stop(r3)
			w.vms[r3], w.listens[r3], w.members[2].Running = true, true, true
		}, plan.StateUnknown},
		"it does not listen yet": {func(w *world) { w.listens[r3] = false }, plan.Starting},
		"it is drained": {func(w *world) {
			w.listens[r3] = false
			w.members[2].BeingDrained = &yes
		}, plan.Maintenance},
		"it is drained, and says nothing": {func(w *world) {
			w.stop(r3)
			w.vms[r3], w.members[2].Running, w.members[2].BeingDrained = true, true, &yes
		}, plan.Maintenance},
		"it was drained, and has stopped": {func(w *world) {
			w.stop(r3)
			w.members[2].BeingDrained = &yes
		}, plan.Down},
		"it is about to be drained": {func(w *world) { w.members[2].BeingDrained = &yes }, plan.Maintenance},
	} {
		t.Run(name, func(t *testing.T) {
			w := three()
			test.change(w)
			assert.Equal(t, test.want, stateOf3(w.observer().Observe(t.Context())))
		})
	}
}

func TestANodeThatSaysNothingForLongIsAsked(t *testing.T) {
	w := three()
	w.stop(r3)
	w.vms[r3], w.app = true, rabbitmq.AppStopped
	o := w.observer()
	assert.Equal(t, plan.Starting, stateOf3(o.Observe(t.Context())))
	assert.Zero(t, w.commands)
	w.now = w.now.Add(bootAfter)
	assert.Equal(t, plan.AppStopped, stateOf3(o.Observe(t.Context())))
	assert.Equal(t, plan.AppStopped, stateOf3(o.Observe(t.Context())))
	assert.Equal(t, 1, w.commands, "not asked with every look")
	w.now = w.now.Add(askPause)
	o.Observe(t.Context())
	assert.Equal(t, 2, w.commands)
}

// While a node boots, its agent says so, and no Erlang VM is started to hear it.
func TestANodeThatBootsIsNotAsked(t *testing.T) {
	w := three()
	w.stop(r3)
	w.vms[r3], w.app = true, rabbitmq.AppStopped
	w.agents[r3] = peer.Status{Phase: peer.Running, Node: &peer.Node{Name: r3, Data: true, Booting: true}}
	o := w.observer()
	o.Observe(t.Context())
	w.now = w.now.Add(time.Minute)
	assert.Equal(t, plan.Starting, stateOf3(o.Observe(t.Context())))
	assert.Zero(t, w.commands)
	w.agents[r3].Node.Booting = false
	assert.Equal(t, plan.AppStopped, stateOf3(o.Observe(t.Context())), "it was up, and somebody has stopped it")
}

func TestANodeThatAnswersSlowlyIsAskedLessOften(t *testing.T) {
	const slow = 5 * time.Second
	w := three()
	w.stop(r3)
	w.vms[r3], w.app, w.appTakes = true, rabbitmq.AppBooting, slow
	o := w.observer()
	o.Observe(t.Context())
	w.now = w.now.Add(bootAfter)
	o.Observe(t.Context())
	w.now = w.now.Add(askShare*slow - time.Second)
	o.Observe(t.Context())
	assert.Equal(t, 1, w.commands, "the pause is as long as the answer is slow")
	w.now = w.now.Add(time.Second)
	o.Observe(t.Context())
	assert.Equal(t, 2, w.commands)
}

// A drain goes on if it can't mark its node. A scale-in must not wait for that node to serve.
func TestANodeThatIsDrainedAndNotMarked(t *testing.T) {
	w := three()
	delete(w.runs, r3)
	o := w.observer()
	o.Observe(t.Context())
	w.now = w.now.Add(bootAfter)
	assert.Equal(t, plan.StateUnknown, stateOf3(o.Observe(t.Context())), "only its metrics do not answer")
	assert.Zero(t, w.commands)
	w.listens[r3] = false
	assert.Equal(t, plan.Maintenance, stateOf3(o.Observe(t.Context())))
}

func TestMaintenanceOfANodeThatDoesNotTell(t *testing.T) {
	w := three()
	for i := range w.members {
		w.members[i].BeingDrained = nil // as before 3.11
	}
	w.listens[r3] = false
	o := w.observer()
	assert.Equal(t, plan.Starting, stateOf3(o.Observe(t.Context())), "its listeners may be about to come")
	w.now = w.now.Add(bootAfter)
	assert.Equal(t, plan.Maintenance, stateOf3(o.Observe(t.Context())))

	t.Log("it has closed all its listeners")
	w.stop(r3)
	w.vms[r3], w.members[2].Running = true, true
	o = w.observer()
	assert.Equal(t, plan.StateUnknown, stateOf3(o.Observe(t.Context())))
	w.now = w.now.Add(bootAfter)
	assert.Equal(t, plan.Maintenance, stateOf3(o.Observe(t.Context())))
}

func TestANodeInAClusterOfItsOwn(t *testing.T) {
	w := three()
	w.cluster[r3] = "id-2"
	w.members = w.members[:2]
	w.queues = []rabbitmq.Queue{{VHost: "/", Name: "mine", Type: "classic", Node: r3}}
	v := w.observer().Observe(t.Context())
	assert.Equal(t, "id-1", v.ClusterID)
	away := v.Nodes[2]
	assert.True(t, away.Member.Is(false))
	assert.True(t, away.Alone.Is(true))
	assert.True(t, away.OwnQueues.Is(1))
}

// A node that is drained has closed its listeners: what it has is known by asking the node otherwise.
func TestADrainedNodeInAClusterOfItsOwn(t *testing.T) {
	w := three()
	w.members = w.members[:2]
	w.stop(r3)
	w.vms[r3] = true
	w.agents[r3] = peer.Status{Node: &peer.Node{Name: r3, Data: true, ClusterID: "id-2"}}
	w.selfReport = rabbitmq.SelfReport{Members: 1, Queues: 2, Drained: true}
	o := w.observer()
	assert.Equal(t, plan.Starting, stateOf3(o.Observe(t.Context())))
	w.now = w.now.Add(bootAfter)
	away := o.Observe(t.Context()).Nodes[2]
	assert.Equal(t, plan.Maintenance, away.State)
	assert.True(t, away.Alone.Is(true))
	assert.True(t, away.OwnQueues.Is(2))
	asked := w.commands
	assert.Equal(t, plan.Maintenance, o.Observe(t.Context()).Nodes[2].State)
	assert.Equal(t, asked, w.commands, "not asked with every look")
}

func TestAgentsTellWhatIsOnVolumes(t *testing.T) {
	w := &world{agents: map[string]peer.Status{
		r1: {Phase: peer.Preparing, Node: &peer.Node{Name: r1}},
		r2: {Phase: peer.Stopping, Node: &peer.Node{Name: r2, Data: true, ClusterID: "id-1", Version: "4.3.6"}},
	}, now: time.Unix(0, 0)}
	v := w.observer().Observe(t.Context())
	assert.True(t, v.Nodes[0].Data.Is(false))
	assert.True(t, v.Nodes[0].ClusterID.Is(""), "none")
	assert.True(t, v.Nodes[1].Data.Is(true))
	assert.True(t, v.Nodes[1].ClusterID.Is("id-1"))
	assert.True(t, v.Nodes[1].Stopping)
	_, known := v.Nodes[2].Data.Get()
	assert.False(t, known, "nobody answers there")
	assert.False(t, v.QueuesKnown)
}

func TestMembersThatAreNotTheStacksAreSeen(t *testing.T) {
	w := three()
	w.members = append(w.members, rabbitmq.Node{Name: "rabbit@rabbit4", Type: "disc"})
	v := w.observer().Observe(t.Context())
	require.Len(t, v.Nodes, 4)
	assert.Equal(t, plan.Down, v.Nodes[3].State)
	assert.True(t, v.Nodes[3].Member.Is(true))
}

func TestQueuesThatCanNotAllBeListedAreNotKnown(t *testing.T) {
	w := three()
	w.noVHosts = true
	assert.False(t, w.observer().Observe(t.Context()).QueuesKnown)
}

func member(node, state, membership string, written, committed rabbitmq.Index) rabbitmq.Replica {
	return rabbitmq.Replica{Node: node, State: state, Membership: membership, LastWritten: written,
		CommitIndex: committed}
}

func quorum() rabbitmq.Queue {
	return rabbitmq.Queue{
		VHost: "/", Name: "q", Type: "quorum", Durable: true, State: "running", Node: r1, Leader: r1,
		Members: []string{r1, r2, r3},
	}
}

// oneQueue looks at a cluster with one quorum queue.
func oneQueue(t *testing.T, o *Observer) plan.Queue {
	t.Helper()
	v := o.Observe(t.Context())
	require.Len(t, v.Queues, 1)
	return v.Queues[0]
}

func TestVotersAndWhoHasCaughtUp(t *testing.T) {
	w := three()
	w.queues = []rabbitmq.Queue{quorum()}
	w.statuses = [][]rabbitmq.Replica{
		{member(r1, "leader", "voter", 100, 100), member(r2, "follower", "voter", 90, 80),
			member(r3, "follower", "promotable", 5, 5)},
		{member(r1, "leader", "voter", 200, 200), member(r2, "follower", "voter", 150, 140),
			member(r3, "follower", "promotable", 9, 9)},
	}
	q := oneQueue(t, w.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].CaughtUp.Is(true),
		"it has what was committed at the first look; the rest was on its way")
	assert.True(t, q.Replicas[2].Voter.Is(false))
	assert.True(t, q.Replicas[2].CaughtUp.Is(false))
}

func TestAReplicaIsLostWhenItsNodeHasServedLongWithoutIt(t *testing.T) {
	w := three()
	w.queues = []rabbitmq.Queue{quorum()}
	w.statuses = [][]rabbitmq.Replica{
		{member(r1, "leader", "voter", 9, 9), member(r2, "noproc", "", -1, -1),
			member(r3, "follower", "voter", 9, 9)},
	}
	o := w.observer()
	q := oneQueue(t, o)
	assert.True(t, q.Replicas[1].Online.Is(false))
	assert.False(t, q.Replicas[1].Lost, "it may be about to start")
	w.now = w.now.Add(lostAfter)
	assert.True(t, oneQueue(t, o).Replicas[1].Lost)

	w.stop(r2)
	assert.False(t, oneQueue(t, o).Replicas[1].Lost, "its node is down")
	w.runs[r2], w.vms[r2], w.listens[r2] = "4.3.6", true, true
	assert.False(t, oneQueue(t, o).Replicas[1].Lost, "its node has just started")

	w.agents[r2] = peer.Status{Node: &peer.Node{Data: true, WithoutQueues: true}}
	w.now = w.now.Add(lostAfter)
	assert.False(t, oneQueue(t, o).Replicas[1].Lost, "its node's disk was full, and a restart brings it back")
}

// slowThird is a cluster whose third node takes that long to say which cluster it is in.
type slowThird struct {
	*world
	takes time.Duration
}

func (s slowThird) Identity(ctx context.Context, node string) (rabbitmq.Identity, error) {
	if node == r3 && wait.Sleep(ctx, s.takes) != nil {
		return rabbitmq.Identity{}, ctx.Err()
	}
	return s.world.Identity(ctx, node)
}

func TestALookWaitsForABusyNodeAndNotForAFrozenOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := three()
		o := New(slowThird{w, 4 * frozenAfter}, w, []plan.NodeName{r1, r2, r3})
		began := time.Now()
		assert.Equal(t, plan.StateUnknown, stateOf3(o.ObserveNodes(t.Context())))
		assert.Equal(t, frozenAfter, time.Since(began))

		w.agents[r3] = peer.Status{}
		assert.Equal(t, plan.Serving, stateOf3(o.ObserveNodes(t.Context())), "its agent answers")
	})
}

func TestNoReplicaOfALeaderlessQueueIsLost(t *testing.T) {
	w := three()
	w.queues = []rabbitmq.Queue{quorum()}
	w.statuses = [][]rabbitmq.Replica{
		{member(r1, "noproc", "", -1, -1), member(r2, "noproc", "", -1, -1), member(r3, "noproc", "", -1, -1)},
	}
	o := w.observer()
	oneQueue(t, o)
	w.now = w.now.Add(lostAfter)
	for _, r := range oneQueue(t, o).Replicas {
		assert.False(t, r.Lost)
		assert.True(t, r.Online.Is(false))
	}
}

func TestOlderSeriesAreSeenByTheirMetrics(t *testing.T) {
	w := three()
	for node := range w.runs {
		w.runs[node] = "3.10.8"
	}
	name := rabbitmq.QueueName{VHost: "/", Name: "q"}
	w.queues = []rabbitmq.Queue{quorum()}
	w.raft = map[string]rabbitmq.RaftGroups{
		r1: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 9}}},
		r2: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 8}}},
		r3: {Queues: map[rabbitmq.QueueName]rabbitmq.RaftGroup{name: {Stored: 9, CommitIndex: 9}}},
	}
	q := oneQueue(t, w.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[0].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].Voter.Is(true))
	assert.Zero(t, w.commands)

	t.Log("under traffic the metrics of one are older than those of another: the replicas themselves are asked")
	w.raft[r2].Queues[name] = rabbitmq.RaftGroup{Stored: 3, CommitIndex: 3}
	w.groups = map[rabbitmq.QueueName]rabbitmq.Group{name: {Committed: 20, Replicas: []rabbitmq.Replica{
		member(r1, "follower", "voter", 21, 20), member(r2, "leader", "voter", 22, 21),
		member(r3, "noproc", "", -1, -1),
	}}}
	q = oneQueue(t, w.observer())
	assert.EqualValues(t, r2, q.Leader)
	assert.True(t, q.Replicas[0].CaughtUp.Is(true))
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[2].Online.Is(false))
	assert.Equal(t, 1, w.commands)

	t.Log("one has no metrics: it may be lost or busy, so that the replicas themselves are asked")
	w.raft[r2].Queues[name], w.raft[r3] = rabbitmq.RaftGroup{Stored: 9, CommitIndex: 9}, rabbitmq.RaftGroups{}
	assert.True(t, oneQueue(t, w.observer()).Replicas[2].Online.Is(false))
	assert.Equal(t, 2, w.commands)
	w.groups = nil
	_, known := oneQueue(t, w.observer()).Replicas[2].Online.Get()
	assert.False(t, known, "nobody could say")
}

// A replica reads its log after a start, which takes minutes if there are many messages. It is neither lost
// nor half deleted.
func TestAReplicaThatReadsItsLogIsThere(t *testing.T) {
	w := three()
	w.queues = []rabbitmq.Queue{quorum()}
	w.queues[0].Leader = ""
	w.statuses = [][]rabbitmq.Replica{
		{member(r1, "recover", "voter", 9, 9), member(r2, "recover", "voter", 9, 9),
			member(r3, "recover", "voter", 9, 9)},
		{member(r1, "leader", "voter", 9, 9), member(r2, "follower", "voter", 9, 9),
			member(r3, "recover", "voter", 5, 5)},
	}
	o := w.observer()
	view := o.Observe(t.Context())
	assert.False(t, view.HalfDeleted(&view.Queues[0]))
	w.now = w.now.Add(2 * lostAfter)
	assert.False(t, oneQueue(t, o).Replicas[2].Lost)
}

// RabbitMQ 4.0 can't show a queue that has a replica on a node that is down.
func TestQueuesThatTheManagementAPICanNotShow(t *testing.T) {
	w := three()
	w.stop(r3)
	w.queues, w.fails = []rabbitmq.Queue{quorum()}, &rabbitmq.StatusError{Code: 500}
	w.groups = map[rabbitmq.QueueName]rabbitmq.Group{{VHost: "/", Name: "q"}: {Committed: 9,
		Replicas: []rabbitmq.Replica{member(r1, "leader", "voter", 9, 9), member(r2, "follower", "voter", 9, 9)}}}
	q := oneQueue(t, w.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].Available())
	assert.True(t, q.Replicas[2].Online.Is(false))
}

func TestStreamsAreSeenByTheirCounters(t *testing.T) {
	w := three()
	info := quorum()
	info.Type = "stream"
	info.Leader, info.Members = "", nil // as 3.10 lists them
	w.queues = []rabbitmq.Queue{info}
	w.streams = map[rabbitmq.QueueName][]rabbitmq.StreamReplica{{VHost: "/", Name: "q"}: {
		{Node: r1, Answers: true, Runs: true, Leads: true, Offset: 50, Committed: 40},
		{Node: r2, Runs: true, Offset: 41, Committed: 30}, {Node: r3, Runs: true, Offset: 20, Committed: 20},
	}}
	q := oneQueue(t, w.observer())
	assert.EqualValues(t, r1, q.Leader)
	assert.True(t, q.Replicas[1].CaughtUp.Is(true))
	assert.True(t, q.Replicas[2].CaughtUp.Is(false))

	t.Log("a busy node did not answer in time, and another has no replica any more")
	w.streams[rabbitmq.QueueName{VHost: "/", Name: "q"}] = []rabbitmq.StreamReplica{
		{Node: r1, Answers: true, Runs: true, Leads: true}, {Node: r2}, {Node: r3, Answers: true},
	}
	q = oneQueue(t, w.observer())
	_, known := q.Replicas[1].Online.Get()
	assert.False(t, known)
	assert.True(t, q.Replicas[2].Online.Is(false))
}

func TestStreamsThatNobodyTellsOfAreNotKnown(t *testing.T) {
	w := three()
	info := quorum()
	info.Type = "stream"
	w.queues = []rabbitmq.Queue{info}
	w.stop(r3)
	q := oneQueue(t, w.observer())
	require.Len(t, q.Replicas, 3)
	_, known := q.Replicas[0].Online.Get()
	assert.False(t, known)
	assert.True(t, q.Replicas[2].Online.Is(false), "its node is down")
}

func TestHowManyReplicasAQueueWants(t *testing.T) {
	for want, info := range map[int]rabbitmq.Queue{
		0: {},
		5: {Policy: map[string]any{"target-group-size": 5.0},
			Arguments: map[string]any{"x-quorum-initial-group-size": 3.0}},
		3: {Arguments: map[string]any{"x-quorum-initial-group-size": 3.0}},
		7: {Arguments: map[string]any{"x-initial-cluster-size": 7.0}},
	} {
		assert.Equal(t, want, info.Asked())
	}
}

func TestAgainLooksAtOneQueueAndTheNodes(t *testing.T) {
	w := three()
	w.queues = []rabbitmq.Queue{quorum()}
	w.statuses = [][]rabbitmq.Replica{{member(r1, "leader", "voter", 9, 9),
		member(r2, "follower", "voter", 9, 9), member(r3, "follower", "voter", 9, 9)}}
	o := w.observer()
	v := o.Observe(t.Context())
	w.stop(r3)
	w.queues[0].Members = []string{r1, r2}
	fresh := o.Refresh(t.Context(), v, v.Queues[0].QueueID)
	assert.Len(t, fresh.Queues[0].Replicas, 2)
	assert.Equal(t, plan.Down, stateOf3(fresh))
	assert.Len(t, v.Queues[0].Replicas, 3, "the view before is as it was")

	w.queues = nil
	assert.Empty(t, o.Refresh(t.Context(), v, v.Queues[0].QueueID).Queues, "it was deleted")
}

func TestKhepriIsSeenByItsMetrics(t *testing.T) {
	w := three()
	w.raft = map[string]rabbitmq.RaftGroups{
		r1: {Khepri: &rabbitmq.RaftGroup{Stored: 9, CommitIndex: 9}},
		r2: {Khepri: &rabbitmq.RaftGroup{Stored: 9, CommitIndex: 8}},
		r3: {Khepri: &rabbitmq.RaftGroup{Stored: 2, CommitIndex: 2}},
	}
	m := w.observer().Observe(t.Context()).Metadata
	assert.Equal(t, plan.Khepri, m.Store)
	assert.True(t, m.Group.Replicas[1].CaughtUp.Is(true))
	assert.True(t, m.Group.Replicas[2].CaughtUp.Is(false))
}

func TestANodeThatServesAndTakesNoPeersIsUnreachable(t *testing.T) {
	w := three()
	w.vms[r3] = false
	v := w.observer().Observe(t.Context())
	assert.False(t, v.Nodes[0].Unreachable)
	assert.True(t, v.Nodes[2].Unreachable)
}

// probes are what an operator finds of the nodes.
func (w *world) probes(t *testing.T) (probes []Probe) {
	for _, name := range []string{r1, r2, r3} {
		p := Probe{Name: plan.NodeName(name), VM: w.vms[name], AMQP: w.listens[name]}
		if id, err := w.Identity(t.Context(), name); err == nil {
			p.Identity = &id
			p.Members, _ = w.Nodes(t.Context(), name)
		}
		if status, answers := w.agents[name]; answers {
			p.Agent = &status
		}
		probes = append(probes, p)
	}
	return probes
}

func TestAnOperatorSeesWhatAnAgentSees(t *testing.T) {
	yes := true
	for name, change := range map[string]func(*world){
		"all is well":        func(*world) {},
		"a node has stopped": func(w *world) { w.stop(r3) },
		"a node is drained": func(w *world) {
			w.agents[r3] = peer.Status{Node: &peer.Node{Data: true, ClusterID: "id-1", Version: "4.3.6"}}
			w.stop(r3)
			w.vms[r3], w.members[2].Running, w.members[2].BeingDrained = true, true, &yes
		},
		"a node is in a cluster of its own": func(w *world) { w.cluster[r3], w.members = "id-2", w.members[:2] },
	} {
		w := three()
		w.queues = []rabbitmq.Queue{quorum()}
		w.statuses = [][]rabbitmq.Replica{{member(r1, "leader", "voter", 9, 9),
			member(r2, "follower", "voter", 9, 9)}}
		change(w)
		inside := w.observer().Observe(t.Context())
		w.noVHosts = true // an operator is given no permissions
		outside, err := FromOutside(t.Context(), w, w.probes(t), Full)
		require.NoError(t, err, name)
		assert.Equal(t, inside.Nodes, outside.Nodes, name)
		assert.Equal(t, inside.Queues, outside.Queues, name)
		assert.Equal(t, inside.Lost, outside.Lost, name)
	}
}

func TestAQuickObservationTakesStreamsFromTheList(t *testing.T) {
	w := three()
	stream := quorum()
	stream.Type, stream.Online = "stream", []string{r1, r2}
	w.queues = []rabbitmq.Queue{stream}
	queues, err := Queues(t.Context(), w, r1)
	require.NoError(t, err)
	assert.Equal(t, []plan.NodeName{r3}, queues[0].Offline())
	assert.Zero(t, w.commands)

	t.Log("unless that does not tell who leads them")
	w.queues[0].Leader = ""
	_, err = Queues(t.Context(), w, r1)
	require.NoError(t, err)
	assert.Equal(t, 1, w.commands)
}
