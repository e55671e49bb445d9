package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/reconcile"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

const rabbit1, rabbit2 = "rabbit@rabbit1", "rabbit@rabbit2"

// callRecorder records every call that the executor makes.
type callRecorder struct {
	calls []string
	// failPrefix, if not empty, makes a call fail if the format string that it passes to record starts with
	// this prefix.
	failPrefix string
}

func (recorder *callRecorder) record(format string, args ...any) error {
	recorder.calls = append(recorder.calls, fmt.Sprintf(format, args...))
	if recorder.failPrefix != "" && strings.HasPrefix(format, recorder.failPrefix) {
		return errors.New("failed")
	}
	return nil
}

func (recorder *callRecorder) Run(_ context.Context, command rabbitmq.Command) (string, error) {
	return "", recorder.record("%s -n %s %s", command.Tool, command.Node, strings.Join(command.Args, " "))
}

func (recorder *callRecorder) AddReplica(
	_ context.Context, node string, q rabbitmq.QueueName, member string,
) error {
	return recorder.record("POST %s add %s %s", node, q.Name, member)
}

func (recorder *callRecorder) RemoveReplica(
	_ context.Context, node string, q rabbitmq.QueueName, member string,
) error {
	return recorder.record("DELETE %s %s %s", node, q.Name, member)
}

func (recorder *callRecorder) SetLostReplicas(
	_ context.Context, node, member string, queues []rabbitmq.QueueName,
) error {
	return recorder.record("PUT %s lost %s %d", node, member, len(queues))
}

func (recorder *callRecorder) RestartStopped(_ context.Context, node string) error {
	return recorder.record("restart stopped %s", node)
}

func (recorder *callRecorder) DeleteUser(_ context.Context, node, name string) error {
	return recorder.record("DELETE %s user %s", node, name)
}

func (recorder *callRecorder) EnableFeatureFlag(_ context.Context, node, name string) error {
	return recorder.record("PUT %s flag %s", node, name)
}

func (recorder *callRecorder) TransferLeadership(
	_ context.Context, node string, transfers []rabbitmq.Transfer,
) error {
	return recorder.record("transfer %s %d", node, len(transfers))
}

func (recorder *callRecorder) ChangeReplica(
	_ context.Context, node string, q rabbitmq.QueueName, member string, add bool,
) error {
	return recorder.record("eval %s %s %s %t", node, q.Name, member, add)
}

func (recorder *callRecorder) Start(context.Context) error        { return recorder.record("start") }
func (recorder *callRecorder) Stop(context.Context) error         { return recorder.record("stop") }
func (recorder *callRecorder) SetDataAside(context.Context) error { return recorder.record("aside") }

// twoNodeState returns a cluster of two serving nodes that run the given version. Of its three feature
// flags, only "new" is both stable and disabled, and so needs to be enabled.
func twoNodeState(version string) plan.State {
	state := plan.State{ClusterID: "id", Flags: []plan.FeatureFlag{
		{Name: "new", Stable: true}, {Name: "old", Stable: true, Enabled: true}, {Name: "experimental"},
	}}
	for _, n := range []plan.NodeName{rabbit1, rabbit2} {
		state.Nodes = append(state.Nodes, plan.Node{
			Name: n, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			Version: plan.Known(version),
		})
	}
	return state
}

