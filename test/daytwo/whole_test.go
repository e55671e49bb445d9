//go:build cluster

package daytwo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/maintenance"
	"warren/test/livestack"
	"warren/test/livetest"
)

// keptMessages is the number of messages in the queue "kept", which must survive every subtest.
const keptMessages = 20

//cluster:long
func TestUpLeavesTheClusterWhole(t *testing.T) {
	stack := livestack.New(t, map[string]any{"warren:autoRepair": false})
	s := &sharedStack{Stack: stack, c: openHealthy(t, stack.MustUp()), heartbeat: 30}
	declareQuorumQueue(t, s.c, "kept", 3)
	channel := openConfirmChannel(t, s.c)
	for range keptMessages {
		publishConfirmed(t, channel, "kept")
	}
	livetest.SyncRaDirectory(t, s.c)

	for _, test := range []struct {
		name string
		run  func(*testing.T, *sharedStack)
	}{
		{"a transfer to a replica that does not take over", testTransferToStoppedReplica},
		{"an offline non-voter", testOfflineNonVoter},
		{"stop --all checks the length limits", testStopAllChecksLimits},
		{"all replicas and a virtual host have stopped", testStoppedReplicasAndVHost},
		{"a replica cannot be restarted", testUnrestartableReplica},
		{"the Raft system has stopped on all nodes", testStoppedRaftSystems},
		{"two nodes are damaged before a rolling restart", testDamageBeforeRollingRestart},
		{"broken queues fail the deployment at its end", testBrokenQueuesAreNamed},
	} {
		t.Run(test.name, func(t *testing.T) {
			s.Stack = stack.ForSubtest(t)
			test.run(t, s)
			requireReplicas(t, s.c, 3, "kept")
			queue, err := openConfirmChannel(t, s.c).QueueDeclarePassive("kept", true, false, false, false, nil)
			require.NoError(t, err)
			assert.Equal(t, keptMessages, queue.Messages)
		})
	}
	stack.UpExpectingNoChanges()
}

func publishConfirmed(t *testing.T, channel *amqp.Channel, queue string) {
	t.Helper()
	confirm, err := channel.PublishWithDeferredConfirm("", queue, true, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent})
	require.NoError(t, err)
	require.True(t, confirm.Wait())
}

// declareOnFirstNode declares a durable queue whose leader is on rabbit1, and deletes it after the test.
func declareOnFirstNode(t *testing.T, s *sharedStack, name string, arguments amqp.Table) *amqp.Channel {
	t.Helper()
	arguments["x-queue-leader-locator"] = "client-local"
	channel := openConfirmChannel(t, s.c)
	_, err := channel.QueueDeclare(name, true, false, false, false, arguments)
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := channel.QueueDelete(name, false, false, false)
		assert.NoError(t, err)
	})
	return channel
}

// eval evaluates Erlang expressions on a node, and fails the test if they raise an exception.
func (s *sharedStack) eval(node, expressions string) { s.Run(node, "rabbitmqctl", "eval", expressions) }

// onReplicas calls a function of Ra, such as stop_server, for the replicas of a queue on the given nodes. It
// makes all calls in one command, so that an agent has no time to repair a replica in between.
func (s *sharedStack) onReplicas(function, queue string, nodes ...string) {
	var calls []string
	for _, node := range nodes {
		replica := fmt.Sprintf(`{'%%2F_%s', rabbit@%s}`, queue, node)
		calls = append(calls, fmt.Sprintf(`ok = ra:%s(quorum_queues, %s)`, function, replica))
	}
	s.eval(nodes[0], strings.Join(calls, ", ")+".")
}

func (s *sharedStack) awaitState(t *testing.T, holds func(plan.State) bool) {
	t.Helper()
	require.Eventually(t, func() bool {
		state, err := s.c.ObserveFromNode(t.Context(), s.c.Nodes()[0])
		return err == nil && holds(state)
	}, settleTimeout, time.Second)
}

