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

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// This file contains regression tests for situations that once broke a deployment. They share a stack, so
// each test must leave the stack as it found it.

// sharedStack is the three-node stack that the tests in this file share.
type sharedStack struct {
	*livestack.Stack
	c *cluster.Cluster
	// heartbeat is the most recent value of the setting warren:heartbeatSeconds.
	heartbeat int
}

// changeHeartbeat changes a setting so that the next deployment performs a rolling restart.
func (s *sharedStack) changeHeartbeat() {
	s.heartbeat++
	s.Configure(map[string]any{"warren:heartbeatSeconds": s.heartbeat})
}

//cluster:long
func TestEdgeCasesOnThreeNodes(t *testing.T) {
	stack := livestack.New(t, nil)
	s := &sharedStack{Stack: stack, c: openHealthy(t, stack.MustUp()), heartbeat: 30}
	for _, test := range []struct {
		name string
		run  func(*testing.T, *sharedStack)
	}{
		{"a node is down when a rolling restart begins", testNodeDownBeforeRestart},
		{"all nodes are down", testAllNodesDown},
		{"a queue is half deleted", testHalfDeletedQueue},
		{"the jobs are pruned", testJobsPruned},
		{"two nodes are replaced one right after the other", testConsecutiveReplacements},
		{"one of two replicas is lost", testOneOfTwoReplicasLost},
		{"two of three nodes are lost", testRecoverFromLastNode},
		{"the containers are removed before a downgrade", testDowngradeWithoutLabels},
		{"the last node of a rolling restart has no leaders", testLeadersAfterRestart},
		{"the administrator is changed", testChangeAdministrator},
		// This must be last, because it leaves the stack unusable.
		{"only one node has data", testOnlyOneNodeHasData},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, s) })
	}
	s.Destroy()
}

// testNodeDownBeforeRestart stops a node, and then changes a setting. The node's join job, which waits
// until the node is a running member, has already succeeded in an earlier deployment, so Pulumi considers
// it done. The next deployment must nevertheless start the node again before it restarts any other node.
func testNodeDownBeforeRestart(t *testing.T, s *sharedStack) {
	underTraffic(t, s.c, "a node is down", maxRestartGap, func() {
		stopNode(t, s.c, 1)
		s.changeHeartbeat()
		s.MustUp()
	})
	requireHealthy(t, s.c)
}

// testAllNodesDown stops all nodes. The deployment must start them together, because no node can boot
// alone, and they must keep their data.
func testAllNodesDown(t *testing.T, s *sharedStack) {
	declareQuorumQueue(t, s.c, "kept", 3)
	for _, change := range []struct {
		name string
		do   func()
	}{
		{"a changed setting", s.changeHeartbeat},
		{"no change", func() {}},
	} {
		publish(t, s.c, "kept")
		var stops sync.WaitGroup
		for i := range s.c.Nodes() {
			stops.Go(func() { stopNode(t, s.c, i) })
		}
		stops.Wait()
		t.Log("all nodes are down, with " + change.name)
		change.do()
		s.MustUp()
		requireHealthy(t, s.c)
	}
	requireReplicas(t, s.c, 3, "kept")
	// Each of the two rounds has published one message.
	requireMessages(t, s.c, "kept", 2)
}

// requireMessages waits until a queue contains the given number of messages.
func requireMessages(t *testing.T, c *cluster.Cluster, queue string, messages int) {
	t.Helper()
	goal := fmt.Sprintf("%d messages in %s", messages, queue)
	require.NoError(t,
		wait.Within(t.Context(), settleTimeout, time.Second, goal, func(ctx context.Context) error {
			q, err := c.Queue(ctx, traffic.VHost, queue)
			if err == nil && q.Messages != messages {
				err = fmt.Errorf("the queue contains %d", q.Messages)
			}
			return err
		}))
}

