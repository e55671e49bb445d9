package doctor

import (
	"encoding/json"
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

func TestCountPublishers(t *testing.T) {
	// In the table below, each key is a channel as the management API lists it, and each value is {Active,
	// Unconfirmed}: whether the channel counts as publishing with confirms, and whether it counts as receiving
	// none. The two constants are unterminated JSON fragments. publishRate is a publish rate of 20 messages
	// per second, and unconfirmedTotals is the start of a channel that has counted more publishes than
	// confirms.
	const publishRate = `"message_stats":{"publish_details":{"rate":20}`
	const unconfirmedTotals = `{"confirm":true,"message_stats":{"publish":1058,"confirm":930`
	for channelJSON, want := range map[string]Publishers{
		unconfirmedTotals + `}}`: {1, 1}, // blocked
		unconfirmedTotals + `},"messages_unconfirmed":9,"reductions_details":{"rate":7}}`: {1, 1}, // in flow control
		unconfirmedTotals + `},"idle_since":"10:00"}`:                                     {},     // some messages were rejected
		unconfirmedTotals + `},"reductions_details":{"rate":7}}`:                          {},     // some were rejected, and it is busy consuming
		unconfirmedTotals + `,"confirm_details":{"avg_rate":0.1}}}`:                       {},     // some were rejected, and it publishes slowly

		`{"confirm":true,` + publishRate + `,"confirm_details":{"rate":19}}}`: {1, 0},
		`{"confirm":true,` + publishRate + `}}`:                               {1, 1}, // the queue rejects messages
		`{"confirm":true,"messages_unconfirmed":1,"idle_since":"10:00"}`:      {1, 1}, // waiting for a confirm
		`{"confirm":true,"messages_unconfirmed":50}`:                          {},     // just started
		`{"confirm":true,"idle_since":"10:00"}`:                               {},
		`{"confirm":true,"message_stats":{"publish_details":{"rate":0.2}}}`:   {},
		`{"confirm":false,` + publishRate + `}}`:                              {},
	} {
		var c channel
		require.NoError(t, json.Unmarshal([]byte(channelJSON), &c))
		assert.Equal(t, want, countPublishers([]channel{c}), channelJSON)
	}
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
