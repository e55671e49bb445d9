package component

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func TestFailureNamesTheNodeAndShowsItsLog(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	docker := &enginetest.Fake{Logs: map[string]string{
		"warren-test-rabbit2": "bad_key is not a setting\nstopped\n",
	}}

	message := formatFailure(t.Context(), docker.Client(), "rabbit2 did not become a running member",
		cluster.ContainerName(cluster.Nodes[1]), cluster.JoinJobName(cluster.Nodes[1]))
	assert.Contains(t, message, "rabbit2 did not become a running member")
	assert.Contains(t, message, "    bad_key is not a setting\n    stopped\n")
	assert.Contains(t, message, "run `pulumi up` again")
	// The fake engine has no log for the join job, as if its container had been removed.
	assert.Contains(t, message, "The container warren-test-rabbit2-join no longer exists",
		"the message must say that the job's container was removed")
}

func TestRelevantLinesOfALog(t *testing.T) {
	var log strings.Builder
	log.WriteString("2026-11-23 03:57:59 [info] <0.1.0> starting\n")
	log.WriteString("2026-11-23 03:58:00 [error] <0.1.0> You've tried to set bad_key\n")
	log.WriteString("2026-11-23 03:58:00 [error] <0.1.0> \n\n")
	for i := range 100 {
		fmt.Fprintf(&log, "2026-11-23 03:58:01 [error] <0.1.0> consequence %d %s\n", i, strings.Repeat("x", 1000))
	}
	log.WriteString("stopped\n")

	lines := relevantLines(log.String())
	assert.Equal(t, "[error] You've tried to set bad_key", lines[0])
	assert.Contains(t, lines[1], "consequence 0 ")
	assert.Equal(t, "stopped", lines[len(lines)-1])
	// The excerpt consists of the first errors, one line with an ellipsis, and the last lines.
	assert.Len(t, lines, maxErrorLines+1+endLines)
	for _, line := range lines {
		// A line that was shortened ends with one extra character, an ellipsis.
		assert.LessOrEqual(t, len([]rune(line)), maxLineLength+1)
	}
	assert.Equal(t, []string{"only this"}, relevantLines("only this\n"))
}

func TestFailureWithoutALog(t *testing.T) {
	message := formatFailure(t.Context(), (&enginetest.Fake{
		Logs: map[string]string{"warren-test-rabbit1": ""},
		Handlers: map[string]http.HandlerFunc{
			"GET /containers/warren-test-rabbit1-join/logs": enginetest.RespondError(http.StatusBadGateway, "broken"),
		},
	}).Client(), "", "warren-test-rabbit1", "warren-test-rabbit1-join")
	assert.Contains(t, message, "The log of warren-test-rabbit1 is empty")
	assert.Contains(t, message, "The log of warren-test-rabbit1-join cannot be read")
}

func TestAMultilineErlangTermIsJoined(t *testing.T) {
	log := "[error] Failed to load: {badfile,\n[error]        {1,erl_parse,\n" +
		"[error]        \"syntax error\"}}\n[error]      a detail\n"
	assert.Equal(t, []string{`[error] Failed to load: {badfile, {1,erl_parse, "syntax error"}}`},
		relevantLines(log))
}
