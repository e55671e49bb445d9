package restore

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/messages"
)

// savedQueue returns a queue on the node rabbit1 whose log ends at the given index, and which had count
// messages at that index.
func savedQueue(kind plan.QueueType, index int64, count int) archive.Queue {
	// The 1 is the Raft term.
	q := archive.Queue{
		QueueID: plan.QueueID{VHost: "/", Name: "q"}, Node: "rabbit@rabbit1", Messages: count,
		Position: archive.Position{Term: 1, Index: index},
	}
	q.Type = kind
	q.CountedAt = index
	return q
}

// A replica in the archive may have fewer messages than the manifest lists. That is only acceptable if
// something explains the difference, such as later log entries, the count at a clean shutdown, or a
// stream's retention. The arguments of savedQueue are the type, the last log index and the message count.
func TestFewerMessagesThanInTheManifestNeedEvidence(t *testing.T) {
	quorum := savedQueue(plan.Quorum, 10, 5)
	classic := savedQueue(plan.Classic, 0, 5)
	stream := savedQueue(plan.Stream, 10, 5)
	for name, test := range map[string]struct {
		// listed is the queue as the manifest lists it, and found is the replica in the archive.
		listed archive.Queue
		found  sandbox.Replica
		// note and problem are substrings of the expected note and problem. Empty means that none is required.
		note, problem string
	}{
		"same count":   {quorum, sandbox.Replica{Queue: quorum}, "", ""},
		"more arrived": {quorum, sandbox.Replica{Queue: savedQueue(plan.Quorum, 12, 7)}, "", ""},
		"later entries": {quorum, sandbox.Replica{Queue: savedQueue(plan.Quorum, 12, 1)},
			"up to index 12 removed 4",
			""},
		"no later entries": {quorum, sandbox.Replica{Queue: savedQueue(plan.Quorum, 10, 4)}, "",
			"1 of them are missing"},
		"behind": {quorum, sandbox.Replica{Queue: savedQueue(plan.Quorum, 9, 5)}, "", "behind"},
		"clean shutdown": {
			classic, sandbox.Replica{Queue: savedQueue(plan.Classic, 0, 3), CountAtShutdown: new(3)},
			"exactly 3 were left",
			"",
		},
		"fewer than at shutdown": {
			classic, sandbox.Replica{Queue: savedQueue(plan.Classic, 0, 6), CountAtShutdown: new(7)}, "",
			"it had 7 messages",
		},
		"no clean shutdown": {classic, sandbox.Replica{Queue: savedQueue(plan.Classic, 0, 3)}, "",
			"2 of them are missing"},
		"retention": {
			stream, sandbox.Replica{Queue: savedQueue(plan.Stream, 10, 2), HasRetention: true}, "first offset to 8",
			"",
		},
		"no retention": {stream, sandbox.Replica{Queue: savedQueue(plan.Stream, 12, 2)}, "",
			"3 of them are missing"},
	} {
		// Held means that the queue's messages are restored from this replica.
		test.found.Held = true
		report := Report{Manifest: archive.Manifest{Queues: []archive.Queue{test.listed}}}
		report.addNode("rabbit1", sandbox.Survey{Queues: []sandbox.Replica{test.found}})
		require.Len(t, report.Counts, 1, name)
		count := report.Counts[0]
		assert.Equal(t, test.found.Messages, count.Saved, name)
		assert.Contains(t, strings.Join(count.Notes, ""), test.note, name)
		assert.Contains(t, strings.Join(count.Problems, ""), test.problem, name)
		assert.Equal(t, test.problem == "", report.Err() == nil, name)
	}
}

func TestAMissingQueueOrADroppedMessageFailsTheReport(t *testing.T) {
	q := savedQueue(plan.Quorum, 10, 5)
	report := Report{Manifest: archive.Manifest{Queues: []archive.Queue{q}}}
	// The replica is not marked as Held, so the queue's messages are not restored from it, and no other node
	// has them.
	report.addNode("rabbit1", sandbox.Survey{Queues: []sandbox.Replica{{Queue: q}}})
	assert.ErrorContains(t, report.Err(), `"q" in /`)

	report = Report{}
	report.addNode("rabbit1", sandbox.Survey{Dropped: 2})
	assert.ErrorContains(t, report.Err(), "dropped 2 messages")
}

