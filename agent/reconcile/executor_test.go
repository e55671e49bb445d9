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

// calls notes every call.
type calls struct {
	made []string
	// fail is how the calls begin that fail.
	fail string
}

func (c *calls) note(format string, args ...any) error {
	c.made = append(c.made, fmt.Sprintf(format, args...))
	if c.fail != "" && strings.HasPrefix(format, c.fail) {
		return errors.New("failed")
	}
	return nil
}

func (c *calls) Run(_ context.Context, command rabbitmq.Command) (string, error) {
	return "", c.note("%s -n %s %s", command.Tool, command.Node, strings.Join(command.Args, " "))
}

func (c *calls) AddReplica(_ context.Context, node string, q rabbitmq.QueueName, member string) error {
	return c.note("POST %s add %s %s", node, q.Name, member)
}

func (c *calls) RemoveReplica(_ context.Context, node string, q rabbitmq.QueueName, member string) error {
	return c.note("DELETE %s %s %s", node, q.Name, member)
}

func (c *calls) SetLostReplicas(_ context.Context, node, member string, queues []rabbitmq.QueueName) error {
	return c.note("PUT %s lost %s %d", node, member, len(queues))
}

func (c *calls) DeleteUser(_ context.Context, node, name string) error {
	return c.note("DELETE %s user %s", node, name)
}

func (c *calls) EnableFeatureFlag(_ context.Context, node, name string) error {
	return c.note("PUT %s flag %s", node, name)
}

func (c *calls) TransferLeadership(_ context.Context, node string, transfers []rabbitmq.Transfer) error {
	return c.note("transfer %s %d", node, len(transfers))
}

func (c *calls) ChangeReplica(
	_ context.Context, node string, q rabbitmq.QueueName, on string, add bool,
) error {
	return c.note("eval %s %s %s %t", node, q.Name, on, add)
}

func (c *calls) Start(context.Context) error        { return c.note("start") }
func (c *calls) Stop(context.Context) error         { return c.note("stop") }
func (c *calls) SetDataAside(context.Context) error { return c.note("aside") }

// viewOf is a cluster of two nodes that serve, of a version.
func viewOf(version string) plan.State {
	v := plan.State{ClusterID: "id", Flags: []plan.FeatureFlag{
		{Name: "new", Stable: true}, {Name: "old", Stable: true, Enabled: true}, {Name: "daring"},
	}}
	for _, n := range []plan.NodeName{rabbit1, rabbit2} {
		v.Nodes = append(v.Nodes, plan.Node{
			Name: n, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			Version: plan.Known(version),
		})
	}
	return v
}

