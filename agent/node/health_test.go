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

// pulse sends a pulse as a node does.
func pulse(t *testing.T, text string) {
	t.Helper()
	conn, err := net.Dial("udp4", fmt.Sprintf("127.0.0.1:%d", topology.AgentPort))
	require.NoError(t, err)
	defer conn.Close()
	_, _ = conn.Write([]byte(text)) // refused as long as nobody listens
}

func TestReadinessFollowsThePulses(t *testing.T) {
	a := New(plan.Desired{Self: "rabbit@rabbit1"}, "COOKIE", slog.New(slog.DiscardHandler))
	go a.listen(t.Context())
	assert.Equal(t, stateReady, a.readiness().State, "nothing is known yet")

	becomes := func(want readinessState, text string) {
		t.Helper()
		assert.Eventually(t, func() bool {
			pulse(t, text)
			return a.readiness().State == want
		}, 20*time.Second, 200*time.Millisecond)
	}
	becomes(stateDown, `{"tickSeconds":60,"members":3,"present":1,"draining":false,"lost":[]}`)
	becomes(stateReady, `{"tickSeconds":60,"members":3,"present":2,"draining":false,"lost":[]}`)
	becomes(stateDrain, `{"tickSeconds":60,"members":3,"present":2,"draining":true,"lost":[]}`)
	pulse(t, "no pulse") // the agent listens again after that
	becomes(stateReady, `{"tickSeconds":60,"members":3,"present":2,"draining":false,"lost":[]}`)
	assert.False(t, a.status().Node.WithoutQueues)
	becomes(stateDown, `{"tickSeconds":60,"members":3,"present":3,"draining":false,"lost":["quorum_queues"]}`)
	assert.True(t, a.status().Node.WithoutQueues, "others are told, too")
}

func TestANodeThatStopsWaitsForTheLoadBalancersToKnow(t *testing.T) {
	a := New(plan.Desired{Self: "rabbit@rabbit1"}, "COOKIE", slog.New(slog.DiscardHandler))
	server := httptest.NewServer(a.handler())
	defer server.Close()
	ask := func() {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", topology.AgentCheckPath)
		require.NoError(t, err)
		_, _ = io.ReadAll(conn) // the handler takes note before it closes the connection
	}
	ask()
	a.store.set(peer.Stopping, "")
	known := make(chan struct{})
	go func() { a.awaitLoadBalancers(t.Context()); close(known) }()
	select {
	case <-known:
		t.Fatal("nobody has asked since")
	case <-time.After(200 * time.Millisecond):
	}
	ask()
	<-known
	assert.Zero(t, a.agentCheck.Unaware(stateDrain, time.Now()))
}