// testHalfDeletedQueue deletes all replicas of a queue, so that only its record in the metadata store is
// left. `warren doctor` must report the queue. The queue must not block a deployment or cause another queue
// to lose a replica.
func testHalfDeletedQueue(t *testing.T, s *sharedStack) {
	const name = scenario.QueuePrefix + "killed" // This looks like a queue left by `warren verify`.
	declareQuorumQueue(t, s.c, name, 3)
	s.onReplicas("force_delete_server", name, "rabbit1", "rabbit2", "rabbit3")
	assert.Contains(t, diagnoses(t, s.c)["queue-half-deleted"], name)
	declareQuorumQueue(t, s.c, "intact", 3)
	minReplicas := livetest.TrackMinimum(t, memberCounter(s.c, "intact"))
	underTraffic(t, s.c, "a queue is half deleted", maxRestartGap, func() {
		s.changeHeartbeat()
		before := s.NodeIDs()
		// RabbitMQ may recreate the replicas when the nodes start. Otherwise the deployment fails at its end.
		if _, err := s.Up(t.Context()); err != nil {
			assert.ErrorContains(t, err, "the cluster is not whole")
			assert.ErrorContains(t, err, name)
		}
		for _, id := range s.NodeIDs() {
			assert.NotContains(t, before, id)
		}
	})
	assert.Equal(t, 3, minReplicas(), "minimum number of replicas of the intact queue")
	requireReplicas(t, s.c, 3, "intact")
	require.NoError(t, scenario.StackEnv{Cluster: s.c}.Sweep(t.Context()), "deleting the half-deleted queue")
	requireHealthy(t, s.c)
}

// testJobsPruned removes all job containers, as `docker container prune` would, and stops the load
// balancer. It then stops a node. The node must not conclude that the whole stack is stopping, and so must
// still drain. The next deployment must bring everything back.
func testJobsPruned(t *testing.T, s *sharedStack) {
	outputs := s.c.Outputs()
	jobs := []string{outputs.ReconcileJob, outputs.LoadBalancer.ConfigJob}
	for _, node := range outputs.Nodes {
		jobs = append(jobs, node.JoinJob)
	}
	for _, name := range jobs {
		require.NoError(t, s.Docker.Remove(t.Context(), name))
	}
	first := outputs.Nodes[0].Container
	underTraffic(t, s.c, "the jobs are pruned", maxRestartGap, func() {
		require.NoError(t, s.c.Stop(t.Context(), outputs.LoadBalancer.Container, time.Minute))
		stopTime := time.Now()
		stopNode(t, s.c, 0)
		log, err := s.c.Logs(t.Context(), first, stopTime, time.Now())
		require.NoError(t, err)
		assert.Contains(t, log, "drain rabbit@rabbit1")
		assert.NotContains(t, log, "all nodes stop")
		s.MustUp()
	})
	requireHealthy(t, s.c)
}

// testConsecutiveReplacements replaces two of three nodes and their volumes, the second as soon as the
// deployment for the first has finished. The queue is large, so the test shows whether a deployment really
// waits for the new replica to catch up.
func testConsecutiveReplacements(t *testing.T, s *sharedStack) {
	const messages, size = 400, 256 << 10
	declareQuorumQueue(t, s.c, "full", 3)
	publishMany(t, s.c, "full", messages, size)
	for _, i := range []int{1, 2} {
		removeNode(t, s.c, s.c.Nodes()[i])
		s.MustUp()
		requireReplicas(t, s.c, 3, "full")
	}
	requireHealthy(t, s.c)
	requireMessages(t, s.c, "full", messages)
	require.NoError(t, traffic.Queue{Name: "full"}.Delete(t.Context(), s.c))
}