func TestAQueueThatWasDeclaredDuringTheBackupIsCounted(t *testing.T) {
	var report Report
	report.addNode("rabbit1", sandbox.Survey{Queues: []sandbox.Replica{{Queue: savedQueue(plan.Quorum, 10, 5),
		Held: true}}})
	require.Len(t, report.Counts, 1)
	assert.Equal(t, 5, report.Counts[0].Saved)
}

func TestEverySavedMessageMustBeAccountedFor(t *testing.T) {
	for name, test := range map[string]struct {
		count   Count
		problem string
	}{
		"restored":         {Count{Restored: 10}, ""},
		"all outcomes":     {Count{Restored: 1, DeadLettered: 2, Discarded: 3, HandledEarlier: 4}, ""},
		"a duplicate":      {Count{Restored: 11}, ""},
		"one is missing":   {Count{Restored: 4, DeadLettered: 5}, "1 of the saved messages did not arrive"},
		"some are waiting": {Count{Restored: 4, Waiting: 6}, "still waiting in the virtual host v: it is full"},
	} {
		test.count.Queue = savedQueue(plan.Quorum, 1, 10)
		test.count.Saved = 10
		r := checkpoint{Report: Report{Counts: []Count{test.count}}, VHost: "v"}
		report := r.finalReport(map[plan.QueueID]string{test.count.QueueID: "it is full"})
		assert.Contains(t, strings.Join(report.Counts[0].Problems, ""), test.problem, name)
		assert.Equal(t, test.problem == "", report.Err() == nil, name)
		assert.Empty(t, r.Report.Counts[0].Problems, "%s: problems must not be stored in the checkpoint", name)
	}
}

// The horizon is the time by which the restored cluster must be complete, because messages that stayed in
// their queues can expire after it. RabbitMQ loses an expired message if its dead-letter target is not
// running yet. If the cluster is deployed after the horizon, the report must therefore fail.
func TestADeploymentAfterTheHorizonFailsTheQueuesThatExpire(t *testing.T) {
	q := sandbox.Replica{Queue: savedQueue(plan.Quorum, 1, 10), Held: true, Expiring: true}
	r := checkpoint{Horizon: time.Now()}
	r.Report.addNode("rabbit1", sandbox.Survey{Queues: []sandbox.Replica{q}})
	r.recordSealed([]sandbox.Replica{q}, []sandbox.Replica{q}, true)
	r.CompletedAt = r.Horizon.Add(-time.Second)
	assert.NoError(t, r.finalReport(nil).Err())
	r.CompletedAt = r.Horizon.Add(time.Second)
	assert.Error(t, r.finalReport(nil).Err())
}

// A dead-letter target that disappears during a restore fails the restore, whatever happened to the messages
// that have left the holding queue. Messages that are still waiting are safe.
func TestAMissingDeadLetterTargetFailsTheRestore(t *testing.T) {
	retry := plan.QueueID{VHost: "/", Name: "retry"}
	work := plan.QueueID{VHost: "/", Name: "work"}
	audit := plan.QueueID{VHost: "/", Name: "audit"}
	for name, count := range map[string]Count{
		"waiting":               {Waiting: 1},
		"restored":              {Restored: 1},
		"discarded":             {Discarded: 1},
		"sent to the target":    {DeadLettered: 1, DeadLetteredTo: map[string]int{work.Name: 1}},
		"sent to another queue": {DeadLettered: 1, DeadLetteredTo: map[string]int{audit.Name: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			count.QueueID = retry
			r := checkpoint{
				HeldQueues: []heldQueue{{QueueID: retry, DeadLetterTargets: []string{audit.Name, work.Name}}},
				Report: Report{Counts: []Count{
					count, {Queue: archive.Queue{QueueID: work}}, {Queue: archive.Queue{QueueID: audit}},
				}},
			}
			r.reportMissingQueues(map[plan.QueueID]bool{retry: true, audit: true, work: true})
			require.NoError(t, r.Report.Err())

			r.reportMissingQueues(map[plan.QueueID]bool{retry: true, audit: true})
			problems := r.Report.count(retry).Problems
			if count.Waiting > 0 {
				assert.Empty(t, problems)
				return
			}
			require.Len(t, problems, 1)
			assert.Contains(t, problems[0], `target "work" expired`)
		})
	}
}

