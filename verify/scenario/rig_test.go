package scenario

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
	"warren/verify/traffic"
)

// A fault that takes the majority of one queue's replicas takes that of the others as well. With RabbitMQ's
// default of three replicas, some queues would keep theirs on five nodes.
func TestQuorumQueuesHaveAReplicaOnEachNode(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1:15671", Nodes: make([]topology.NodeOutput, 5),
	})
	require.NoError(t, err)
	defer c.Close()
	rig := ClusterRig{Cluster: c, Queue: traffic.Queue{Type: topology.QuorumQueue, DeadLetters: true}}
	family := rig.queue("x").Family()
	require.Len(t, family, 3)
	for _, q := range family {
		assert.Equal(t, 5, q.Table()["x-quorum-initial-group-size"], q.Name)
	}
	assert.Equal(t, "a quorum queue with 5 replicas", NewRun(rig, 0).Queue)

	rig.Queue = traffic.Queue{Type: topology.ClassicQueue}
	assert.NotContains(t, rig.queue("x").Table(), "x-quorum-initial-group-size")
}

func TestAHostThatIsGoneKeepsNoOtherFromBeingHealed(t *testing.T) {
	var engine enginetest.Fake
	c := enginetest.Open(t, stackconfig.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	require.Error(t, ClusterRig{Cluster: c}.HealAll(t.Context()))
	require.Equal(t, "h1", c.Nodes()[0].Host)
	assert.Contains(t, engine.Requests(), "POST /containers/"+c.Nodes()[0].Container+"/start")
}
