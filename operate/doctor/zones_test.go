package doctor

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// placeInZones extends a healthy cluster to one node for each of the given zones.
func placeInZones(e *examinationFixture, zones ...string) {
	s := &e.Status
	template := s.Nodes[0]
	s.Nodes, s.LoadBalancers[0].Servers = nil, nil
	var members []string
	for i, zone := range zones {
		n := template
		n.Name, n.Zone = fmt.Sprintf("rabbit%d", i+1), zone
		n.NodeName, n.Container = topology.NodeName(n.Name), "warren-test-"+n.Name
		s.Nodes, members = append(s.Nodes, n), append(members, n.NodeName)
		s.LoadBalancers[0].Servers = append(s.LoadBalancers[0].Servers,
			cluster.Server{Proxy: "amqp", Mode: "tcp", Name: n.Name, Status: "UP"})
	}
	for i := range s.Nodes {
		s.Nodes[i].Members, s.Nodes[i].Running = members, members
	}
}

// placeReplicas puts the replicas of the only queue on the numbered nodes.
func placeReplicas(e *examinationFixture, numbers ...int) {
	q := &e.Status.Queues[0]
	q.Members = nil
	for _, number := range numbers {
		q.Members = append(q.Members, fmt.Sprintf("rabbit@rabbit%d", number))
	}
	q.Online = q.Members
}

func TestZonesAreNoFindingWithoutABetterPlacement(t *testing.T) {
	for name, zones := range map[string][]string{
		"no zones":             {"", "", "", "", ""},
		"one zone":             {"a", "a", "a", "a", "a"},
		"two zones":            {"a", "b", "a", "b", "a"},
		"one replica per zone": {"a", "b", "c", "a", "b"},
	} {
		e := healthyExamination()
		placeInZones(&e, zones...)
		assert.Empty(t, e.diagnose(), name)
	}
}

func TestAReplicaIsOnlyRemovedAfterItsSuccessorHasCaughtUp(t *testing.T) {
	e := healthyExamination()
	placeInZones(&e, "a", "a", "b", "b", "c")
	placeReplicas(&e, 1, 2, 3, 5)
	lastCommand := func() string {
		fix := findDiagnosis(t, e.diagnose(), "replicas-in-one-zone", "2 of its 4 replicas in zone a").Fix
		require.Len(t, fix, 2)
		return fix[1]
	}
	assert.Contains(t, lastCommand(), "rabbitmq-queues delete_member --vhost / -- ha_queue rabbit@rabbit2")

	e.Status.Queues[0].NonVoters = []string{"rabbit@rabbit5"}
	assert.Contains(t, lastCommand(), "quorum_status")
}

func TestAMissingReplicaIsAddedInAnotherZone(t *testing.T) {
	e := healthyExamination()
	placeInZones(&e, "a", "a", "b", "b", "c")
	placeReplicas(&e, 1)

	diagnoses := e.diagnose()

	require.Len(t, diagnoses, 1)
	assert.Equal(t, []string{
		"docker exec warren-test-rabbit1 rabbitmq-queues add_member --vhost / -- ha_queue rabbit@rabbit3",
		"docker exec warren-test-rabbit1 rabbitmq-queues add_member --vhost / -- ha_queue rabbit@rabbit5",
	}, diagnoses[0].Fix[1:])
}

func TestANodeIsInTheZoneOfItsHost(t *testing.T) {
	hosts := []topology.Host{{Name: "h1", Zone: "a"}, {Name: "h2", Zone: "b"}}
	assert.Equal(t, "b", zoneOf(topology.NodeOutput{Host: "h2"}, hosts))
	assert.Empty(t, zoneOf(topology.NodeOutput{}, nil))
}
