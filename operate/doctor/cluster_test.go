//go:build cluster

package doctor_test

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/progress"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/operate/maintenance"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

//cluster:shared
func TestRealHealthyClusterGetsNoDiagnosis(t *testing.T) {
	c := livetest.Open(t)
	examination, err := doctor.Examine(t.Context(), c, fault.Leftovers)
	require.NoError(t, err)
	for _, d := range doctor.Diagnose(examination) {
		// Earlier tests can leave the leaders concentrated on the nodes that they did not restart, and
		// the errors that they provoked stay in the log.
		assert.Contains(t, []string{"leaders-unbalanced", "client-errors"}, d.Name, d.Summary)
	}
}

// Each examination starts an Erlang VM in the node's container, so many at once would use up its memory.
//
//cluster:shared
func TestExaminationsTakeTurns(t *testing.T) {
	c := livetest.Open(t)
	var running atomic.Int32
	countExaminations := func(context.Context, *cluster.Cluster) ([]string, error) {
		defer running.Add(-1)
		assert.EqualValues(t, 1, running.Add(1))
		return nil, wait.Sleep(t.Context(), time.Second)
	}
	var examinations sync.WaitGroup
	for range 2 {
		examinations.Go(func() {
			_, err := doctor.Examine(t.Context(), c, countExaminations)
			assert.NoError(t, err)
		})
	}
	examinations.Wait()
}

// TestFaultsAreDiagnosed injects faults and checks that the doctor makes the expected diagnoses.
//
//cluster:long
//cluster:shared
func TestFaultsAreDiagnosed(t *testing.T) {
	c := livetest.Open(t)
	target := livetest.DeclareQuorumQueue(t, c)
	for _, test := range []struct {
		fault     string
		diagnoses []string
	}{
		{"leader-killed", []string{"node-down", "replica-offline"}},
		{"leader-paused", []string{"node-paused", doctor.LeftoverFault}},
		{"app-stopped", []string{"app-stopped", doctor.LeftoverFault}},
		{"majority-killed", []string{"node-down", "queue-without-leader"}},
		{"all-nodes-killed", []string{"node-down", "queue-listing-failed"}},
		{"pair-partitioned", []string{"network-partition", doctor.LeftoverFault}},
		{"cookie-changed", []string{"cookie-mismatch", "network-partition"}},
		{"memory-alarm", []string{"memory-alarm"}},
		{"disk-alarm", []string{"disk-alarm"}},
		{"load-balancer-killed", []string{"load-balancer-down"}},
		{"leader-partitioned-from-load-balancer", []string{"backend-server-down"}},
		{"node-reset", []string{doctor.MembershipMismatch, "replica-offline"}},
	} {
		t.Run(test.fault, func(t *testing.T) {
			f, err := fault.Find(test.fault)
			require.NoError(t, err)
			livetest.WaitHealthy(t, c)
			injection, err := f.Inject(t.Context(), c, target)
			require.NoError(t, err)
			// A missing diagnosis must not leave the fault in place for the remaining cases.
			t.Cleanup(func() { assert.NoError(t, injection.Heal(context.Background())) })
			for _, name := range test.diagnoses {
				waitForDiagnosis(t, c, name)
			}
			require.NoError(t, injection.Heal(t.Context()))
			livetest.WaitHealthy(t, c)
		})
	}
}

