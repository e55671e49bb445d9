package restore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/messages"
	"warren/topology"
)

// Report is the result of a restore, or of a rehearsal, which is a test restore on temporary nodes.
type Report struct {
	Manifest archive.Manifest `json:"manifest"`
	// Counts has one entry for each queue.
	Counts []Count `json:"counts"`
	// Problems lists the problems that do not concern a single queue.
	Problems []string `json:"problems,omitempty"`
	// EstimateSeconds is the expected duration of a stack restore on this engine. Only a rehearsal sets it.
	EstimateSeconds float64 `json:"estimateSeconds,omitempty"`
}

// CountedManifest returns the manifest with the number of messages that were found in the archive, for each
// queue that was counted. A busy queue had another number when the manifest was written.
func (r Report) CountedManifest() archive.Manifest {
	saved := map[plan.QueueID]int{}
	for _, c := range r.Counts {
		saved[c.QueueID] = c.Saved
	}
	m := r.Manifest
	m.Queues = slices.Clone(m.Queues)
	for i, q := range m.Queues {
		if messages, isCounted := saved[q.QueueID]; isCounted {
			m.Queues[i].Messages = messages
		}
	}
	return m
}

// Count accounts for the messages of one queue. Saved is the total. Every saved message is counted in
// Restored, DeadLettered, Discarded, HandledEarlier or Waiting, or else Problems reports how many are
// missing.
type Count struct {
	// Queue is the manifest's entry, which was written seconds before the node was copied.
	archive.Queue
	// Saved is the number of messages in the archive's copy of the queue.
	Saved int `json:"saved"`
	// Restored messages are back in the queue.
	Restored int `json:"restored"`
	// DeadLettered messages had expired, and were delivered through the queue's dead-letter exchange.
	// DeadLetteredTo counts them by the queues that received them.
	DeadLettered   int            `json:"deadLettered"`
	DeadLetteredTo map[string]int `json:"deadLetteredTo,omitempty"`
	// Discarded messages had expired and had no dead-letter target, or were older than a stream's retention
	// allows.
	Discarded int `json:"discarded"`
	// HandledEarlier counts the messages that were restored, dead-lettered or discarded by a previous run that
	// was killed before it could record the outcome.
	HandledEarlier int `json:"earlier,omitempty"`
	// Waiting messages are safe, but have not been moved back to the queue. They are in the virtual host that
	// holds messages during a restore, or only in the archive.
	Waiting int `json:"waiting,omitempty"`
	// Notes explain the numbers. Problems describe what is wrong, and cause the restore to fail.
	Notes    []string `json:"notes,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// ErrUnaccounted is wrapped by the error that [Report.Err] returns.
var ErrUnaccounted = errors.New("not every message was restored or accounted for")

// Err returns an error unless every message is accounted for.
func (r Report) Err() error {
	var failedQueues []plan.QueueID
	for _, c := range r.Counts {
		if len(c.Problems) > 0 {
			failedQueues = append(failedQueues, c.QueueID)
		}
	}
	problems := slices.Clone(r.Problems)
	if len(failedQueues) > 0 {
		problems = append(problems, "the report shows a problem for "+
			archive.FormatQueues(failedQueues, archive.MaxListedQueues))
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrUnaccounted, strings.Join(problems, "; "))
}

// count returns the Count of a queue, which must be in the report.
func (r Report) count(id plan.QueueID) *Count {
	return &r.Counts[slices.IndexFunc(r.Counts, func(c Count) bool { return c.QueueID == id })]
}

// addNode adds a Count for each queue that is restored from a node. nodeSurvey is the list of queues that
// the node's copy reported after it was booted in isolation. A replica is Held if it is the one from which
// the queue's messages are restored.
func (r *Report) addNode(node string, nodeSurvey sandbox.Survey) {
	held := map[plan.QueueID]sandbox.Replica{}
	for _, q := range nodeSurvey.Queues {
		if q.Held {
			held[q.QueueID] = q
		}
	}
	for _, listed := range r.Manifest.Queues {
		if listed.Node == topology.NodeName(node) {
			r.Counts = append(r.Counts, compareWithManifest(listed, held[listed.QueueID]))
		}
		delete(held, listed.QueueID)
	}
	// The remaining queues were declared during the backup.
	for _, q := range held {
		r.Counts = append(r.Counts, Count{Queue: q.Queue, Saved: q.Messages})
	}
	slices.SortFunc(r.Counts, func(a, b Count) int { return archive.CompareIDs(a.QueueID, b.QueueID) })
	if nodeSurvey.Dropped > 0 {
		r.Problems = append(r.Problems, fmt.Sprintf("when the copy of %s booted, RabbitMQ dropped %s that had "+
			"reached a delivery limit in a queue without a dead-letter exchange", node,
			english.Plural(nodeSurvey.Dropped, "message")))
	}
}

// recordDeleted corrects the counts of queues that were deleted during the backup. The base node is the
// node that a backup copies last, and the only one whose metadata survives a restore. A queue that was
// deleted after its own node was copied, but before the base node was copied, is therefore missing from
// knownToBase, and is not part of the restored cluster.
func (r *Report) recordDeleted(knownToBase []sandbox.Replica) {
	known := map[plan.QueueID]bool{}
	for _, q := range knownToBase {
		known[q.QueueID] = true
	}
	for i := range r.Counts {
		if c := &r.Counts[i]; c.Restored > 0 && !known[c.QueueID] {
			c.addProblem("it was deleted during the backup, so its %s are only in the archive: --queue restores them",
				english.Plural(c.Restored, "message"))
			c.Saved -= c.Restored
			c.Restored = 0
		}
	}
}

// compareWithManifest checks the copy of a queue against the manifest. The queue was in use for a few
// seconds after its messages were counted, so the copy may contain fewer messages. That is accepted only if
// the copy contains evidence for the difference: a count recorded at shutdown, later Raft log entries, or a
// retention limit. Otherwise it is reported as a problem.
func compareWithManifest(listed archive.Queue, actual sandbox.Replica) Count {
	c := Count{Queue: listed, Saved: actual.Messages}
	shortfall := listed.Messages - actual.Messages
	switch {
	case !actual.Held && listed.Messages == 0:
		c.addNote("it was empty, and was deleted during the backup")
	case !actual.Held:
		c.addProblem("the manifest lists it with %s, but the archive does not contain it",
			english.Plural(listed.Messages, "message"))
	case actual.Index < listed.Index:
		c.addProblem("its replica is behind: the log ends at index %d, not at %d", actual.Index, listed.Index)
	case actual.CountAtShutdown != nil && actual.Messages < *actual.CountAtShutdown:
		c.addProblem("it had %s when its node stopped", english.Plural(*actual.CountAtShutdown, "message"))
	// No messages are missing, so there is nothing to explain.
	case shortfall <= 0:
	case actual.CountAtShutdown != nil:
		c.addNote("the manifest counted %d, and exactly %d were left when the node stopped", listed.Messages,
			*actual.CountAtShutdown)
	case listed.Type == plan.Quorum && actual.Index > listed.CountedAt:
		c.addNote("the manifest counted %d at log index %d, and the entries up to index %d removed %d",
			listed.Messages, listed.CountedAt, actual.Index, shortfall)
	case actual.HasRetention:
		c.addNote("the manifest counted %d, and retention moved the first offset to %d before the node stopped",
			listed.Messages, actual.Index-int64(actual.Messages))
	default:
		c.addProblem("the manifest lists %s, and %d of them are missing from the archive",
			english.Plural(listed.Messages, "message"), shortfall)
	}
	return c
}

// addTransfer records the result of a transfer of waiting messages.
func (c *Count) addTransfer(result messages.Result) {
	c.Restored += result.Moved
	c.DeadLettered += result.DeadLettered
	c.Discarded += result.Discarded
	c.Waiting = max(0, c.Waiting-result.Moved-result.DeadLettered-result.Discarded)
	for queue, n := range result.DeadLetteredTo {
		if c.DeadLetteredTo == nil {
			c.DeadLetteredTo = map[string]int{}
		}
		c.DeadLetteredTo[queue] += n
	}
}

// checkTotal adds a problem if some saved messages are not counted under any outcome.
func (c *Count) checkTotal() {
	missing := c.Saved - c.Restored - c.DeadLettered - c.Discarded - c.HandledEarlier - c.Waiting
	if missing > 0 {
		c.addProblem("%d of the saved messages did not arrive, for an unknown reason", missing)
	}
}

func (c *Count) addNote(format string, args ...any) {
	c.Notes = append(c.Notes, fmt.Sprintf(format, args...))
}

func (c *Count) addProblem(format string, args ...any) {
	c.Problems = append(c.Problems, fmt.Sprintf(format, args...))
}

// joinReasons lists the reasons why a transfer left messages in their source queue.
func joinReasons(kept map[string]int) string {
	return strings.Join(slices.Sorted(maps.Keys(kept)), "; ")
}
