package node

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/topology"
)

// sendPulse sends a pulse to the agent as a node does. A pulse is a node's periodic health report, encoded
// as JSON in a UDP datagram.
func sendPulse(t *testing.T, pulse string) {
	t.Helper()
	conn, err := net.Dial("udp4", fmt.Sprintf("127.0.0.1:%d", topology.AgentPort))
	require.NoError(t, err)
	defer conn.Close()
	// Ignore the error, because the write can fail until the agent is listening.
	_, _ = conn.Write([]byte(pulse))
}

func TestReadinessFollowsThePulses(t *testing.T) {
	a := New(plan.Desired{Self: "rabbit@rabbit1"}, "COOKIE", slog.New(slog.DiscardHandler))
	go a.receivePulses(t.Context())
	assert.Equal(t, stateReady, a.readiness().State, "a node is ready until its first pulse")

	// awaitState keeps sending a pulse until the node's readiness is want.
	awaitState := func(want readinessState, pulse string) {
		t.Helper()
		assert.Eventually(t, func() bool {
			sendPulse(t, pulse)
			return a.readiness().State == want
		}, 20*time.Second, 200*time.Millisecond)
	}
	// "present" is the number of members that the node is connected to, including itself, so 1 of 3 is a
	// minority. "lost" lists the node's Raft systems that are no longer running. "tickSeconds" is the node's
	// net_ticktime.
	awaitState(stateDown, `{"tickSeconds":60,"members":3,"present":1,"draining":false,"lost":[]}`)
	awaitState(stateReady, `{"tickSeconds":60,"members":3,"present":2,"draining":false,"lost":[]}`)
	awaitState(stateDrain, `{"tickSeconds":60,"members":3,"present":2,"draining":true,"lost":[]}`)
	sendPulse(t, "no pulse") // The agent must recover from an invalid pulse.
	awaitState(stateReady, `{"tickSeconds":60,"members":3,"present":2,"draining":false,"lost":[]}`)
	assert.False(t, a.status().Node.QueuesStopped)
	awaitState(stateDown, `{"tickSeconds":60,"members":3,"present":3,"draining":false,"lost":["quorum_queues"]}`)
	assert.True(t, a.status().Node.QueuesStopped,
		"the status for other agents must also report that the queues have stopped")
}

func TestStoppingNodeWaitsForLoadBalancers(t *testing.T) {
	a := New(plan.Desired{Self: "rabbit@rabbit1"}, "COOKIE", slog.New(slog.DiscardHandler))
	server := httptest.NewServer(a.handler())
	defer server.Close()
	// sendCheck sends an agent check, the request with which HAProxy polls the agent for the node's state.
	sendCheck := func() {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", topology.AgentCheckPath)
		require.NoError(t, err)
		_, _ = io.ReadAll(conn) // The handler records the check before it closes the connection.
	}
	sendCheck()
	a.store.setPhase(peer.Stopping, "")
	waitEnded := make(chan struct{})
	go func() {
		a.awaitLoadBalancers(t.Context())
		close(waitEnded)
	}()
	select {
	case <-waitEnded:
		t.Fatal("the wait ended before the load balancer had checked again")
	case <-time.After(200 * time.Millisecond):
	}
	sendCheck()
	<-waitEnded
	// Every load balancer must have been told to drain the node.
	assert.Zero(t, a.agentCheck.countUninformed(time.Now()))
}
