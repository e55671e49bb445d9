package enginetest

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Stack is the name of the stack that a Fake's containers and volumes belong to.
const Stack = "test"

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
