package doctor

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

// The test runs the probe script locally, with the same command line as in a container.
func TestProbeDistinguishesCookiesWithoutRevealingThem(t *testing.T) {
	// probe returns the digest that the script prints for a cookie. The nonce is the digest's salt. The
	// arguments 1, 2 and 3 are ports on which nothing listens.
	probe := func(nonce, cookie string) string {
		file := filepath.Join(t.TempDir(), "cookie")
		require.NoError(t, os.WriteFile(file, []byte(cookie), 0o600))
		output, err := exec.CommandContext(t.Context(), "bash", "-c", probeScript, file, nonce, "1", "2",
			"3").Output()
		if cookie != "" {
			require.NoError(t, err)
			assert.NotContains(t, string(output), "SECRET")
		}
		var result observe.Probe
		digest := parseProbe(string(output), &result)
		assert.Zero(t, result, "no port is listening")
		return digest
	}
	digest := probe("a nonce", "SECRETCOOKIE")
	assert.Len(t, digest, 64)
	assert.Equal(t, digest, probe("a nonce", "SECRETCOOKIE\n"))
	assert.NotEqual(t, digest, probe("a nonce", "SECRETCOOKIE2"))
	assert.NotEqual(t, digest, probe("another nonce", "SECRETCOOKIE"))
	assert.Empty(t, probe("a nonce", ""))
}

func TestQueuesThatComeAndGoAreNotAccused(t *testing.T) {
	withQueues := func(leaders map[string]string) Status {
		fixture := healthyStatus()
		template := fixture.Queues[0]
		fixture.Queues = nil
		for name, leader := range leaders {
			template.Name, template.Leader = name, leader
			fixture.Queues = append(fixture.Queues, template)
		}
		return fixture.observedStatus()
	}
	first := withQueues(map[string]string{"being declared": "", "being deleted": "", "broken": ""})
	later := withQueues(map[string]string{"being declared": "rabbit@rabbit1", "broken": "", "new": ""})
	settled := first.settle(first.failedQueues(), later)
	assert.Equal(t, map[plan.QueueID]bool{{VHost: "/", Name: "broken"}: true}, settled.failedQueues())

	later = Status{QueuesError: "no node answers"}
	assert.Len(t, first.settle(first.failedQueues(), later).Queues, 3)
}

func TestAgentsCorrectTheListOfQueues(t *testing.T) {
	status := healthyStatus().observedStatus()
	for i := range status.Queues[0].Replicas {
		status.Queues[0].Replicas[i].Voter = plan.Maybe[bool]{} // The list does not show voters.
	}
	status.Nodes[2].Agent = &peer.Status{Node: &peer.Node{
		Problems: []peer.Problem{{Kind: peer.ReplicaStopped, VHost: "/", Name: "ha_queue"}},
	}}
	status.setState(status.state, nil)
	assert.Equal(t, []plan.NodeName{"rabbit@rabbit3"}, status.Queues[0].Offline())
	assert.False(t, status.Healthy())
}

func TestCountsComeFromTheLeader(t *testing.T) {
	status := healthyStatus().observedStatus()
	for i, n := range status.Nodes {
		counts, err := rabbitmq.ParseQueueCounts(fmt.Sprintf(`HTTP/1.1 200 OK
# TYPE rabbitmq_detailed_queue_messages gauge
rabbitmq_detailed_queue_messages{vhost="/",queue="ha_queue"} 10%d
rabbitmq_detailed_queue_messages_unacked{vhost="/",queue="ha_queue"} 40
rabbitmq_detailed_queue_consumers{vhost="/",queue="ha_queue"} 2
`, i))
		require.NoError(t, err)
		status.addCounts(n, counts)
	}
	q := status.Queues[0]
	assert.Equal(t, []plan.Maybe[int]{plan.Known(100), plan.Known(40), plan.Known(2)},
		[]plan.Maybe[int]{q.Messages, q.Unacknowledged, q.Consumers})
}

func TestProbeQueriesTheAgent(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"phase":"running","reason":"a\nb","node":{"withoutQueues":true}}`)
	}))
	defer agent.Close()
	_, port, err := net.SplitHostPort(agent.Listener.Addr().String())
	require.NoError(t, err)
	// The script's arguments are the cookie file, the nonce, the distribution port, the AMQP port and the
	// agent's port. The agent's port also stands in for the distribution port, and nothing listens on the AMQP
	// port, 2. The script exits with an error because there is no cookie, but it still prints the other lines.
	output, _ := exec.CommandContext(t.Context(), "bash", "-c", probeScript, os.DevNull, "", port, "2",
		port).Output()
	var result observe.Probe
	parseProbe(string(output), &result)
	assert.True(t, result.VM)
	assert.False(t, result.AMQP)
	assert.True(t, result.QueuesStopped())
}
