package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/restore"
)

// A queue that was saved without messages gets no row in the table. If that applies to all queues, not even
// the table's heading is printed.
func TestAReportHasNoTableWithoutRows(t *testing.T) {
	var out strings.Builder
	require.NoError(t, printCounts(&out, make([]restore.Count, 2)))
	assert.Equal(t, "Saved without messages: 2 queues.\n", out.String())
}

// The table lists at most 50 of the 60 queues that were restored in full. A queue with a problem must be
// listed even though the table is already full.
func TestReportListsEveryQueueThatWasNotRestoredInFull(t *testing.T) {
	var counts []restore.Count
	for range 60 {
		counts = append(counts, restore.Count{Saved: 1, Restored: 1})
	}
	counts = append(counts, restore.Count{
		Queue: archive.Queue{QueueID: plan.QueueID{VHost: "/", Name: "retry"}, Type: plan.Classic},
		// Of the 10 saved messages, 1 was restored, 5 were dead-lettered and 3 were discarded, so 1 is missing.
		Saved: 10, Restored: 1, DeadLettered: 5, DeadLetteredTo: map[string]int{"work": 5}, Discarded: 3,
		Problems: []string{"1 is missing"},
	})
	var out strings.Builder
	require.NoError(t, (&options{}).printReport(&out, restore.Report{Counts: counts}))
	assert.Regexp(t, `/ +retry +classic +10 +1 +5 \(5 to work\) +3\n`, out.String())
	assert.Contains(t, out.String(), "not listed: 10 queues")
	assert.Contains(t, out.String(), `Problem with "retry" in /: 1 is missing.`)
}

// A busy queue can have another length in the archive than it had when the manifest was written.
func TestTheTotalOfAReportMatchesItsTable(t *testing.T) {
	queue := func(name string, messages int) archive.Queue {
		return archive.Queue{QueueID: plan.QueueID{VHost: "/", Name: name}, Type: plan.Quorum, Messages: messages}
	}
	report := restore.Report{
		Manifest: archive.Manifest{Queues: []archive.Queue{queue("busy", 1000), queue("idle", 335)}},
		Counts: []restore.Count{
			{Queue: queue("busy", 1000), Saved: 1048, Restored: 1048},
			{Queue: queue("idle", 335), Saved: 335, Restored: 335},
		},
	}
	var out strings.Builder
	require.NoError(t, (&options{}).printReport(&out, report))
	assert.Regexp(t, `busy +quorum +1048 `, out.String())
	assert.Contains(t, out.String(), "The archive contains 1383 messages in 2 queues")
	assert.Equal(t, 1335, report.Manifest.Messages(), "the manifest itself stays as it was written")
}