// testRecoverFromLastNode removes two of three nodes and their volumes, and rebuilds the cluster from the
// remaining node.
func testRecoverFromLastNode(t *testing.T, s *sharedStack) {
	declareQuorumQueue(t, s.c, "saved", 3)
	publish(t, s.c, "saved")
	// Wait until the new replicas are on disk. A node persists a new replica only after half a second.
	require.NoError(t, wait.Sleep(t.Context(), time.Second))
	for _, node := range s.c.Nodes()[1:] {
		removeNode(t, s.c, node)
	}
	output, err := s.Warren("recover", "--yes", "--key", "backup.key").CombinedOutput()
	require.NoError(t, err, "%s", output)
	requireHealthy(t, s.c)
	requireReplicas(t, s.c, 3, "saved")
	requireMessages(t, s.c, "saved", 1)
}

// testOneOfTwoReplicasLost replaces a node that has one of the two replicas of two quorum queues or streams.
// The deployment must refuse, and print the commands that preserve the messages. After those commands, the
// node rejoins and the reconcile job adds the replicas again.
//
// One queue loses its leader and the other its follower, because the two look different afterwards. A
// remaining follower cannot win an election, whereas a remaining leader keeps its role without a majority.
func testOneOfTwoReplicasLost(t *testing.T, s *sharedStack) {
	for _, queueType := range []string{topology.QuorumQueue, topology.StreamQueue} {
		queues := []string{queueType + "-loses-follower", queueType + "-loses-leader"}
		lost := declarePair(t, s.c, queues[0], queueType, s.c.Nodes()[0])
		declarePair(t, s.c, queues[1], queueType, lost)
		for _, queue := range queues {
			publish(t, s.c, queue)
		}
		// Wait until the new replicas are on disk. A node persists a new replica only after half a second.
		require.NoError(t, wait.Sleep(t.Context(), time.Second))
		removeNode(t, s.c, lost)

		_, err := s.Up(t.Context())
		require.ErrorContains(t, err, "has lost its data and cannot rejoin the cluster")
		require.NotContains(t, err.Error(), "delete_queue")
		commands := suggestedCommands(err)
		require.Len(t, commands, len(queues), "commands in: %v", err)
		for _, command := range commands {
			output, err := s.Command(t.Context(), "sh", "-c", command).CombinedOutput()
			require.NoError(t, err, "%s: %s", command, output)
		}

		s.MustUp()
		requireHealthy(t, s.c)
		for _, queue := range queues {
			requireMembers(t, s.c, queue, 2)
			requireMessages(t, s.c, queue, 1)
			require.NoError(t, traffic.Queue{Name: queue}.Delete(t.Context(), s.c))
		}
	}
}

// declarePair declares a quorum queue or stream with two replicas and the given leader. It returns the node
// that RabbitMQ has chosen for the follower.
func declarePair(
	t *testing.T, c *cluster.Cluster, name, queueType string, leader topology.NodeOutput,
) topology.NodeOutput {
	t.Helper()
	queue := traffic.Queue{Name: name, Type: queueType, Node: leader.NodeName}
	if queueType == topology.StreamQueue {
		queue.Arguments = map[string]any{"x-initial-cluster-size": 2}
	} else {
		queue.Replicas = 2
	}
	require.NoError(t, queue.Declare(t.Context(), c))
	requireMembers(t, c, name, 2)
	q, err := c.Queue(t.Context(), traffic.VHost, name)
	require.NoError(t, err)
	require.Equal(t, leader.NodeName, q.Leader, "the leader of %s", name)
	followers := slices.DeleteFunc(q.Members, func(member string) bool { return member == q.Leader })
	follower, err := c.Node(followers[0])
	require.NoError(t, err)
	return follower
}

