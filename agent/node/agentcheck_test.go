package node

import (
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// ask asks as HAProxy does.
func ask(t *testing.T, address string) string {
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

func TestDeskAnswersInHAProxysWords(t *testing.T) {
	var verdict readiness
	desk := newAgentCheckHandler(func() readiness { return verdict })
	server := httptest.NewServer(desk)
	defer server.Close()
	address := server.Listener.Addr().String()
	for _, c := range []struct {
		verdict readiness
		answer  string
	}{
		{readiness{State: stateReady}, "ready up\n"},
		{readiness{stateDrain, "it was told to stop"}, "drain up #it was told to stop\n"},
		{readiness{stateDown, "no majority"}, "ready down #no majority\n"},
	} {
		verdict = c.verdict
		assert.Equal(t, c.answer, ask(t, address))
	}
}

func TestDeskKnowsWhoHasBeenTold(t *testing.T) {
	desk := newAgentCheckHandler(nil)
	now := time.Now()
	assert.Zero(t, desk.Unaware(stateDrain, now), "nobody asks")
	desk.note("192.0.2.1:4000", stateReady, now)
	desk.note("192.0.2.2:4000", stateReady, now)
	assert.Equal(t, 2, desk.Unaware(stateDrain, now))
	desk.note("192.0.2.1:4001", stateDrain, now)
	assert.Equal(t, 1, desk.Unaware(stateDrain, now))
	assert.Equal(t, 1, desk.Unaware(stateDrain, now.Add(balancerTimeout)))
	assert.Zero(t, desk.Unaware(stateDrain, now.Add(balancerTimeout+time.Millisecond)),
		"who asks no more is not waited for")
}
