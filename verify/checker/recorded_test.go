package checker

import (
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
)

// reportsDir is a directory of reports written by TestWorkloads (see WARREN_TEST_REPORT). If it is set, the
// histories in testdata are regenerated from these reports.
var reportsDir = flag.String("record", "", "regenerate testdata from the reports in this `directory`")

// maxRecordedMessages is the approximate number of messages from each run that are kept in testdata.
const maxRecordedMessages = 600

// downsample returns a history with fewer messages. The guarantees for individual messages also hold for
// any subset of them. Messages are kept in groups of four consecutive IDs, because the priorities workload
// gives every fourth message a priority, and that proportion must be preserved.
func downsample(h history.History) history.History {
	stride := max(1, len(h.Publishes)/maxRecordedMessages)
	shouldKeep := func(id string) bool {
		n, err := strconv.Atoi(id[strings.LastIndexByte(id, '/')+1:])
		return err != nil || n/4%stride == 0
	}
	full := h
	h.Publishes, h.Deliveries = nil, nil
	for _, p := range full.Publishes {
		if shouldKeep(p.ID) {
			h.Publishes = append(h.Publishes, p)
		}
	}
	for _, d := range full.Deliveries {
		if shouldKeep(d.ID) {
			h.Deliveries = append(h.Deliveries, d)
		}
	}
	return h
}

// Histories from real clusters must still pass, as they did when they were recorded. Each history is one
// workload under the "leader-killed" fault.
func TestRecordedHistories(t *testing.T) {
	const dir = "testdata"
	if *reportsDir != "" {
		reports, err := filepath.Glob(filepath.Join(*reportsDir, "*", "history.jsonl.gz"))
		require.NoError(t, err)
		for _, file := range reports {
			h, err := history.Load(file)
			require.NoError(t, err)
			name := filepath.Base(filepath.Dir(file)) + ".jsonl.gz"
			require.NoError(t, downsample(h).Save(filepath.Join(dir, name)))
		}
	}
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(file.Name(), func(t *testing.T) {
			h, err := history.Load(filepath.Join(dir, file.Name()))
			require.NoError(t, err)
			result := Check(h, nil)
			assert.Empty(t, result.Violations)
			assert.Greater(t, result.Confirmed, 100, "the history has too few confirmed messages")

			// The same run must fail if its last message is lost.
			last := h.Publishes[len(h.Publishes)-1].ID
			var remaining []history.Delivery
			for _, d := range h.Deliveries {
				if d.ID != last {
					remaining = append(remaining, d)
				}
			}
			h.Deliveries = remaining
			assert.Contains(t, kinds(Check(h, nil)), Lost)
		})
	}
}
