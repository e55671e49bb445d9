package bench

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
	"warren/verify/traffic"
)

// A shell script stands in for the program in ./gorabbitmq. The script's producer exits after one message and
// must be restarted. The script's consumer keeps running until Close stops it.
func TestGoRabbitMQClientsAreRestartedAndStopped(t *testing.T) {
	recorder := history.NewRecorder("test", "p")
	const script = `#!/bin/sh
case $1 in
produce) echo "attempt $3"; echo "confirmed $3"; echo oops >&2; exit 3 ;;
consume) echo delivered p/1; exec sleep 60 ;;
esac`
	program := filepath.Join(t.TempDir(), "gorabbitmq")
	require.NoError(t, os.WriteFile(program, []byte(script), 0o700))
	processes := startGoRabbitMQClients(program, "q", []traffic.Path{{Name: "p"}}, recorder)
	assert.Eventually(t, func() bool {
		return recorder.Counts().Confirmed >= 2 && recorder.Counts().Delivered == 1
	},
		10*time.Second, 10*time.Millisecond)
	began := time.Now()
	assert.NoError(t, processes.Close(t.Context()))
	assert.Less(t, time.Since(began), 10*time.Second)

	h := recorder.History()
	assert.NotEqual(t, h.Publishes[0].ID, h.Publishes[1].ID, "a restarted producer must use new message IDs")
	exits := 0
	for _, e := range h.Events {
		if e.Subject == "producer p" && strings.Contains(e.Text, "exit status 3: oops") {
			exits++
		}
		assert.NotEqual(t, "consumer p", e.Subject, "a requested stop must not be recorded as an exit")
	}
	assert.Positive(t, exits)
}

// Unknown events and confirms without an attempt (p/9) are ignored. A message that failed (p/2) or has no
// result (p/3) has an unknown outcome.
func TestGoRabbitMQClientOutputIsRecorded(t *testing.T) {
	recorder := history.NewRecorder("test")
	processes := &goRabbitMQSupervisor{recorder: recorder}
	processes.record(strings.NewReader("attempt p/1\nnoise\nconfirmed p/1\nattempt p/2\nfailed p/2 connection "+
		"lost\nattempt p/3\nconfirmed p/9\ndelivered p/1\n"),
		"producer", "path")
	h := recorder.History()
	outcomes := map[string]history.Outcome{}
	for _, p := range h.Publishes {
		outcomes[p.ID] = p.Outcome
		assert.Equal(t, "path", p.Path)
	}
	assert.Equal(t, map[string]history.Outcome{"p/1": history.Confirmed, "p/2": history.Unknown,
		"p/3": history.Unknown}, outcomes)
	assert.Equal(t, "connection lost", h.Publishes[1].Error)
	assert.Len(t, h.Deliveries, 1)
}

// A placement selects the node that a client connects to first. In order, the leader parameter is the index
// of the node that leads the queue.
func TestPlacementSelectsFirstEndpoint(t *testing.T) {
	nodes := []string{"a", "b", "c"}
	assert.Equal(t, nodes, onFirstNode.order(nodes, 1))
	assert.Equal(t, []string{"b", "c", "a"}, onLeader.order(nodes, 1))
	assert.Equal(t, []string{"c", "a", "b"}, onFollower.order(nodes, 0))
	// Clients with different placements must not share a queue, or a path name in the history.
	assert.NotEqual(t, client{placement: onLeader}.queue("q"), client{placement: onFollower}.queue("q"))
	assert.NotEqual(t, client{placement: onLeader}.path("p"), client{placement: onFollower}.path("p"))
}
