//go:build cluster

package daytwo

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// Inputs that have broken a deployment once, each with the right outcome. They share stacks: each leaves the
// stack as it has found it.

// three is a stack of three nodes that the tests of inputs share.
type three struct {
	*livestack.Stack
	c         *cluster.Cluster
	heartbeat int
}

// roll changes a setting for which all nodes have to be replaced.
func (s *three) roll() {
	s.heartbeat++
	s.Configure(map[string]any{"warren:heartbeatSeconds": s.heartbeat})
}

func TestInputsToThreeNodes(t *testing.T) {
	stack := livestack.New(t, nil)
	s := &three{Stack: stack, c: open(t, stack.MustUp()), heartbeat: 30}
	for _, test := range []struct {
		name string
		run  func(*testing.T, *three)
	}{
		{"a node is down when a roll begins", nodeDownBeforeRoll},
		{"all nodes are down", allNodesDown},
		{"a queue is half deleted", halfDeletedQueue},
		{"the jobs are pruned", jobsPruned},
		{"two nodes are replaced one right after the other", replacedInTurn},
		{"one of two replicas is lost", oneReplicaLeft},
		{"two of three nodes are lost", lastNodeLeft},
		{"containers with their labels are gone before a downgrade", downgradeWithoutLabels},
		{"the last node of a roll has no leaders", leadersAfterRoll},
		{"another administrator", anotherAdministrator},
		{"one node alone has data", onlyCopy}, // the last: nothing else can be done to the stack after it
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, s) })
	}
	s.Destroy()
}

// nodeDownBeforeRoll stops a node, whose join job has succeeded, and changes a setting: the node is brought
// back before another one is touched.
func nodeDownBeforeRoll(t *testing.T, s *three) {
	underTraffic(t, s.c, "a node is down", rollGap, func() {
		stop(t, s.c, 1)
		s.roll()
		s.MustUp()
	})
	healthy(t, s.c)
}

// allNodesDown stops all nodes: they start together, since none can boot alone, and have what they had.
func allNodesDown(t *testing.T, s *three) {
	declare(t, s.c, "kept", 3)
	for _, change := range []struct {
		name string
		do   func()
	}{
		{"a changed setting", s.roll},
		{"no change", func() {}},
	} {
		publish(t, s.c, "kept")
		var all sync.WaitGroup
		for i := range s.c.Nodes() {
			all.Go(func() { stop(t, s.c, i) })
		}
		all.Wait()
		t.Log("all nodes are down, with " + change.name)
		change.do()
		s.MustUp()
		healthy(t, s.c)
	}
	requireReplicas(t, s.c, 3, "kept")
	requireMessages(t, s.c, "kept", 2)
}

// requireMessages requires that a queue has so many messages.
func requireMessages(t *testing.T, c *cluster.Cluster, queue string, messages int) {
	t.Helper()
	what := fmt.Sprintf("%d messages in %s", messages, queue)
	require.NoError(t, wait.Within(t.Context(), patience, time.Second, what, func(ctx context.Context) error {
		q, err := c.Queue(ctx, traffic.VHost, queue)
		if err == nil && q.Messages != messages {
			err = fmt.Errorf("there are %d", q.Messages)
		}
		return err
	}))
}

// halfDeletedQueue has a queue of which only the record is left. The doctor names it; it holds up nothing,
// and costs no other queue a replica.
func halfDeletedQueue(t *testing.T, s *three) {
	const name = scenario.QueuePrefix + "killed" // as one that `warren verify` has left
	declare(t, s.c, name, 3)
	for _, node := range s.c.Nodes() {
		s.Run(node.Name, "rabbitmqctl", "eval",
			fmt.Sprintf(`ra:force_delete_server(quorum_queues, {'%%2F_%s', '%s'}).`, name, node.NodeName))
	}
	assert.Contains(t, diagnoses(t, s.c)["queue-half-deleted"], name)
	declare(t, s.c, "sound", 3)
	fewest := livetest.Lowest(t, members(s.c, "sound"))
	underTraffic(t, s.c, "a queue is half deleted", rollGap, func() {
		s.roll()
		s.MustUp()
	})
	assert.Equal(t, 3, fewest(), "replicas that another queue has at any time")
	requireReplicas(t, s.c, 3, "sound")
	require.NoError(t, scenario.ClusterRig{Cluster: s.c}.Sweep(t.Context()), "the next run deletes it")
	healthy(t, s.c)
}