// TestMishapsAreDiagnosedAndFixed causes problems that no fault covers, and fixes them with the commands
// that the doctor suggests.
//
//cluster:long
//cluster:shared
func TestMishapsAreDiagnosedAndFixed(t *testing.T) {
	c := livetest.Open(t)
	node, overloadedNode := c.Nodes()[2], c.Nodes()[0]
	runOnNode := func(t *testing.T, command ...string) {
		t.Helper()
		_, err := c.Run(t.Context(), node.Container, command...)
		require.NoError(t, err)
	}

	t.Run("node-drained", func(t *testing.T) {
		runOnNode(t, "rabbitmq-upgrade", "drain")
		runUpFix(t, c, waitForDiagnosis(t, c, "node-drained"), node)
		livetest.WaitHealthy(t, c)
	})
	t.Run("node-down", func(t *testing.T) {
		require.NoError(t, c.Stop(t.Context(), node.Container, time.Minute))
		runStartFix(t, c, waitForDiagnosis(t, c, "node-down"), node.Name, node)
		livetest.WaitHealthy(t, c)
	})
	t.Run("app-stopped", func(t *testing.T) {
		runOnNode(t, "rabbitmqctl", "stop_app")
		runUpFix(t, c, waitForDiagnosis(t, c, "app-stopped"), node)
		livetest.WaitHealthy(t, c)
	})
	t.Run("queue-not-replicated", func(t *testing.T) {
		livetest.DeclareQueue(t, c, "warren-test-classic", map[string]any{"x-queue-type": "classic"})
		diagnosis := waitForDiagnosis(t, c, "queue-not-replicated")
		assert.Contains(t, diagnosis.Summary, "warren-test-classic")
		runDockerFixes(t, diagnosis)
		for _, d := range livetest.Diagnoses(t, c) {
			assert.NotEqual(t, "queue-not-replicated", d.Name, d.Summary)
		}
	})
	t.Run("queue-under-replicated", func(t *testing.T) {
		target := livetest.DeclareQuorumQueue(t, c)
		runOnNode(t, "rabbitmq-queues", "delete_member", "--vhost", "/", target.Queue, node.NodeName)
		runDockerFixes(t, waitForDiagnosis(t, c, "queue-under-replicated"))
		livetest.WaitHealthy(t, c)
	})
	t.Run("queue-half-deleted", func(t *testing.T) {
		// The name contains shell syntax, which the suggested commands must quote.
		const name = "warren test; $(half)"
		require.NoError(t, livetest.CallAPI(t.Context(), c, func(api *rabbithole.Client) (*http.Response, error) {
			return api.DeclareQueue("/", name,
				rabbithole.QueueSettings{Durable: true, Arguments: map[string]any{"x-queue-type": "quorum"}})
		}))
		// Delete the queue's Raft server on every node but leave its metadata, as an interrupted deletion would.
		// The server's name is the virtual host "/", escaped as %2F, followed by an underscore and the queue's
		// name. The servers are deleted together, because an agent would rebuild a single missing replica.
		runOnNode(t, "rabbitmqctl", "eval",
			fmt.Sprintf(`[ra:force_delete_server(quorum_queues, {'%%2F_%s', N}) || N <- [node() | nodes()]].`, name))
		diagnosis := waitForDiagnosis(t, c, "queue-half-deleted")
		assert.Contains(t, diagnosis.Summary, name)
		runDockerFixes(t, diagnosis)
		livetest.WaitHealthy(t, c)
	})
	t.Run("stream with too few replicas", func(t *testing.T) {
		// The name looks like a flag, which the suggested commands must allow for.
		const name = "--warren-test-stream"
		livetest.DeclareQueue(t, c, name, map[string]any{"x-queue-type": "stream"})
		runOnNode(t, "rabbitmq-streams", "delete_replica", "--vhost", "/", "--", name, node.NodeName)
		diagnosis := waitForDiagnosis(t, c, "queue-under-replicated")
		assert.Contains(t, diagnosis.Summary, name)
		runDockerFixes(t, diagnosis)
		livetest.WaitHealthy(t, c)
	})
	t.Run("replica-not-voting", func(t *testing.T) {
		target := livetest.DeclareQuorumQueue(t, c)
		runOnNode(t, "rabbitmq-queues", "delete_member", "--vhost", "/", target.Queue, node.NodeName)
		runOnNode(t, "rabbitmq-queues", "add_member", "--vhost", "/", "--membership", "non_voter", target.Queue,
			node.NodeName)
		assert.Contains(t, waitForDiagnosis(t, c, "replica-not-voting").Summary, node.Name)
	})
	t.Run("management-login-failed", func(t *testing.T) {
		outputs := c.Outputs()
		runOnNode(t, "rabbitmqctl", "change_password", outputs.Username, "another")
		diagnosis := waitForDiagnosis(t, c, "management-login-failed")
		runOnNode(t, "rabbitmqctl", "change_password", outputs.Username, outputs.Password)
		assert.Contains(t, strings.Join(diagnosis.Fix, "\n"), "list_users")
		livetest.WaitHealthy(t, c)
	})
	t.Run("leaders-unbalanced", func(t *testing.T) {
		// Put the leaders of six queues on one node, by declaring the queues there with the client-local locator.
		for i := range 6 {
			name := fmt.Sprintf("warren-test-%d", i)
			require.NoError(t, livetest.CallAPI(t.Context(), c, func(*rabbithole.Client) (*http.Response, error) {
				return c.Management(t.Context(), overloadedNode).DeclareQueue("/", name, rabbithole.QueueSettings{
					Durable:   true,
					Arguments: map[string]any{"x-queue-type": "quorum", "x-queue-leader-locator": "client-local"},
				})
			}))
			t.Cleanup(func() {
				assert.NoError(t, livetest.CallAPI(context.Background(), c,
					func(api *rabbithole.Client) (*http.Response, error) {
						return api.DeleteQueue("/", name)
					}))
			})
		}
		runStartFix(t, c, waitForDiagnosis(t, c, "leaders-unbalanced"), "--all", c.Nodes()...)
		require.NoError(t, wait.Until(contextWithTimeout(t), time.Second, "leaders to be spread",
			func(ctx context.Context) error {
				status, err := doctor.Observe(ctx, c)
				for _, problem := range status.Problems() {
					if problem.Kind == "leaders-unbalanced" {
						err = fmt.Errorf("%s", problem)
					}
				}
				return err
			}))
	})
	t.Run("inconsistent membership", func(t *testing.T) {
		target := livetest.DeclareQuorumQueue(t, c)
		followers, err := c.Followers(t.Context(), target.VHost, target.Queue)
		require.NoError(t, err)
		follower, peer := followers[0], followers[1]
		// Remove the follower from the cluster while RabbitMQ is stopped on it, so that it still considers itself
		// a member.
		_, err = c.Run(t.Context(), follower.Container, "rabbitmqctl", "stop_app")
		require.NoError(t, err)
		_, err = c.Run(t.Context(), peer.Container, "rabbitmqctl", "forget_cluster_node", follower.NodeName)
		require.NoError(t, err)
		diagnosis := waitForDiagnosis(t, c, doctor.MembershipMismatch)
		assert.Contains(t, diagnosis.Summary, follower.Name)
		assert.NotContains(t, strings.Join(diagnosis.Fix, "\n"), "reset")
		runUpFix(t, c, diagnosis, follower)
		require.NoError(t, fault.HealAll(t.Context(), c)) // Resume anything that is still paused.
		livetest.WaitHealthy(t, c)
	})
}

