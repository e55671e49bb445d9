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

// sent is a log as the engine sends it, each part by itself.
func sent(t *testing.T, parts ...string) *bytes.Buffer {
	t.Helper()
	log := new(bytes.Buffer)
	for _, part := range parts {
		log.WriteString(enginetest.Frame(stdcopy.Stdout, part))
	}
	return log
}

// merged are the lines of sources, in their order, and what is missing.
func merged(t *testing.T, sources ...*source) (lines []string, missing map[string]string) {
	t.Helper()
	missing = map[string]string{}
	require.NoError(t, merge(sources, func(line Line) error {
		lines = append(lines, line.Container+" "+line.Text)
		return nil
	}, func(container string, err error) { missing[container] = err.Error() }))
	return lines, missing
}

func TestLinesAreInTheOrderOfTime(t *testing.T) {
	lines, missing := merged(t,
		read(t.Context(), "rabbit1", sent(t,
			"2026-01-02T00:00:01.5Z one\n", "2026-01-02T00:00:03Z three\r\n")),
		read(t.Context(), "haproxy", sent(t,
			"2026-01-02T00:00:02.000000001Z two\n", "2026-01-02T00:00:04Z \n")),
		read(t.Context(), "rabbit2", sent(t)),
	)
	assert.Equal(t, []string{"rabbit1 one", "haproxy two", "rabbit1 three", "haproxy "}, lines)
	assert.Empty(t, missing)
}

// TestALongLineIsWhole although the engine keeps it in parts, and a line of the other stream comes between.
func TestALongLineIsWhole(t *testing.T) {
	const part = 16 << 10
	report := `{"crash": "` + strings.Repeat("2026-01-02T00:00:01Z ", 1<<16) + `"}`
	log := new(bytes.Buffer)
	for rest := report + "\n"; rest != ""; rest = rest[min(part, len(rest)):] {
		log.Write(sent(t, "2026-01-02T00:00:01Z "+rest[:min(part, len(rest))]).Bytes())
		if log.Len() < 2*part {
			log.WriteString(enginetest.Frame(stdcopy.Stderr, "2026-01-02T00:00:02Z a warning\n"))
		}
	}
	log.Write(sent(t, "2026-01-02T00:00:03Z killed while it wr", "2026-01-02T00:00:04Z started\n",
		"2026-01-02T00:00:05Z no end").Bytes())
	lines, missing := merged(t, read(t.Context(), "rabbit1", log))
	assert.Equal(t, []string{"rabbit1 a warning", "rabbit1 " + report, "rabbit1 killed while it wr",
		"rabbit1 started", "rabbit1 no end"}, lines)
	assert.Empty(t, missing)
}

func TestALogThatEndsTooEarly(t *testing.T) {
	const line = "2026-01-02T00:00:01Z one\n"
	damaged := sent(t, line)
	damaged.WriteString(enginetest.Frame(stdcopy.Systemerr, "Error grabbing logs: invalid\n"))
	lines, missing := merged(t,
		read(t.Context(), "damaged", damaged),
		read(t.Context(), "cut", io.MultiReader(sent(t, line), iotest.ErrReader(io.ErrUnexpectedEOF))),
		read(t.Context(), "strange", sent(t, line, "no time at all\n")),
		read(t.Context(), "whole", sent(t, line)),
	)
	assert.ElementsMatch(t, []string{"damaged one", "cut one", "strange one", "whole one"}, lines)
	assert.Len(t, missing, 3)
	assert.Equal(t, "the rest of its log can't be read: "+
		"error from daemon in stream: Error grabbing logs: invalid", missing["damaged"])
	assert.Contains(t, missing["cut"], "unexpected EOF")
	assert.Contains(t, missing["strange"], `"no"`)
}

func TestAnErrorEndsTheMerge(t *testing.T) {
	full := errors.New("the disk is full")
	log := sent(t, "2026-01-02T00:00:01Z a\n", "2026-01-02T00:00:02Z b\n")
	assert.ErrorIs(t, merge([]*source{read(t.Context(), "rabbit1", log)}, func(Line) error { return full }, nil),
		full)
}

// A request for a log has no limit of time, so that a host which is off is not asked for any.
func TestHostsThatAreOff(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1", Hosts: []topology.Host{{Name: "h1", Engine: "unix:///nosuch"}},
	})
	require.NoError(t, err)
	defer c.Close()
	told := map[string]string{}
	require.NoError(t, Read(t.Context(), c, []string{"rabbit1", "haproxy"}, time.Now(), nil,
		func(container string, err error) { told[container] = err.Error() }))
	const off = "the engine of its host does not answer"
	assert.Equal(t, map[string]string{"rabbit1": off, "haproxy": off}, told)
}

func TestContainersOfAStack(t *testing.T) {
	cluster3, err := stackconfig.New("test", topology.Config{
		Monitoring: topology.MonitoringConfig{Enabled: true},
	})
	require.NoError(t, err)
	outputs := cluster3.Outputs(topology.Secrets{})
	all, err := Containers(outputs, "")
	require.NoError(t, err)
	assert.Len(t, all, 3+3+1+2+2)

	one, err := Containers(outputs, "rabbit2")
	require.NoError(t, err)
	assert.Equal(t, []string{"warren-test-rabbit2", "warren-test-rabbit2-join"}, one)

	_, err = Containers(outputs, "rabbit9")
	assert.ErrorIs(t, err, cluster.ErrUnknownNode)
}
