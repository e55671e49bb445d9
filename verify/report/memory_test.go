package report

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMemoryIsPlotted(t *testing.T) {
	run := Run{Stack: "dev", Started: time.Now()}
	pageWithoutMemory, err := renderHTML(run)
	require.NoError(t, err)
	assert.NotContains(t, string(pageWithoutMemory), "<h2>Memory</h2>")

	// The name "rabbit<1>" tests HTML escaping. "harness" is the report's name for the process that runs the
	// test clients. It gets no samples here.
	run.Memory = []Memory{{Name: "rabbit<1>"}, {Name: "harness"}}
	for i := range 5000 {
		offset := time.Duration(i) * time.Second
		run.Memory[0].Samples = append(run.Memory[0].Samples, MemoryUsage{At: offset, Bytes: 300 << 20})
	}
	run.Problems = []string{"The memory of harness grew."}
	run.Notes = []string{"The memory of rabbit2 was not checked."}
	page, err := renderHTML(run)
	require.NoError(t, err)
	text := string(page)
	assert.Contains(t, text, "<h2>Memory</h2>")
	assert.Contains(t, text, "The memory of harness grew.")
	assert.Contains(t, text, "The memory of rabbit2 was not checked.")
	var printed strings.Builder
	require.NoError(t, Print(&printed, run))
	assert.Contains(t, printed.String(), "The memory of rabbit2 was not checked.")
	assert.Contains(t, text, "rabbit&lt;1&gt;")
	assert.NotContains(t, text, "rabbit<1>")
	assert.Equal(t, 1, strings.Count(text, "<polyline"), "a series without samples is not drawn")
	assert.Equal(t, Failed, run.Status(), "a run-level problem fails the run")
	_, points, found := strings.Cut(text, `points="`)
	require.True(t, found)
	points, _, _ = strings.Cut(points, `">`)
	// Each point is written as "x,y". downsample reduces the 5000 samples to at most 1000.
	assert.Less(t, strings.Count(points, ","), 1100, "no more points than a screen can show")
}

func TestDownsampleKeepsThePeaks(t *testing.T) {
	var samples []MemoryUsage
	for i := range 3000 {
		samples = append(samples, MemoryUsage{At: time.Duration(i), Bytes: 1})
	}
	samples[1234].Bytes = 99
	kept := downsample(samples)
	assert.LessOrEqual(t, len(kept), 1000)
	assert.Contains(t, kept, samples[1234])
}
