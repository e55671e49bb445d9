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

// TestProbeTellsCookiesApartWithoutShowingThem runs the probe as a container would.
func TestProbeTellsCookiesApartWithoutShowingThem(t *testing.T) {
	probe := func(nonce, cookie string) string {
		file := filepath.Join(t.TempDir(), "cookie")
		require.NoError(t, os.WriteFile(file, []byte(cookie), 0o600))
		output, err := exec.CommandContext(t.Context(), "bash", "-c", probeScript, file, nonce, "1", "2",
			"3").Output()
		if cookie != "" {
			require.NoError(t, err)
			assert.NotContains(t, string(output), "SECRET")
		}
		var found observe.Probe
		digest := parseProbe(string(output), &found)
		assert.Zero(t, found, "nothing listens")
		return digest
	}
	one := probe("a nonce", "SECRETCOOKIE")
	assert.Len(t, one, 64)
	assert.Equal(t, one, probe("a nonce", "SECRETCOOKIE\n"))
	assert.NotEqual(t, one, probe("a nonce", "SECRETCOOKIE2"))
	assert.NotEqual(t, one, probe("another nonce", "SECRETCOOKIE"))
	assert.Empty(t, probe("a nonce", ""))
}

func TestWhichPublishersGetNoConfirms(t *testing.T) {
	const publishes = `"message_stats":{"publish_details":{"rate":20}`
	const owed = `{"confirm":true,"message_stats":{"publish":1058,"confirm":930`
	for listed, want := range map[string]Publishers{
		owed + `}}`: {1, 1}, // it hangs
		owed + `},"messages_unconfirmed":9,"reductions_details":{"rate":7}}`: {1, 1}, // in flow control
		owed + `},"idle_since":"10:00"}`:                                     {},     // some were rejected
		owed + `},"reductions_details":{"rate":7}}`:                          {},     // and it consumes
		owed + `,"confirm_details":{"avg_rate":0.1}}}`:                       {},     // or is slow

		`{"confirm":true,` + publishes + `,"confirm_details":{"rate":19}}}`: {1, 0},
		`{"confirm":true,` + publishes + `}}`:                               {1, 1}, // its queue rejects
		`{"confirm":true,"messages_unconfirmed":1,"idle_since":"10:00"}`:    {1, 1}, // it waits
		`{"confirm":true,"messages_unconfirmed":50}`:                        {},     // it has just begun
		`{"confirm":true,"idle_since":"10:00"}`:                             {},
		`{"confirm":true,"message_stats":{"publish_details":{"rate":0.2}}}`: {},
		`{"confirm":false,` + publishes + `}}`:                              {},
	} {
		var c channel
		require.NoError(t, json.Unmarshal([]byte(listed), &c))
		assert.Equal(t, want, countPublishers([]channel{c}), listed)
	}
}

func TestProbeAsksTheAgent(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"phase":"running","reason":"a\nb","node":{"withoutQueues":true}}`)
	}))
	defer agent.Close()
	_, port, err := net.SplitHostPort(agent.Listener.Addr().String())
	require.NoError(t, err)
	// It fails for want of a cookie.
	output, _ := exec.CommandContext(t.Context(), "bash", "-c", probeScript, os.DevNull, "", port, "2",
		port).Output()
	var found observe.Probe
	parseProbe(string(output), &found)
	assert.True(t, found.VM)
	assert.False(t, found.AMQP)
	assert.True(t, found.WithoutQueues())
}