func contextWithTimeout(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), livetest.RecoveryTimeout)
	t.Cleanup(cancel)
	return ctx
}

// waitForDiagnosis waits until the doctor makes the named diagnosis, and returns it. Nodes need a few
// seconds to detect a problem.
func waitForDiagnosis(t *testing.T, c *cluster.Cluster, name string) doctor.Diagnosis {
	t.Helper()
	var diagnosis doctor.Diagnosis
	require.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "the diagnosis",
		func(ctx context.Context) error {
			examination, err := doctor.Examine(ctx, c, fault.Leftovers)
			if err != nil {
				return err
			}
			var names []string
			for _, d := range doctor.Diagnose(examination) {
				if d.Name == name {
					diagnosis = d
					return nil
				}
				names = append(names, d.Name)
			}
			return fmt.Errorf("no diagnosis %q among %q", name, names)
		}))
	return diagnosis
}

// runDockerFixes runs the docker commands of a diagnosis. Other tests cover the pulumi and warren commands.
func runDockerFixes(t *testing.T, d doctor.Diagnosis) {
	t.Helper()
	for _, line := range d.Fix {
		if strings.HasPrefix(line, "docker ") {
			output, err := exec.CommandContext(t.Context(), "bash", "-c", line).CombinedOutput()
			require.NoError(t, err, "%s: %s", line, output)
		}
	}
}

// runStartFix requires the diagnosis to suggest `warren start` with the given argument, and then does the
// equivalent of that command.
func runStartFix(
	t *testing.T, c *cluster.Cluster, d doctor.Diagnosis, argument string, nodes ...topology.NodeOutput,
) {
	t.Helper()
	require.Contains(t, strings.Join(d.Fix, "\n"), "warren start "+argument)
	_, err := maintenance.Maintenance{Cluster: c, Progress: progress.To(t.Output())}.Start(t.Context(), nodes)
	require.NoError(t, err)
}

// runUpFix requires the diagnosis to suggest `warren up`, and then runs the jobs with which that command
// repairs a node. The tests on a shared stack cannot deploy.
func runUpFix(t *testing.T, c *cluster.Cluster, d doctor.Diagnosis, node topology.NodeOutput) {
	t.Helper()
	require.Contains(t, d.Fix, "warren up --stack "+c.Stack())
	for _, job := range []string{node.JoinJob, c.Outputs().ReconcileJob} {
		require.NoError(t, c.Start(t.Context(), job))
		status, err := c.DockerOf(job).WaitForExit(contextWithTimeout(t), job)
		require.NoError(t, err)
		require.Zero(t, status, job)
	}
}