// jobsPruned removes all jobs, and stops the load balancer: a node that is told to stop drains all the same,
// and the next deployment brings everything back.
func jobsPruned(t *testing.T, s *three) {
	outputs := s.c.Outputs()
	jobs := []string{outputs.ReconcileJob, outputs.LoadBalancer.Config}
	for _, node := range outputs.Nodes {
		jobs = append(jobs, node.JoinJob)
	}
	for _, name := range jobs {
		require.NoError(t, s.Docker.Remove(t.Context(), name))
	}
	first := outputs.Nodes[0].Container
	underTraffic(t, s.c, "the jobs are pruned", rollGap, func() {
		require.NoError(t, s.c.Stop(t.Context(), outputs.LoadBalancer.Container, time.Minute))
		told := time.Now()
		stop(t, s.c, 0)
		log, err := s.c.Logs(t.Context(), first, told, time.Now())
		require.NoError(t, err)
		assert.Contains(t, log, "drain rabbit@rabbit1")
		assert.NotContains(t, log, "all nodes stop")
		s.MustUp()
	})
	healthy(t, s.c)
}

// replacedInTurn replaces two of three nodes, with their volumes, one as soon as the other is said to be
// back: with much in the queues, its replicas must really have what they are to have.
func replacedInTurn(t *testing.T, s *three) {
	const messages, size = 400, 256 << 10
	declare(t, s.c, "full", 3)
	publishMany(t, s.c, "full", messages, size)
	for _, i := range []int{1, 2} {
		removeNode(t, s.c, s.c.Nodes()[i])
		s.MustUp()
		requireReplicas(t, s.c, 3, "full")
	}
	healthy(t, s.c)
	requireMessages(t, s.c, "full", messages)
	require.NoError(t, traffic.Queue{Name: "full"}.Delete(t.Context(), s.c))
}

// lastNodeLeft loses two of three nodes with their volumes. The cluster is rebuilt from the third.
func lastNodeLeft(t *testing.T, s *three) {
	declare(t, s.c, "saved", 3)
	publish(t, s.c, "saved")
	require.NoError(t, wait.Sleep(t.Context(), time.Second)) // a replica is on record half a second late
	for _, node := range s.c.Nodes()[1:] {
		removeNode(t, s.c, node)
	}
	said, err := s.Warren("recover", "--yes", "--key", "backup.key").CombinedOutput()
	require.NoError(t, err, "%s", said)
	healthy(t, s.c)
	requireReplicas(t, s.c, 3, "saved")
	requireMessages(t, s.c, "saved", 1)
}

// oneReplicaLeft replaces a node that has one of the two replicas of a queue. That is refused, with the
// command that keeps the messages. The node comes back then, and the reconcile job adds the replica again.
func oneReplicaLeft(t *testing.T, s *three) {
	const name = "pair"
	declare(t, s.c, name, 2)
	publish(t, s.c, name)
	q, err := s.c.Queue(t.Context(), traffic.VHost, name)
	require.NoError(t, err)
	lost := slices.IndexFunc(s.c.Nodes(), func(n topology.NodeOutput) bool {
		return slices.Contains(q.Members, n.NodeName)
	})
	require.NoError(t, wait.Sleep(t.Context(), time.Second)) // a replica is on record half a second late
	removeNode(t, s.c, s.c.Nodes()[lost])
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "has lost its data and can't join again")
	var commands int
	for line := range strings.Lines(err.Error()) {
		if command := strings.TrimSpace(line); strings.HasPrefix(command, "docker exec ") {
			said, err := s.Command(t.Context(), "sh", "-c", command).CombinedOutput()
			require.NoError(t, err, "%s: %s", command, said)
			commands++
			break
		}
	}
	require.Equal(t, 1, commands, "commands in: %v", err)
	s.MustUp()
	healthy(t, s.c)
	requireMessages(t, s.c, name, 1)
	require.NoError(t, traffic.Queue{Name: name}.Delete(t.Context(), s.c))
}

