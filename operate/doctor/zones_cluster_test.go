//go:build cluster

package doctor_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/testimage"
	"warren/operate/doctor"
	"warren/test/testcluster"
	"warren/topology"
)

// zonedCluster has five nodes in three zones. Its hosts only lend the nodes their zones, because all
// containers run on the local engine.
type zonedCluster struct {
	*testcluster.Cluster
	t        *testing.T
	observer *observe.Observer
}

func startZonedCluster(t *testing.T) zonedCluster {
	c := testcluster.New(t, testimage.Reference(), 5)
	for i, zone := range []string{"a", "rack #2", "c", "a", "rack #2"} {
		host := topology.Host{Name: fmt.Sprintf("h%d", i+1), Zone: zone}
		c.Cluster.Hosts = append(c.Cluster.Hosts, host)
		c.Cluster.Nodes[i].Host = host.Name
	}
	c.StartNodes()
	z := zonedCluster{c, t, observe.New(c.Rabbit, c.Peers, c.Names())}
	z.runJob("reconcile", c.Desired(plan.ScopeReconcile, ""))
	return z
}

func (z zonedCluster) runJob(name string, desired plan.Desired) {
	z.StartJob(name, desired)
	z.AwaitJob(name)
}

// declare declares a queue through one of the nodes.
func (z zonedCluster) declare(node int, name string, arguments map[string]any) {
	require.NoError(z.t, z.Rabbit.Do(z.t.Context(), string(z.Names()[node%5]), time.Minute, http.MethodPut,
		"queues/%2F/"+name, map[string]any{"durable": true, "arguments": arguments}, nil))
}

// queues returns the queues, once all their replicas have caught up.
func (z zonedCluster) queues() (queues []plan.Queue) {
	z.Await("the replicas to catch up", func(ctx context.Context) error {
		state := z.observer.Observe(ctx)
		if !state.QueuesKnown {
			return fmt.Errorf("the queues are unknown: %+v", state.Nodes)
		}
		queues = state.Queues
		for _, q := range queues {
			if slices.ContainsFunc(q.Replicas, func(r plan.Replica) bool { return !r.Available() }) {
				return fmt.Errorf("%s has the replicas %+v", q.Name, q.Replicas)
			}
		}
		return nil
	})
	return queues
}

// crowded returns the names of the queues that have half of their replicas or more in one zone.
func (z zonedCluster) crowded(queues []plan.Queue) (names []string) {
	desired := z.Desired(plan.ScopeReconcile, "")
	for _, q := range queues {
		counts, most := map[string]int{}, 0
		for _, node := range q.Members() {
			counts[desired.Zone(node)]++
			most = max(most, counts[desired.Zone(node)])
		}
		if 2*most >= len(q.Replicas) {
			names = append(names, q.Name)
		}
	}
	return names
}

// diagnose returns the doctor's findings about zones, by the names of their queues.
func (z zonedCluster) diagnose(queues []plan.Queue) map[string]doctor.Diagnosis {
	status := doctor.Status{Queues: queues}
	for i, n := range z.Cluster.Cluster.Nodes {
		status.Nodes = append(status.Nodes, doctor.NodeStatus{
			NodeOutput: topology.NodeOutput{Name: n.Name, NodeName: n.NodeName(), Container: z.Container(n.Name)},
			Zone:       z.Cluster.Cluster.Hosts[i].Zone, State: "running", AMQP: true,
		})
	}
	found := map[string]doctor.Diagnosis{}
	for _, d := range doctor.Diagnose(doctor.Examination{Status: status}) {
		if d.Name == "replicas-in-one-zone" {
			name, _, _ := strings.Cut(d.Summary, ":")
			found[name] = d
		}
	}
	return found
}

//cluster:long
func TestReplicasAreSpreadOverZones(t *testing.T) {
	z := startZonedCluster(t)
	for i := range 30 {
		z.declare(i, fmt.Sprintf("queue-%d", i), map[string]any{"x-queue-type": "quorum"})
	}
	for i := range 10 {
		// RabbitMQ ignores the offset before 4.4. The replicas of such an empty stream must count as caught up.
		z.declare(i, fmt.Sprintf("stream-%d", i),
			map[string]any{"x-queue-type": "stream", "x-stream-initial-offset": 1000 * i})
	}
	queues := z.queues()
	require.Len(t, queues, 40)
	crowded := z.crowded(queues)
	t.Logf("RabbitMQ %s has crowded these queues: %v", z.Cluster.Cluster.Series, crowded)
	assert.Equal(t, z.Cluster.Cluster.Series.SpreadsReplicasOverZones(), len(crowded) == 0)
	diagnoses := z.diagnose(queues)
	assert.Len(t, diagnoses, len(crowded))
	for _, name := range crowded {
		assert.Contains(t, diagnoses, name)
	}

	t.Log("the doctor's commands spread a quorum queue and a stream")
	movedQueue, movedStream := z.declareCrowded("quorum"), z.declareCrowded("stream")
	for range 2 {
		diagnoses = z.diagnose(z.queues())
		for _, name := range []string{movedQueue, movedStream} {
			require.Contains(t, diagnoses, name)
			t.Log(diagnoses[name].Summary, diagnoses[name].Fix)
			runDockerFixes(t, diagnoses[name])
		}
	}
	queues = z.queues()
	assert.ElementsMatch(t, crowded, z.crowded(queues))
	assert.Len(t, z.diagnose(queues), len(crowded))

	t.Log("a node that returns empty in another zone crowds no queue")
	z.Docker("rm", "--force", z.Container("rabbit5"))
	z.Docker("volume", "rm", z.Container("rabbit5")+topology.VolumeSuffix)
	z.Cluster.Cluster.Hosts[4].Zone = "c"
	z.StartNode("rabbit5")
	z.runJob("rabbit5-join", z.Desired(plan.ScopeJoin, "rabbit5"))
	after := z.queues()
	require.Len(t, after, len(queues))
	for i, q := range after {
		assert.Len(t, q.Replicas, len(queues[i].Replicas), q.Name)
	}
	assert.Subset(t, crowded, z.crowded(after))
}

// declareCrowded declares queues of a type, regardless of the zones, until one has two of its three replicas
// in one zone. It returns the name of that queue.
func (z zonedCluster) declareCrowded(queueType string) string {
	arguments := map[string]any{"x-queue-type": queueType}
	if queueType == "stream" {
		arguments["x-initial-cluster-size"], arguments["x-stream-initial-offset"] = 3, 1000
	} else {
		arguments["x-member-placement-tag"] = "none"
	}
	for i := range 20 {
		name := fmt.Sprintf("crowded-%s-%d", queueType, i)
		z.declare(i, name, arguments)
		if slices.Contains(z.crowded(z.queues()), name) {
			return name
		}
	}
	require.FailNow(z.t, "RabbitMQ has crowded no "+queueType)
	return ""
}