// Each case lists an action, the RabbitMQ version of the cluster if that matters, and the one call that
// callRecorder must record. In a recorded call, the first node is the one that the call is sent to. A call
// that starts with "eval" is ChangeReplica, which uses a command-line tool instead of the management API.
// Its final true or false says whether the replica is added or removed.
func TestEveryActionIsOneCall(t *testing.T) {
	queue := plan.QueueID{VHost: "/", Name: "q"}
	quorum := plan.Action{Node: rabbit1, Queue: queue, QueueType: plan.Quorum}
	withVerb := func(verb plan.Verb, a plan.Action) plan.Action {
		a.Verb = verb
		return a
	}
	stream, unaddressable, nonMember := quorum, quorum, quorum
	nonMember.Node = "rabbit@left"
	// The name ".." cannot be used in a URL of the management API.
	unaddressable.Queue.Name = ".."
	stream.QueueType = plan.Stream
	for _, test := range []struct {
		action  plan.Action
		version string
		want    string
	}{
		{plan.Action{Verb: plan.StartNode, Node: rabbit1}, "", "start"},
		{plan.Action{Verb: plan.BootstrapCluster, Node: rabbit1}, "", "start"},
		{plan.Action{Verb: plan.StopNode, Node: rabbit1}, "", "stop"},
		{plan.Action{Verb: plan.SetDataAside, Node: rabbit1}, "", "aside"},
		{plan.Action{Verb: plan.RestartNode, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 stop"},
		{plan.Action{Verb: plan.DrainNode, Node: rabbit1}, "", "rabbitmq-upgrade -n rabbit@rabbit1 drain"},
		{plan.Action{Verb: plan.RestartProcesses, Node: rabbit1}, "", "restart stopped rabbit@rabbit1"},
		{plan.Action{Verb: plan.StartApp, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 start_app"},
		{plan.Action{Verb: plan.StopApp, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 stop_app"},
		{plan.Action{Verb: plan.ForgetNode, Node: rabbit1}, "",
			"rabbitmqctl -n rabbit@rabbit2 forget_cluster_node rabbit@rabbit1"},
		{plan.Action{Verb: plan.RecordLostReplicas, Node: rabbit1, Queues: []plan.QueueID{queue}}, "",
			"PUT rabbit@rabbit2 lost rabbit@rabbit1 1"},
		{plan.Action{Verb: plan.DeleteUser, User: "old"}, "", "DELETE rabbit@rabbit1 user old"},
		{plan.Action{Verb: plan.EnableFeatureFlags}, "", "PUT rabbit@rabbit1 flag new"},
		{withVerb(plan.TransferLeadership, quorum), "", "transfer rabbit@rabbit1 1"},
		{withVerb(plan.AddReplica, quorum), "4.3.6", "POST rabbit@rabbit2 add q rabbit@rabbit1"},
		{withVerb(plan.RemoveReplica, quorum), "3.13.1", "DELETE rabbit@rabbit2 q rabbit@rabbit1"},
		{withVerb(plan.AddReplica, quorum), "3.12.9", "eval rabbit@rabbit2 q rabbit@rabbit1 true"},
		{withVerb(plan.RemoveReplica, quorum), "3.10.8", "eval rabbit@rabbit2 q rabbit@rabbit1 false"},
		{withVerb(plan.AddReplica, stream), "4.3.6", "eval rabbit@rabbit2 q rabbit@rabbit1 true"},
		{withVerb(plan.RemoveReplica, stream), "4.3.6", "eval rabbit@rabbit2 q rabbit@rabbit1 false"},
		{withVerb(plan.RemoveReplica, nonMember), "4.3.6", "eval rabbit@rabbit1 q rabbit@left false"},
		{withVerb(plan.AddReplica, unaddressable), "4.3.6", "eval rabbit@rabbit2 .. rabbit@rabbit1 true"},
	} {
		recorder := &callRecorder{}
		executor := &reconcile.Executor{RabbitMQ: recorder, Tools: recorder, LocalNode: recorder}
		require.NoError(t, executor.Do(t.Context(), test.action, twoNodeState(test.version)))
		assert.Equal(t, []string{test.want}, recorder.calls, test.action.String())
	}
}

func TestReviveAlsoRestartsTheReplicasThatRabbitMQSkips(t *testing.T) {
	recorder := &callRecorder{}
	executor := &reconcile.Executor{RabbitMQ: recorder, Tools: recorder}
	revive := plan.Action{Verb: plan.ReviveNode, Node: rabbit1}
	require.NoError(t, executor.Do(t.Context(), revive, plan.State{}))
	assert.Equal(t, []string{"rabbitmq-upgrade -n rabbit@rabbit1 revive", "restart stopped rabbit@rabbit1"},
		recorder.calls)
}

func TestResetAlsoStopsTheErlangVM(t *testing.T) {
	recorder := &callRecorder{}
	executor := &reconcile.Executor{RabbitMQ: recorder, Tools: recorder}
	require.NoError(t,
		executor.Do(t.Context(), plan.Action{Verb: plan.ResetNode, Node: rabbit1}, twoNodeState("")))
	assert.Equal(t, []string{
		"rabbitmqctl -n rabbit@rabbit1 stop_app", "rabbitmqctl -n rabbit@rabbit1 reset",
		"rabbitmqctl -n rabbit@rabbit1 stop",
	}, recorder.calls)
}

func TestImpossibleActionsFail(t *testing.T) {
	recorder := &callRecorder{}
	executor := &reconcile.Executor{RabbitMQ: recorder, Tools: recorder}
	err := executor.Do(t.Context(), plan.Action{Verb: plan.StopNode, Node: rabbit1}, twoNodeState(""))
	require.ErrorContains(t, err, "in the node's own container")
	err = executor.Do(t.Context(), plan.Action{Verb: plan.ForgetNode, Node: rabbit1}, plan.State{})
	require.ErrorContains(t, err, "no member of the cluster is running")
	err = executor.Do(t.Context(), plan.Action{Verb: plan.DeleteNode, Node: rabbit1}, twoNodeState(""))
	require.ErrorContains(t, err, "an agent cannot run")
	assert.Empty(t, recorder.calls)
}

func TestTransfersAreBatched(t *testing.T) {
	recorder := &callRecorder{}
	executor := &reconcile.Executor{RabbitMQ: recorder, Tools: recorder}
	require.NoError(t, executor.Transfer(t.Context(), make([]plan.Action, 333)))
	// There is one call for all 333 transfers. The two spaces surround the node's name, which is empty in
	// these actions.
	assert.Equal(t, []string{"transfer  333"}, recorder.calls)
}
