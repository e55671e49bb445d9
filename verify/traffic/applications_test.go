package traffic

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology"
	"warren/verify/history"
)

func TestEveryNodeStartsWithEveryKindOfSubscriber(t *testing.T) {
	outputs := topology.Outputs{BalancedAMQPURLs: []string{"amqp://balancer"}}
	for _, name := range []string{"a", "b", "c"} {
		outputs.Nodes = append(outputs.Nodes, topology.NodeOutput{Name: name, NodeName: "rabbit@" + name})
		outputs.AMQPURLs = append(outputs.AMQPURLs, "amqp://"+name)
	}
	names := map[string]bool{}
	starts := map[history.Role][]string{}
	for _, a := range planApplications(outputs) {
		assert.False(t, names[a.Name], "two clients are called %s", a.Name)
		names[a.Name] = true
		starts[a.Role] = append(starts[a.Role], a.path.Endpoints[0]+" "+a.path.firstNode)
	}
	for _, role := range []history.Role{
		history.ServerNamedSubscriber, history.ExclusiveSubscriber, history.AutoDeleteSubscriber,
	} {
		assert.ElementsMatch(t, []string{
			"amqp://a ", "amqp://b ", "amqp://c ",
			"amqp://balancer rabbit@a", "amqp://balancer rabbit@b", "amqp://balancer rabbit@c",
		}, starts[role], role)
	}
	assert.Len(t, starts[history.Requester], 3)
	assert.Equal(t, []string{"amqp://balancer rabbit@a", "amqp://balancer rabbit@b"}, starts[history.Publisher])
}
