package logs

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// engineLog encodes a log as the Docker engine sends it, with one frame for each part. A part consists of a
// timestamp, a space and the logged text.
func engineLog(t *testing.T, parts ...string) *bytes.Buffer {
	t.Helper()
	log := new(bytes.Buffer)
	for _, part := range parts {
		log.WriteString(enginetest.Frame(stdcopy.Stdout, part))
	}
	return log
}

// mergeAll merges sources. It returns their lines in the form "CONTAINER TEXT", and the error of each
// incomplete source, keyed by container name.
func mergeAll(t *testing.T, sources ...*source) (lines []string, failures map[string]string) {
	t.Helper()
	failures = map[string]string{}
	require.NoError(t, merge(sources, func(line Line) error {
		lines = append(lines, line.Container+" "+line.Text)
		return nil
	}, func(container string, err error) { failures[container] = err.Error() }))
	return lines, failures
}

func TestLinesAreInTheOrderOfTime(t *testing.T) {
	lines, failures := mergeAll(t,
		newSource(t.Context(), "rabbit1", engineLog(t,
			"2026-01-02T00:00:01.5Z one\n", "2026-01-02T00:00:03Z three\r\n")),
		newSource(t.Context(), "haproxy", engineLog(t,
			"2026-01-02T00:00:02.000000001Z two\n", "2026-01-02T00:00:04Z \n")),
		newSource(t.Context(), "rabbit2", engineLog(t)),
	)
	assert.Equal(t, []string{"rabbit1 one", "haproxy two", "rabbit1 three", "haproxy "}, lines)
	assert.Empty(t, failures)
}

// The Docker engine splits a long line into parts of 16 KiB, each with the same timestamp. The line must be
// reassembled even if a line from standard error arrives between its parts.
func TestLongLineIsReassembled(t *testing.T) {
	const partSize = 16 << 10
	// The line is a crash report of more than 1 MiB. It is full of timestamps, which must not be mistaken for
	// the start of a new line.
	report := `{"crash": "` + strings.Repeat("2026-01-02T00:00:01Z ", 1<<16) + `"}`
	log := new(bytes.Buffer)
	for rest := report + "\n"; rest != ""; rest = rest[min(partSize, len(rest)):] {
		log.Write(engineLog(t, "2026-01-02T00:00:01Z "+rest[:min(partSize, len(rest))]).Bytes())
		// Insert the warning once, after the first part.
		if log.Len() < 2*partSize {
			log.WriteString(enginetest.Frame(stdcopy.Stderr, "2026-01-02T00:00:02Z a warning\n"))
		}
	}
	// Two more lines have no final newline: one is interrupted by the next line, and one ends the log.
	log.Write(engineLog(t, "2026-01-02T00:00:03Z killed while it wr", "2026-01-02T00:00:04Z started\n",
		"2026-01-02T00:00:05Z no end").Bytes())
	lines, failures := mergeAll(t, newSource(t.Context(), "rabbit1", log))
	assert.Equal(t, []string{"rabbit1 a warning", "rabbit1 " + report, "rabbit1 killed while it wr",
		"rabbit1 started", "rabbit1 no end"}, lines)
	assert.Empty(t, failures)
}

// Three of the four logs fail after their first line, each in a different way. That first line must still
// be delivered, and the failure must be reported for the right container.
func TestALogThatEndsTooEarly(t *testing.T) {
	const line = "2026-01-02T00:00:01Z started\n"
	engineErrorLog := engineLog(t, line)
	engineErrorLog.WriteString(enginetest.Frame(stdcopy.Systemerr, "Error grabbing logs: invalid\n"))
	truncatedLog := io.MultiReader(engineLog(t, line), iotest.ErrReader(io.ErrUnexpectedEOF))
	lines, failures := mergeAll(t,
		newSource(t.Context(), "engine-error", engineErrorLog),
		newSource(t.Context(), "truncated", truncatedLog),
		newSource(t.Context(), "bad-timestamp", engineLog(t, line, "not-a-timestamp second line\n")),
		newSource(t.Context(), "complete", engineLog(t, line)),
	)
	assert.ElementsMatch(t, []string{
		"engine-error started", "truncated started", "bad-timestamp started", "complete started",
	}, lines)
	assert.Len(t, failures, 3)
	assert.Equal(t, "cannot read the rest of the log: "+
		"error from daemon in stream: Error grabbing logs: invalid", failures["engine-error"])
	assert.Contains(t, failures["truncated"], "unexpected EOF")
	// The first word of a line is parsed as its timestamp, so the error quotes that word.
	assert.Contains(t, failures["bad-timestamp"], `"not-a-timestamp"`)
}

func TestAnErrorEndsTheMerge(t *testing.T) {
	diskFullErr := errors.New("the disk is full")
	log := engineLog(t, "2026-01-02T00:00:01Z a\n", "2026-01-02T00:00:02Z b\n")
	assert.ErrorIs(t,
		merge([]*source{newSource(t.Context(), "rabbit1", log)}, func(Line) error { return diskFullErr }, nil),
		diskFullErr)
}

// A log request has no timeout, so it must not be sent to a host that is switched off.
func TestHostsThatAreOff(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1", Hosts: []topology.Host{{Name: "h1", Engine: "unix:///nosuch"}},
	})
	require.NoError(t, err)
	defer c.Close()
	failures := map[string]string{}
	// No line can be read, so the callback for lines is nil.
	require.NoError(t, Read(t.Context(), c, []string{"rabbit1", "haproxy"}, time.Now(), nil,
		func(container string, err error) { failures[container] = err.Error() }))
	const wantErr = "the Docker engine on its host does not respond"
	assert.Equal(t, map[string]string{"rabbit1": wantErr, "haproxy": wantErr}, failures)
}

func TestContainersOfAStack(t *testing.T) {
	stack, err := stackconfig.New("test", topology.Config{
		Monitoring: topology.MonitoringConfig{Enabled: true},
	})
	require.NoError(t, err)
	outputs := stack.Outputs(topology.Secrets{})
	// An empty node name selects the containers of the whole stack.
	all, err := Containers(outputs, "")
	require.NoError(t, err)
	// Three nodes, their three join jobs, the reconcile job, HAProxy and its config job, Prometheus and
	// Alertmanager.
	assert.Len(t, all, 3+3+1+2+2)

	nodeContainers, err := Containers(outputs, "rabbit2")
	require.NoError(t, err)
	assert.Equal(t, []string{"warren-test-rabbit2", "warren-test-rabbit2-join"}, nodeContainers)

	_, err = Containers(outputs, "rabbit9")
	assert.ErrorIs(t, err, cluster.ErrUnknownNode)
}