func testTransferToStoppedReplica(t *testing.T, s *sharedStack) {
	channel := declareOnFirstNode(t, s, "transfer", amqp.Table{"x-queue-type": "quorum"})
	transfer := func() (failures []string) {
		start := time.Now()
		target := []map[string]string{{"vhost": "/", "name": "transfer", "node": "rabbit@rabbit3"}}
		call := erlang.Node("transfer_leadership", target)
		require.NoError(t, s.c.Call(t.Context(), s.c.Nodes()[0], call, &failures))
		publishConfirmed(t, channel, "transfer")
		assert.Less(t, time.Since(start), 20*time.Second, "Ra by itself blocks the queue for 30 s")
		return failures
	}

	// A suspended replica imitates a replica that stops just after it has been checked.
	s.eval("rabbit3", `ok = sys:suspend('%2F_transfer').`)
	transfer()
	s.onReplicas("stop_server", "transfer", "rabbit3")
	assert.Contains(t, fmt.Sprint(transfer()), "target_not_running")
	s.onReplicas("restart_server", "transfer", "rabbit3")
}

func testOfflineNonVoter(t *testing.T, s *sharedStack) {
	declareOnFirstNode(t, s, "single", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
	s.eval("rabbit1",
		`ok = rabbit_quorum_queue:add_member(<<"/">>, <<"single">>, rabbit@rabbit2, non_voter, 30000).`)
	s.onReplicas("stop_server", "single", "rabbit2")
	s.awaitState(t, func(state plan.State) bool {
		q, _ := plan.NewEvaluator(state, plan.Desired{}).Queue(plan.QueueID{VHost: "/", Name: "single"})
		return len(q.Offline()) == 1 && q.HasLeader()
	})
	s.onReplicas("restart_server", "single", "rabbit2")
}

func testStopAllChecksLimits(t *testing.T, s *sharedStack) {
	channel := declareOnFirstNode(t, s, "full",
		amqp.Table{"x-queue-type": "classic", "x-max-length": 1, "x-overflow": "reject-publish"})
	publishConfirmed(t, channel, "full")
	_, _, err := channel.Get("full", false)
	require.NoError(t, err)
	publishConfirmed(t, channel, "full")

	_, err = maintenance.Maintenance{Cluster: s.c}.StopAll(t.Context(),
		maintenance.StopOptions{Confirm: func(string) error { return nil }})
	require.ErrorContains(t, err, `1 message over the length limit of "full"`)
}

func testStoppedReplicasAndVHost(t *testing.T, s *sharedStack) {
	s.Run("rabbit1", "rabbitmqctl", "add_vhost", "other")
	s.eval("rabbit2", `rpc:multicall(rabbit_vhosts, disable_reconciliation, []),
		[begin catch exit(element(2, rabbit_vhost_sup_sup:get_vhost_sup(<<"other">>)), kill),
			timer:sleep(2000) end || _ <- lists:seq(1, 5)].`)
	s.eval("rabbit2", `persistent_term:put(uid, ra_directory:uid_of(quorum_queues, '%2F_kept')).`)
	s.onReplicas("stop_server", "kept", "rabbit1", "rabbit2", "rabbit3")
	s.awaitState(t, func(state plan.State) bool { return len(state.Nodes[1].StoppedServices) > 0 })

	s.MustUp()

	s.eval("rabbit2", `true = rabbit_vhost_sup_sup:is_vhost_alive(<<"other">>).`)
	// This fails if the node has been restarted, or if the replica has been rebuilt.
	s.eval("rabbit2", `true = persistent_term:get(uid) =:= ra_directory:uid_of(quorum_queues, '%2F_kept').`)
}

func testUnrestartableReplica(_ *testing.T, s *sharedStack) {
	s.onReplicas("stop_server", "kept", "rabbit3")
	s.eval("rabbit3",
		`Dir = ra_env:server_data_dir(quorum_queues, ra_directory:uid_of(quorum_queues, '%2F_kept')),
		ok = file:write_file(filename:join(Dir, "config"), "{corrupted"),
		false = ok =:= (catch ra:restart_server(quorum_queues, {'%2F_kept', node()})).`)
	s.MustUp()
}

func testStoppedRaftSystems(t *testing.T, s *sharedStack) {
	for _, node := range s.c.Nodes() {
		s.eval(node.Name, `ok = supervisor:terminate_child(ra_systems_sup, quorum_queues).`)
	}
	s.awaitState(t, func(state plan.State) bool { return state.Nodes[2].QueuesStopped })
	s.MustUp()
}

// Neither node can be spared until the replica on the other node has been repaired.
func testDamageBeforeRollingRestart(t *testing.T, s *sharedStack) {
	declareQuorumQueue(t, s.c, "second", 3)
	s.onReplicas("stop_server", "kept", "rabbit2")
	s.onReplicas("stop_server", "second", "rabbit3")
	before := s.NodeIDs()
	s.changeHeartbeat()

	s.MustUp()

	for _, id := range s.NodeIDs() {
		assert.NotContains(t, before, id)
	}
	requireReplicas(t, s.c, 3, "second")
}

func testBrokenQueuesAreNamed(t *testing.T, s *sharedStack) {
	declareOnFirstNode(t, s, "broken", amqp.Table{"x-queue-type": "quorum"})
	s.onReplicas("force_delete_server", "broken", "rabbit1", "rabbit2", "rabbit3")
	declareOnFirstNode(t, s, "crashed", amqp.Table{"x-queue-type": "classic"})
	s.eval("rabbit1", `rabbit_amqqueue:kill_queue_hard(node(), rabbit_misc:r(<<"/">>, queue, <<"crashed">>)).`)
	s.onReplicas("stop_server", "kept", "rabbit3")
	outputs := s.Outputs()

	_, err := s.Up(t.Context())

	for _, want := range []string{"is not whole", `No replica of "broken"`, `The classic queue "crashed"`} {
		assert.ErrorContains(t, err, want)
	}
	assert.Equal(t, outputs.Nodes, s.Outputs().Nodes)
}

//cluster:long
func TestUpFailsOnReplicasThatItCannotRepair(t *testing.T) {
	stack := livestack.New(t, map[string]any{"warren:autoRepair": false})
	s := &sharedStack{Stack: stack, c: openHealthy(t, stack.MustUp()), heartbeat: 30}
	t.Run("followers never catch up", func(t *testing.T) {
		s.Stack = stack.ForSubtest(t)
		testSuspendedFollowers(t, s)
	})
	t.Run("most replicas have lost their data", func(t *testing.T) {
		s.Stack = stack.ForSubtest(t)
		testEmptyVoters(t, s)
	})
}

func testSuspendedFollowers(t *testing.T, s *sharedStack) {
	for queue, nodes := range map[string][]string{"one": {"rabbit3"}, "both": {"rabbit2", "rabbit3"}} {
		channel := declareOnFirstNode(t, s, queue, amqp.Table{"x-queue-type": "quorum"})
		publishConfirmed(t, channel, queue)
		for _, node := range nodes {
			s.eval(node, "ok = sys:suspend('%2F_"+queue+"').")
			defer s.eval(node, "ok = sys:resume('%2F_"+queue+"').")
		}
		require.NoError(t, channel.Publish("", queue, false, false, amqp.Publishing{}))
	}

	output, err := s.Warren("up").CombinedOutput()

	require.Error(t, err, "%s", output)
	assert.Regexp(t, `"one".* not catching up`, string(output))
	assert.Regexp(t, `"both".* not catching up`, string(output))
	assert.NotContains(t, string(output), "deletions are pending", "Pulumi itself succeeds")
}

func testEmptyVoters(t *testing.T, s *sharedStack) {
	channel := openConfirmChannel(t, s.c)
	_, err := channel.QueueDeclare("kept", true, false, false, false,
		amqp.Table{"x-queue-type": "quorum", "x-queue-leader-locator": "client-local"})
	require.NoError(t, err)
	publishConfirmed(t, channel, "kept")
	s.onReplicas("force_delete_server", "kept", "rabbit2", "rabbit3")
	s.awaitState(t, func(state plan.State) bool {
		return len(state.Nodes[1].WithoutData) > 0 && len(state.Nodes[2].WithoutData) > 0
	})
	s.changeHeartbeat()

	_, err = s.Up(t.Context())

	const advice = `rabbit_quorum_queue:force_shrink_member_to_current_member(<<"/">>, <<"kept">>).`
	require.ErrorContains(t, err, `There is no leader with a majority for "kept"`)
	for _, node := range []string{"rabbit2", "rabbit3"} {
		s.eval(node, `undefined = whereis('%2F_kept').`)
	}

	s.eval("rabbit1", advice)
	s.MustUp()
	queue, err := openConfirmChannel(t, s.c).QueueDeclarePassive("kept", true, false, false, false, nil)
	require.NoError(t, err)
	assert.Equal(t, 1, queue.Messages)
}