// downgradeWithoutLabels removes containers, as is the way to replace a node, and with them the labels that
// say what wrote their data. An image that can't take over the data is refused nevertheless.
func downgradeWithoutLabels(t *testing.T, s *three) {
	older := map[string]any{"warren:image": "warren/rabbitmq:4.0"}
	// A node writes down which queues it has a replica of half a second late. A majority that is killed before
	// that starts new and empty replicas. So the queue is declared long before.
	declare(t, s.c, "wanted", 3)
	started := startTimes(t, s.c)
	remove := func(nodes ...topology.NodeOutput) {
		for _, n := range nodes {
			require.NoError(t, s.Docker.Remove(t.Context(), n.Container))
		}
	}

	t.Log("one container is gone: the others say what they run, and nothing is touched")
	remove(s.c.Nodes()[1])
	s.Configure(older)
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, "4.3")
	require.ErrorContains(t, err, "4.0")
	state, err := s.c.State(t.Context(), s.c.Nodes()[1].Container)
	require.NoError(t, err)
	assert.EqualValues(t, cluster.StateMissing, state)
	s.Configure(map[string]any{"warren:image": nil})
	s.MustUp()
	healthy(t, s.c)
	now := startTimes(t, s.c)
	assert.Equal(t, []string{started[0], started[2]}, []string{now[0], now[2]}, "nobody touched the others")

	t.Log("all containers are gone: the nodes themselves refuse to start on their data, which stay as they are")
	publish(t, s.c, "wanted")
	remove(s.c.Nodes()...)
	s.Configure(older)
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "4.3")
	s.Configure(map[string]any{"warren:image": nil})
	s.MustUp()
	healthy(t, s.c)
	requireReplicas(t, s.c, 3, "wanted")
	requireMessages(t, s.c, "wanted", 1)
}

// leadersAfterRoll rolls the nodes: the one that comes back last leads its share of the queues as well.
func leadersAfterRoll(t *testing.T, s *three) {
	const queues = 9
	for i := range queues {
		declare(t, s.c, fmt.Sprint("led-", i), 3)
	}
	underTraffic(t, s.c, "leaders after a roll", rollGap, func() {
		s.roll()
		s.MustUp()
	})
	healthy(t, s.c)
	leads := map[string]int{}
	all, err := s.c.Queues(t.Context(), s.c.Nodes()[0])
	require.NoError(t, err)
	for _, q := range all {
		leads[string(q.Leader)]++
	}
	t.Log("queues that each node leads:", leads)
	for _, n := range s.c.Nodes() {
		assert.GreaterOrEqual(t, leads[n.NodeName], queues/len(s.c.Nodes())-1, n.Name)
	}
	for i := range queues {
		require.NoError(t, traffic.Queue{Name: fmt.Sprint("led-", i)}.Delete(t.Context(), s.c))
	}
}