// suggestedCommands returns the distinct `docker exec` commands in an error message.
func suggestedCommands(err error) []string {
	var commands []string
	for line := range strings.Lines(err.Error()) {
		command := strings.TrimSpace(line)
		if strings.HasPrefix(command, "docker exec ") && !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return commands
}

// testDowngradeWithoutLabels checks that a downgrade is refused even if the nodes' containers have been
// removed, which is the usual way to replace a node. The labels that record which RabbitMQ version wrote
// the data disappear together with the containers.
func testDowngradeWithoutLabels(t *testing.T, s *sharedStack) {
	olderImage := map[string]any{"warren:image": "warren/rabbitmq:4.0"}
	declareQuorumQueue(t, s.c, "wanted", 3)
	started := startTimes(t, s.c)
	remove := func(nodes ...topology.NodeOutput) {
		for _, n := range nodes {
			require.NoError(t, s.Docker.Remove(t.Context(), n.Container))
		}
	}

	t.Log("with one container removed, the labels of the others show the version, and nothing is changed")
	remove(s.c.Nodes()[1])
	s.Configure(olderImage)
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, "RabbitMQ cannot be downgraded")
	require.ErrorContains(t, err, testimage.Series().String())
	require.ErrorContains(t, err, "4.0")
	state, err := s.c.State(t.Context(), s.c.Nodes()[1].Container)
	require.NoError(t, err)
	assert.EqualValues(t, cluster.StateMissing, state)
	s.Configure(map[string]any{"warren:image": nil})
	s.MustUp()
	requireHealthy(t, s.c)
	startedNow := startTimes(t, s.c)
	assert.Equal(t, []string{started[0], started[2]}, []string{startedNow[0], startedNow[2]},
		"the other nodes were not restarted")

	t.Log("with all containers removed, the nodes refuse to start, and their data is unchanged")
	publish(t, s.c, "wanted")
	remove(s.c.Nodes()...)
	s.Configure(olderImage)
	// Skip the self-test of the image, which would refuse its older version of Erlang/OTP before a node starts.
	s.Pulumi.Workspace().SetEnvVar(topology.SkipValidationVariable, "1")
	_, err = s.Up(t.Context())
	s.Pulumi.Workspace().UnsetEnvVar(topology.SkipValidationVariable)
	require.ErrorContains(t, err, "RabbitMQ cannot be downgraded")
	require.ErrorContains(t, err, testimage.Series().String())
	s.Configure(map[string]any{"warren:image": nil})
	s.MustUp()
	requireHealthy(t, s.c)
	requireReplicas(t, s.c, 3, "wanted")
	requireMessages(t, s.c, "wanted", 1)
}

// testLeadersAfterRestart checks that the last node of a rolling restart also leads its share of the
// queues.
func testLeadersAfterRestart(t *testing.T, s *sharedStack) {
	const queueCount = 9
	for i := range queueCount {
		declareQuorumQueue(t, s.c, fmt.Sprint("led-", i), 3)
	}
	underTraffic(t, s.c, "leaders after a restart", maxRestartGap, func() {
		s.changeHeartbeat()
		s.MustUp()
	})
	requireHealthy(t, s.c)
	leaders := map[string]int{}
	all, err := s.c.Queues(t.Context(), s.c.Nodes()[0])
	require.NoError(t, err)
	for _, q := range all {
		leaders[string(q.Leader)]++
	}
	t.Log("queues that each node leads:", leaders)
	for _, n := range s.c.Nodes() {
		// A node may lead one queue fewer than an even share.
		assert.GreaterOrEqual(t, leaders[n.NodeName], queueCount/len(s.c.Nodes())-1, n.Name)
	}
	for i := range queueCount {
		require.NoError(t, traffic.Queue{Name: fmt.Sprint("led-", i)}.Delete(t.Context(), s.c))
	}
}