func TestAResumedRestoreKeepsTheRecordedTargets(t *testing.T) {
	retry := plan.QueueID{VHost: "/", Name: "retry"}
	r := checkpoint{HeldQueues: []heldQueue{{QueueID: retry}}}
	r.recordCompletion(map[plan.QueueID][]string{retry: {"audit", "work"}})
	completedAt := r.CompletedAt
	require.False(t, completedAt.IsZero())

	r.recordCompletion(map[plan.QueueID][]string{retry: {"audit"}})
	assert.Equal(t, []string{"audit", "work"}, r.HeldQueues[0].DeadLetterTargets)
	assert.Equal(t, completedAt, r.CompletedAt)
}

func TestCheckpointSurvivesJSONRoundTrip(t *testing.T) {
	q := savedQueue(plan.Classic, 0, 10)
	original := checkpoint{
		Report:     Report{Counts: []Count{{Queue: q, Saved: 10, Waiting: 10}}},
		HeldQueues: []heldQueue{{QueueID: q.QueueID}},
	}
	result := messages.Result{Moved: 1, DeadLettered: 3, DeadLetteredTo: map[string]int{"work": 3}, Discarded: 1}
	original.Report.count(q.QueueID).addTransfer(result)
	text, err := json.Marshal(original)
	require.NoError(t, err)

	var resumed checkpoint
	require.NoError(t, json.Unmarshal(text, &resumed))
	assert.False(t, resumed.allReleased())
	resumed.Report.count(q.QueueID).addTransfer(result)
	assert.Equal(t, []Count{{
		Queue: q, Saved: 10, Restored: 2, DeadLettered: 6, DeadLetteredTo: map[string]int{"work": 6}, Discarded: 2,
	}}, resumed.finalReport(nil).Counts)
}

func TestExpiringMessagesMustReachTheirPreviousTargets(t *testing.T) {
	// At the time of the backup, the queue dead-lettered through the exchange "retry" to two queues. Each call
	// passes the exchange and the targets that the queue has in the running cluster.
	source := sourceQueue{deadLetterExchange: new("retry"), deadLetterTargets: []string{"audit", "work"}}
	assert.NoError(t, source.checkTargets(new("retry"), []string{"audit", "new", "work"}))
	// A different exchange that reaches some queue counts as a deliberate change by the operator.
	assert.NoError(t, source.checkTargets(new("other"), []string{"new"}))
	assert.ErrorContains(t, source.checkTargets(new("retry"), []string{"audit"}), `no longer reach "work"`)
	assert.Error(t, source.checkTargets(new("other"), nil))
	assert.Error(t, source.checkTargets(nil, nil))
}

func TestQueueMissingFromTheBaseNodeIsNotCountedAsRestored(t *testing.T) {
	// The base node is the node whose metadata a restore keeps. recordDeleted receives the queues that this
	// node knows, and treats every other queue as deleted during the backup.
	q := savedQueue(plan.Classic, 0, 5)
	report := Report{Counts: []Count{{Queue: q, Saved: 5, Restored: 5}}}
	report.recordDeleted([]sandbox.Replica{{Queue: q}})
	require.NoError(t, report.Err())
	report.recordDeleted(nil)
	assert.Zero(t, report.Counts[0].Restored)
	assert.Error(t, report.Err())
}
