package enginetest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Stack is the name of the stack that a Fake's containers and volumes belong to.
const Stack = "test"

// Release is the RabbitMQ release that the nodes report. It belongs to the default series.
var Release = topology.NewestSeries.String() + ".2"

// Nodes returns running containers for rabbit1, rabbit2 and so on, one for each of the given health states,
// such as "healthy".
func Nodes(health ...string) []container.Summary {
	var containers []container.Summary
	for i, h := range health {
		containers = append(containers, container.Summary{
			ID:     fmt.Sprintf("rabbit%d-id", i+1),
			Names:  []string{fmt.Sprintf("/warren-%s-rabbit%d", Stack, i+1)},
			State:  container.StateRunning,
			Status: "Up 5 minutes (" + h + ")",
			Labels: map[string]string{
				topology.LabelStack:  Stack,
				topology.LabelRole:   topology.RoleNode,
				topology.LabelNode:   fmt.Sprintf("rabbit%d", i+1),
				topology.LabelSeries: topology.NewestSeries.String(),
			},
		})
	}
	return containers
}

// Open returns a handle to a stack with the given configuration. If the configuration has no hosts, the
// handle connects to the Fake whose Start method was called last, because Start sets DOCKER_HOST. The stack
// is not protected, unless the configuration says so.
func Open(t *testing.T, config topology.Config) *cluster.Cluster {
	t.Helper()
	config.TLS = cmp.Or(config.TLS, topology.TLSOff) // The outputs have no CA.
	config.Protect = cmp.Or(config.Protect, new(false))
	stack, err := stackconfig.New(Stack, config)
	require.NoError(t, err)
	c, err := cluster.Open(stack.Outputs(topology.Secrets{}))
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Hosts returns three hosts in different zones. The first host uses the given engine, and the engines of
// the other two are unreachable.
func Hosts(engine string) []topology.Host {
	return []topology.Host{
		{Name: "h1", Zone: "a", Engine: engine, Address: "192.0.2.1"},
		{Name: "h2", Zone: "b", Engine: "unix:///nosuch2", Address: "192.0.2.2"},
		{Name: "h3", Zone: "c", Engine: "unix:///nosuch3", Address: "192.0.2.3"},
	}
}

// AgentView returns an agent's report, as JSON, of a three-node cluster in which the given nodes are down.
func AgentView(t *testing.T, down ...plan.NodeName) string {
	t.Helper()
	states := map[plan.NodeName]plan.NodeState{}
	for _, name := range down {
		states[name] = plan.Down
	}
	return AgentViewWithStates(t, states)
}

// HealthyNodes returns the containers of three healthy nodes.
func HealthyNodes() []container.Summary { return Nodes("healthy", "healthy", "healthy") }

// AgentViewWithStates returns an agent's report of a three-node cluster. Nodes that are not in states are
// serving.
func AgentViewWithStates(t *testing.T, states map[plan.NodeName]plan.NodeState) string {
	t.Helper()
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	view.Metadata.Store = plan.Khepri
	for _, name := range []plan.NodeName{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"} {
		n := plan.Node{Name: name, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			HasData: plan.Known(true), Version: plan.Known(Release)}
		if state, differs := states[name]; differs {
			n.State = state
		}
		view.Nodes = append(view.Nodes, n)
		up := plan.Known(n.Running())
		view.Metadata.Group.Replicas = append(view.Metadata.Group.Replicas,
			plan.Replica{Node: name, Online: up, Voter: plan.Known(true), CaughtUp: up})
	}
	view.Metadata.Group.Leader = "rabbit@rabbit1"
	text, err := json.Marshal(view)
	require.NoError(t, err)
	return string(text)
}

// ThreeNodeCluster returns the stack with its default settings.
func ThreeNodeCluster(t *testing.T) *topology.Cluster {
	t.Helper()
	cluster, err := stackconfig.New(Stack, topology.Config{})
	require.NoError(t, err)
	return cluster
}