// testChangeAdministrator changes the administrator's credentials in three ways. First it changes the
// password manually, which neither a restart nor a deployment may undo. Then it resets the password as
// `warren doctor` advises. Finally it changes the password and the user name in the settings. The changes
// to the settings must not restart a node, must delete the previous user, and must keep the management API
// available through the load balancer.
func testChangeAdministrator(t *testing.T, s *sharedStack) {
	old := s.c.Outputs()
	first := old.Nodes[0]
	s.Run("rabbit2", "rabbitmqctl", "change_password", old.Username, "by-hand")
	require.NoError(t, s.c.Restart(t.Context(), first.Container, time.Minute))
	s.MustUp()
	require.NoError(t,
		wait.Within(t.Context(), settleTimeout, time.Second, "the administrator to be able to log in",
			func(ctx context.Context) error {
				if status := whoAmI(ctx, first.ManagementPort, old.Username, "by-hand"); status != http.StatusOK {
					return fmt.Errorf("the status is %d", status)
				}
				return nil
			}), "a password that was changed manually survives a restart")
	requireAdministrator(t, old, map[string]int{"by-hand": http.StatusOK, old.Password: http.StatusUnauthorized})

	t.Log("the advice of warren doctor restores the stack's password")
	for _, line := range adviceFor(t, s.c, "management-login-failed") {
		if strings.Contains(line, "change_password") {
			output, err := s.Command(t.Context(), "sh", "-c", line).CombinedOutput()
			require.NoError(t, err, "%s: %s", line, output)
		}
	}
	requireAdministrator(t, old, map[string]int{"by-hand": http.StatusUnauthorized, old.Password: http.StatusOK})

	started := startTimes(t, s.c)
	var unavailable, rounds int
	// TrackMinimum serves only as a background polling loop here, to count the 503 responses from HAProxy.
	stopProbing := livetest.TrackMinimum(t, func(ctx context.Context) (int, error) {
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
	// Configure rewrites the stack's file and so discards warren:adminPassword. The original password only
	// applies again once it has been set by hand.
	s.Configure(nil)
	_, upErr := s.Up(t.Context())
	require.ErrorContains(t, upErr, "warren:adminPassword would get a password back")
	s.Run("rabbit1", "rabbitmqctl", "change_password", old.Username, old.Password)
	s.MustUp()
	s.Configure(map[string]any{"warren:username": "other"})
	renamed := s.MustUp()
	stopProbing()
	assert.Zero(t, unavailable, "503 responses from HAProxy in %d requests", rounds)
	requireAdministrator(t, renamed, map[string]int{
		"configured": http.StatusUnauthorized, renamed.Password: http.StatusOK,
	})
	requireAdministrator(t, old, map[string]int{
		"configured": http.StatusUnauthorized, old.Password: http.StatusUnauthorized,
	})
	s.Configure(map[string]any{"warren:username": nil})
	s.MustUp()
	assert.Equal(t, started, startTimes(t, s.c), "no node was restarted")
	requireHealthy(t, s.c)
}

// requireAdministrator requires that every node responds with the expected HTTP status when the stack's
// administrator logs in with each password.
func requireAdministrator(t *testing.T, out topology.Outputs, statusByPassword map[string]int) {
	t.Helper()
	for _, n := range out.Nodes {
		for password, status := range statusByPassword {
			assert.Equal(t, status, whoAmI(t.Context(), n.ManagementPort, out.Username, password), "%s on %s",
				out.Username, n.Name)
		}
	}
}

// whoAmI requests /api/whoami from the management API, and returns the HTTP status, or 0 if the request
// fails.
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

// testOnlyOneNodeHasData stops one node, and removes the other two with their data. The two empty nodes
// must not form a new cluster next to the only copy of the data.
func testOnlyOneNodeHasData(t *testing.T, s *sharedStack) {
	declareQuorumQueue(t, s.c, "kept", 3)
	publish(t, s.c, "kept")
	stopNode(t, s.c, 2)
	for _, i := range []int{0, 1} {
		removeNode(t, s.c, s.c.Nodes()[i])
	}
	last := s.c.Nodes()[2]
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, last.NodeName)
	t.Log(err)
	containers, volumes, _ := s.DockerObjects(t.Context())
	assert.Contains(t, containers, last.Container)
	assert.Contains(t, volumes, last.Container+"-data")
	assert.NotContains(t, containers, s.c.Nodes()[0].Container, "nothing was changed")
}
