package backup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/operate/messages"
	"warren/topology"
)

// Report is the result of a restore or of its rehearsal.
type Report struct {
	Manifest Manifest `json:"manifest"`
	Counts   []Count  `json:"counts"`
	// Problems are those that do not belong to one queue.
	Problems []string `json:"problems,omitempty"`
	// Estimate is how many seconds a whole restore takes on this engine. Only a rehearsal sets it.
	Estimate float64 `json:"estimateSeconds,omitempty"`
}

// Count accounts for the messages of one queue. Every saved message is in one of the other numbers, or else
// Problems says how many are missing.
type Count struct {
	// Queue is the manifest's entry, which was written seconds before the node was copied.
	Queue
	// Saved is the number of messages in the archive's copy of the queue.
	Saved int `json:"saved"`
	// Restored messages are back in the queue.
	Restored int `json:"restored"`
	// DeadLettered messages had expired, and were delivered through the queue's dead-letter exchange.
	// DeadLetteredTo counts them by the queues that received them.
	DeadLettered   int            `json:"deadLettered"`
	DeadLetteredTo map[string]int `json:"deadLetteredTo,omitempty"`
	// Discarded messages had expired with nowhere to go, or were older than a stream's retention allows.
	Discarded int `json:"discarded"`
	// Earlier messages were restored, dead-lettered or discarded by a run that was killed before it could
	// record which.
	Earlier int `json:"earlier,omitempty"`
	// Waiting messages are safe, but have not been put back.
	Waiting int `json:"waiting,omitempty"`
	// Notes explain the numbers. Problems say what is wrong, and make the restore fail.
	Notes    []string `json:"notes,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// ErrUnaccounted matches the error of a report that shows a problem.
var ErrUnaccounted = errors.New("not every message was restored or accounted for")

// Err returns an error unless every message is accounted for.
func (r Report) Err() error {
	var wrong []plan.QueueID
	for _, c := range r.Counts {
		if len(c.Problems) > 0 {
			wrong = append(wrong, c.QueueID)
		}
	}
	problems := slices.Clone(r.Problems)
	if len(wrong) > 0 {
		problems = append(problems, "the report shows a problem for "+names(wrong, shown))
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrUnaccounted, strings.Join(problems, "; "))
}

// count returns the count of a queue that is in the report.
func (r Report) count(id plan.QueueID) *Count {
	return &r.Counts[slices.IndexFunc(r.Counts, func(c Count) bool { return c.QueueID == id })]
}

// addNode adds the queues whose home is a node, from what the node's sandbox has found.
func (r *Report) addNode(node string, found survey) {
	held := map[plan.QueueID]replica{}
	for _, q := range found.Queues {
		if q.Held {
			held[q.QueueID] = q
		}
	}
	for _, listed := range r.Manifest.Queues {
		if listed.Node == topology.NodeName(node) {
			r.Counts = append(r.Counts, compare(listed, held[listed.QueueID]))
		}
		delete(held, listed.QueueID)
	}
	for _, q := range held { // These were declared during the backup.
		r.Counts = append(r.Counts, Count{Queue: q.Queue, Saved: q.Messages})
	}
	slices.SortFunc(r.Counts, func(a, b Count) int { return compareIDs(a.QueueID, b.QueueID) })
	if found.Dropped > 0 {
		r.Problems = append(r.Problems, fmt.Sprintf("when the copy of %s booted, RabbitMQ dropped %s that had "+
			"reached a delivery limit in a queue without a dead-letter exchange", node,
			topology.Plural(found.Dropped, "message")))
	}
}

// recordDeleted corrects the counts of queues that were deleted after their node was copied and before the
// base was. Only the base's metadata survive a restore, so these queues are not part of the restored cluster.
func (r *Report) recordDeleted(knownToBase []replica) {
	known := map[plan.QueueID]bool{}
	for _, q := range knownToBase {
		known[q.QueueID] = true
	}
	for i := range r.Counts {
		if c := &r.Counts[i]; c.Restored > 0 && !known[c.QueueID] {
			c.problem("it was deleted during the backup, so its %s are only in the archive: --queue restores them",
				topology.Plural(c.Restored, "message"))
			c.Restored, c.Saved = 0, c.Saved-c.Restored
		}
	}
}

// compare checks the copy of a queue against the manifest. The queue was in use for a few seconds after the
// manifest's count, so the copy can contain fewer messages, but only if the copy itself shows why.
func compare(listed Queue, found replica) Count {
	c := Count{Queue: listed, Saved: found.Messages}
	fewer := listed.Messages - found.Messages
	switch {
	case !found.Held && listed.Messages == 0:
		c.note("it was empty, and was deleted during the backup")
	case !found.Held:
		c.problem("the manifest lists it with %s, but the archive does not contain it",
			topology.Plural(listed.Messages, "message"))
	case found.Index < listed.Index:
		c.problem("its replica is behind: the log ends at index %d, not at %d", found.Index, listed.Index)
	case found.CountAtShutdown != nil && found.Messages < *found.CountAtShutdown:
		c.problem("it had %s when its node stopped", topology.Plural(*found.CountAtShutdown, "message"))
	case fewer <= 0:
	case found.CountAtShutdown != nil:
		c.note("the manifest counted %d, and exactly %d were left when the node stopped", listed.Messages,
			*found.CountAtShutdown)
	case listed.Type == plan.Quorum && found.Index > listed.CountedAt:
		c.note("the manifest counted %d at log index %d, and the entries up to index %d removed %d",
			listed.Messages, listed.CountedAt, found.Index, fewer)
	case found.HasRetention:
		c.note("the manifest counted %d, and retention moved the first offset to %d before the node stopped",
			listed.Messages, found.Index-int64(found.Messages))
	default:
		c.problem("the manifest lists %s, and %d of them are missing from the archive",
			topology.Plural(listed.Messages, "message"), fewer)
	}
	return c
}

// add records what a transfer has done with waiting messages.
func (c *Count) add(result messages.Result) {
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

// checkSum adds a problem if some of the saved messages are in none of the other numbers.
func (c *Count) checkSum() {
	missing := c.Saved - c.Restored - c.DeadLettered - c.Discarded - c.Earlier - c.Waiting
	if missing > 0 {
		c.problem("%d of the saved messages did not arrive, and nothing explains why", missing)
	}
}

func (c *Count) note(format string, args ...any) {
	c.Notes = append(c.Notes, fmt.Sprintf(format, args...))
}

func (c *Count) problem(format string, args ...any) {
	c.Problems = append(c.Problems, fmt.Sprintf(format, args...))
}

// reasons lists why a transfer left messages in their source.
func reasons(kept map[string]int) string {
	return strings.Join(slices.Sorted(maps.Keys(kept)), "; ")
}