func TestEveryActionIsOneCall(t *testing.T) {
	queue := plan.QueueID{VHost: "/", Name: "q"}
	quorum := plan.Action{Node: rabbit1, Queue: queue, QueueType: plan.Quorum}
	of := func(verb plan.Verb, a plan.Action) plan.Action { a.Verb = verb; return a }
	stream, dots, left := quorum, quorum, quorum
	left.Node = "rabbit@left"
	dots.Queue.Name = ".."
	stream.QueueType = plan.Stream
	for _, test := range []struct {
		action  plan.Action
		version string
		want    string
	}{
		{plan.Action{Verb: plan.StartNode, Node: rabbit1}, "", "start"},
		{plan.Action{Verb: plan.FoundCluster, Node: rabbit1}, "", "start"},
		{plan.Action{Verb: plan.StopNode, Node: rabbit1}, "", "stop"},
		{plan.Action{Verb: plan.SetDataAside, Node: rabbit1}, "", "aside"},
		{plan.Action{Verb: plan.RestartNode, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 stop"},
		{plan.Action{Verb: plan.DrainNode, Node: rabbit1}, "", "rabbitmq-upgrade -n rabbit@rabbit1 drain"},
		{plan.Action{Verb: plan.ReviveNode, Node: rabbit1}, "", "rabbitmq-upgrade -n rabbit@rabbit1 revive"},
		{plan.Action{Verb: plan.StartApp, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 start_app"},
		{plan.Action{Verb: plan.StopApp, Node: rabbit1}, "", "rabbitmqctl -n rabbit@rabbit1 stop_app"},
		{plan.Action{Verb: plan.ForgetNode, Node: rabbit1}, "",
			"rabbitmqctl -n rabbit@rabbit2 forget_cluster_node rabbit@rabbit1"},
		{plan.Action{Verb: plan.RememberReplicas, Node: rabbit1, Queues: []plan.QueueID{queue}}, "",
			"PUT rabbit@rabbit2 lost rabbit@rabbit1 1"},
		{plan.Action{Verb: plan.DeleteUser, User: "old"}, "", "DELETE rabbit@rabbit1 user old"},
		{plan.Action{Verb: plan.EnableFlags}, "", "PUT rabbit@rabbit1 flag new"},
		{of(plan.TransferLeadership, quorum), "", "transfer rabbit@rabbit1 1"},
		{of(plan.AddReplica, quorum), "4.3.6", "POST rabbit@rabbit2 add q rabbit@rabbit1"},
		{of(plan.RemoveReplica, quorum), "3.13.1", "DELETE rabbit@rabbit2 q rabbit@rabbit1"},
		{of(plan.AddReplica, quorum), "3.12.9", "eval rabbit@rabbit2 q rabbit@rabbit1 true"},
		{of(plan.RemoveReplica, quorum), "3.10.8", "eval rabbit@rabbit2 q rabbit@rabbit1 false"},
		{of(plan.AddReplica, stream), "4.3.6", "eval rabbit@rabbit2 q rabbit@rabbit1 true"},
		{of(plan.RemoveReplica, stream), "4.3.6", "eval rabbit@rabbit2 q rabbit@rabbit1 false"},
		{of(plan.RemoveReplica, left), "4.3.6", "eval rabbit@rabbit1 q rabbit@left false"},
		{of(plan.AddReplica, dots), "4.3.6", "eval rabbit@rabbit2 .. rabbit@rabbit1 true"},
	} {
		c := &calls{}
		actor := &reconcile.Executor{RabbitMQ: c, Tools: c, Host: c}
		require.NoError(t, actor.Do(t.Context(), test.action, viewOf(test.version)))
		assert.Equal(t, []string{test.want}, c.made, test.action.String())
	}
}

func TestActionsThatStopAndStartRabbitMQ(t *testing.T) {
	c := &calls{}
	actor := &reconcile.Executor{RabbitMQ: c, Tools: c}
	require.NoError(t, actor.Do(t.Context(), plan.Action{Verb: plan.ResetNode, Node: rabbit1}, viewOf("")))
	assert.Equal(t, []string{
		"rabbitmqctl -n rabbit@rabbit1 stop_app", "rabbitmqctl -n rabbit@rabbit1 reset",
		"rabbitmqctl -n rabbit@rabbit1 stop",
	}, c.made)
}

func TestWhatCanNotBeDoneHere(t *testing.T) {
	c := &calls{}
	actor := &reconcile.Executor{RabbitMQ: c, Tools: c}
	err := actor.Do(t.Context(), plan.Action{Verb: plan.StopNode, Node: rabbit1}, viewOf(""))
	require.ErrorContains(t, err, "in the node's own container")
	err = actor.Do(t.Context(), plan.Action{Verb: plan.ForgetNode, Node: rabbit1}, plan.State{})
	require.ErrorContains(t, err, "no member of the cluster runs")
	err = actor.Do(t.Context(), plan.Action{Verb: plan.DeleteNode, Node: rabbit1}, viewOf(""))
	require.ErrorContains(t, err, "not for an agent")
	assert.Empty(t, c.made)
}

func TestManyTransfersGoByOneCall(t *testing.T) {
	c := &calls{}
	actor := &reconcile.Executor{RabbitMQ: c, Tools: c}
	require.NoError(t, actor.Transfer(t.Context(), make([]plan.Action, 333)))
	assert.Equal(t, []string{"transfer  333"}, c.made)
}