// anotherAdministrator changes the administrator's password by hand, which neither a restart nor a deployment
// undoes, then by the doctor's advice, and then the password and the name in the configuration: no node is
// restarted, the old one goes, and the balanced management address answers throughout.
func anotherAdministrator(t *testing.T, s *three) {
	old := s.c.Outputs()
	first := old.Nodes[0]
	s.Run("rabbit2", "rabbitmqctl", "change_password", old.Username, "by-hand")
	require.NoError(t, s.c.Restart(t.Context(), first.Container, time.Minute))
	s.MustUp()
	require.NoError(t, wait.Within(t.Context(), patience, time.Second, "the administrator to be let in",
		func(ctx context.Context) error {
			if status := whoAmI(ctx, first.ManagementPort, old.Username, "by-hand"); status != http.StatusOK {
				return fmt.Errorf("the answer is %d", status)
			}
			return nil
		}), "a password that was changed by hand outlives a restart")
	requireAdministrator(t, old, map[string]int{"by-hand": http.StatusOK, old.Password: http.StatusUnauthorized})

	t.Log("the doctor's advice gives it the stack's password again")
	for _, line := range adviceFor(t, s.c, "management-refuses") {
		if strings.Contains(line, "change_password") {
			said, err := s.Command(t.Context(), "sh", "-c", line).CombinedOutput()
			require.NoError(t, err, "%s: %s", line, said)
		}
	}
	requireAdministrator(t, old, map[string]int{"by-hand": http.StatusUnauthorized, old.Password: http.StatusOK})

	started := startTimes(t, s.c)
	unavailable, rounds := 0, 0
	watched := livetest.Lowest(t, func(ctx context.Context) (int, error) {
		rounds++
		if whoAmI(ctx, old.LoadBalancer.ManagementPort, "nobody", "") == http.StatusServiceUnavailable {
			unavailable++
		}
		return 0, nil
	})
	s.SetSecret("warren:adminPassword", "configured")
	s.MustUp()
	requireAdministrator(t, old, map[string]int{
		"configured": http.StatusOK, old.Password: http.StatusUnauthorized,
	})
	s.Configure(map[string]any{"warren:username": "other"}) // and the first password again
	now := s.MustUp()
	watched()
	assert.Zero(t, unavailable, "answers of HAProxy that no node is there, of %d", rounds)
	requireAdministrator(t, now, map[string]int{
		"configured": http.StatusUnauthorized, now.Password: http.StatusOK,
	})
	requireAdministrator(t, old, map[string]int{
		"configured": http.StatusUnauthorized, old.Password: http.StatusUnauthorized,
	})
	s.Configure(map[string]any{"warren:username": nil})
	s.MustUp()
	assert.Equal(t, started, startTimes(t, s.c), "no node was restarted")
	healthy(t, s.c)
}

// requireAdministrator requires that every node answers a stack's administrator by the password.
func requireAdministrator(t *testing.T, out topology.Outputs, answers map[string]int) {
	t.Helper()
	for _, n := range out.Nodes {
		for password, status := range answers {
			assert.Equal(t, status, whoAmI(t.Context(), n.ManagementPort, out.Username, password), "%s on %s",
				out.Username, n.Name)
		}
	}
}

// whoAmI asks the management API who a user is, and returns the status of the answer; 0 without one.
func whoAmI(ctx context.Context, port int, user, password string) int {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet,
		fmt.Sprintf("http://127.0.0.1:%d/api/whoami", port), nil)
	if err != nil {
		return 0
	}
	request.SetBasicAuth(user, password)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0
	}
	_ = response.Body.Close()
	return response.StatusCode
}

// onlyCopy stops one node and removes the others with their data. The two empty nodes must not found a
// cluster beside the only copy.
func onlyCopy(t *testing.T, s *three) {
	declare(t, s.c, "kept", 3)
	publish(t, s.c, "kept")
	stop(t, s.c, 2)
	for _, i := range []int{0, 1} {
		removeNode(t, s.c, s.c.Nodes()[i])
	}
	last := s.c.Nodes()[2]
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, last.NodeName)
	t.Log(err)
	containers, volumes, _ := s.Leftovers(t.Context())
	assert.Contains(t, containers, last.Container)
	assert.Contains(t, volumes, last.Container+"-data")
	assert.NotContains(t, containers, s.c.Nodes()[0].Container, "nothing was touched")
}
