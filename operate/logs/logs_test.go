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

// engineLog encodes a log as the Docker engine sends it, with one frame for each part.
func engineLog(t *testing.T, parts ...string) *bytes.Buffer {
	t.Helper()
	log := new(bytes.Buffer)
	for _, part := range parts {
		log.WriteString(enginetest.Frame(stdcopy.Stdout, part))
	}
	return log
}

// mergeAll merges sources, and returns their lines and the error of each incomplete source.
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

// A long line is reassembled even if a line from the other stream arrives between its parts.
func TestLongLineIsReassembled(t *testing.T) {
	const partSize = 16 << 10
	report := `{"crash": "` + strings.Repeat("2026-01-02T00:00:01Z ", 1<<16) + `"}`
	log := new(bytes.Buffer)
	for rest := report + "\n"; rest != ""; rest = rest[min(partSize, len(rest)):] {
		log.Write(engineLog(t, "2026-01-02T00:00:01Z "+rest[:min(partSize, len(rest))]).Bytes())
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

func TestALogThatEndsTooEarly(t *testing.T) {
	const line = "2026-01-02T00:00:01Z one\n"
	damaged := engineLog(t, line)
	damaged.WriteString(enginetest.Frame(stdcopy.Systemerr, "Error grabbing logs: invalid\n"))
	lines, failures := mergeAll(t,
		newSource(t.Context(), "damaged", damaged),
		newSource(t.Context(), "cut", io.MultiReader(engineLog(t, line), iotest.ErrReader(io.ErrUnexpectedEOF))),
		newSource(t.Context(), "strange", engineLog(t, line, "no time at all\n")),
		newSource(t.Context(), "whole", engineLog(t, line)),
	)
	assert.ElementsMatch(t, []string{"damaged one", "cut one", "strange one", "whole one"}, lines)
	assert.Len(t, failures, 3)
	assert.Equal(t, "cannot read the rest of the log: "+
		"error from daemon in stream: Error grabbing logs: invalid", failures["damaged"])
	assert.Contains(t, failures["cut"], "unexpected EOF")
	assert.Contains(t, failures["strange"], `"no"`)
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
	require.NoError(t, Read(t.Context(), c, []string{"rabbit1", "haproxy"}, time.Now(), nil,
		func(container string, err error) { failures[container] = err.Error() }))
	const wantErr = "the Docker engine on its host does not respond"
	assert.Equal(t, map[string]string{"rabbit1": wantErr, "haproxy": wantErr}, failures)
}

func TestContainersOfAStack(t *testing.T) {
	config, err := stackconfig.New("test", topology.Config{
		Monitoring: topology.MonitoringConfig{Enabled: true},
	})
	require.NoError(t, err)
	outputs := config.Outputs(topology.Secrets{})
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
