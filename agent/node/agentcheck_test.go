package node

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// sendAgentCheck sends an agent check, HAProxy's request for the state of a server, and returns the
// response.
func sendAgentCheck(t *testing.T, address string) string {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer conn.Close()
	_, err = fmt.Fprint(conn, "GET /verdict HTTP/1.0\r\n\r\n")
	require.NoError(t, err)
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	return string(answer)
}

func TestAgentCheckResponses(t *testing.T) {
	var result readiness
	handler := newAgentCheckHandler(func() readiness { return result })
	server := httptest.NewServer(handler)
	defer server.Close()
	address := server.Listener.Addr().String()
	// In a response, the first word says whether the node gets new clients ("ready" or "drain"), and the
	// second whether it keeps its existing clients ("up" or "down"). The text after "#" is the reason.
	for _, c := range []struct {
		readiness readiness
		answer    string
	}{
		{readiness{State: stateReady}, "ready up\n"},
		{readiness{stateDrain, "the node is stopping"}, "drain up #the node is stopping\n"},
		{readiness{stateDown, "no majority"}, "ready down #no majority\n"},
	} {
		result = c.readiness
		assert.Equal(t, c.answer, sendAgentCheck(t, address))
	}
}

// A node stops offering to take over at the first sign of a problem, before it is marked as down itself.
func TestTakeoverStatus(t *testing.T) {
	const yes, no, silent = http.StatusOK, http.StatusServiceUnavailable, http.StatusGatewayTimeout
	for name, c := range map[string]struct {
		change func(*healthState)
		want   int
	}{
		"healthy":                   {func(*healthState) {}, yes},
		"one member is missing":     {func(s *healthState) { s.Pulse.Present = 2 }, yes},
		"a late pulse":              {func(s *healthState) { s.Silence = 2 * time.Second }, yes},
		"no pulse yet":              {func(s *healthState) { s.Pulse = nil }, no},
		"RabbitMQ is stopped":       {func(s *healthState) { s.Pulse.Members, s.Pulse.Present = 0, 0 }, no},
		"one pulse from a minority": {func(s *healthState) { s.Pulse.Present = 1 }, no},
		"Raft has just stopped":     {func(s *healthState) { s.Pulse.StoppedRaftSystems = []string{"x"} }, no},
		"stopping":                  {func(s *healthState) { s.Stopping = true }, no},
		"drained":                   {func(s *healthState) { s.Pulse.Draining = true }, no},
		"half of the timeout":       {func(s *healthState) { s.Silence = 3 * time.Second }, no},
		"a failed probe":            {func(s *healthState) { s.ProbeFailed = true }, silent},
	} {
		state := healthy()
		c.change(&state)
		assert.Equal(t, c.want, takeoverStatus(state), name)
	}
}

// countUninformed returns the number of load balancers that have not yet been told a given state of the
// node. A load balancer is identified by its IP address, whatever its port. It is no longer counted once it
// has sent no check for balancerTimeout.
func TestAgentCheckTracksLoadBalancers(t *testing.T) {
	handler := newAgentCheckHandler(nil)
	now := time.Now()
	assert.Zero(t, handler.countUninformed(now), "no load balancer has sent a check")
	handler.recordResponse("192.0.2.1:4000", stateReady, now)
	handler.recordResponse("192.0.2.2:4000", stateReady, now)
	assert.Equal(t, 2, handler.countUninformed(now))
	handler.recordResponse("192.0.2.1:4001", stateDrain, now)
	assert.Equal(t, 1, handler.countUninformed(now))
	assert.Equal(t, 1, handler.countUninformed(now.Add(balancerTimeout)))
	assert.Zero(t, handler.countUninformed(now.Add(balancerTimeout+time.Millisecond)),
		"a load balancer that has stopped checking must not be waited for")
}
