package definitions

import (
	"maps"
	"math"
	"slices"
	"strings"

	"warren/topology"
)

// Limit is a pair of length limits. A limit that is not set is math.MaxInt64.
type Limit struct{ Messages, Bytes int64 }

var noLimit = Limit{math.MaxInt64, math.MaxInt64}

// Excess returns how many messages a queue with the given contents drops to fit within the limit. For a limit
// in bytes, it assumes that all messages have the same size.
func (l Limit) Excess(messages int, bytes int64) int {
	excess := max(0, int64(messages)-l.Messages)
	if bytes > l.Bytes {
		excess = max(excess, int64(math.Ceil(float64(bytes-l.Bytes)/float64(bytes)*float64(messages))))
	}
	return int(excess)
}

// lowest returns the lower of each pair of limits.
func (l Limit) lowest(other Limit) Limit {
	return Limit{min(l.Messages, other.Messages), min(l.Bytes, other.Bytes)}
}

// limit returns the length limits of a queue. Of those in its arguments and its policies, the lowest apply.
func (s settings) limit() Limit {
	lowest := func(key string) int64 {
		limit := int64(math.MaxInt64)
		for _, value := range []any{
			s.Object("arguments")["x-"+key], s.policy.Object(keyDefinition)[key],
			s.operator.Object(keyDefinition)[key],
		} {
			if n, isSet := value.(int64); isSet && n >= 0 {
				limit = min(limit, n)
			}
		}
		return limit
	}
	return Limit{lowest("max-length"), lowest("max-length-bytes")}
}

// enforcedLimit returns the limit down to which a queue drops its oldest messages.
func (s settings) enforcedLimit() Limit {
	if s.overflow() != dropHead {
		return noLimit
	}
	return s.limit()
}

// Truncation describes what a sequence of changes does to the length limits of existing queues.
//
// A classic queue applies new length limits before its new overflow setting (see
// rabbit_amqqueue_process:process_args_policy). If it gets both at once, it drops the messages over the
// limit, although it is meant to reject new messages instead. An interim version of a policy prevents that.
type Truncation struct {
	// Limits contains the queues that would drop messages over a new limit, and that limit.
	Limits map[ID]Limit
	// Interim contains, by policy, the versions of the policy that must be declared before it is changed or
	// removed. Each makes classic queues reject messages before they get a length limit.
	Interim map[ID][]Item
}

// FindTruncation follows the limits of the queues in actual through changes, which are in the order in which
// they will be applied. A limit also counts if it only applies between two of the changes.
func FindTruncation(actual *Application, changes []Change) Truncation {
	t := Truncation{Limits: map[ID]Limit{}, Interim: map[ID][]Item{}}
	removed := map[ID]bool{}
	for _, change := range changes {
		removed[change.ID] = change.Verb == Remove
	}
	var queues []*coveredQueue
	for _, change := range changes {
		if change.Kind != Policy && change.Kind != OperatorPolicy {
			continue
		}
		if queues == nil {
			queues = coveredQueues(actual, removed)
		}
		existing, _ := actual.Find(change.ID)
		versions := append(interimVersions(queues, existing, change), change.Want)
		if len(versions) > 1 {
			t.Interim[change.ID] = versions[:len(versions)-1]
		}
		for _, version := range versions {
			t.apply(queues, change.ID, version)
		}
	}
	return t
}

// coveredQueue is a queue with the policies and operator policies that cover it at one point in time.
type coveredQueue struct {
	Item
	queueType string
	covering  []Item
	// mayLose is false for a queue whose messages do not count, because it is temporary or is being removed.
	mayLose bool
}

func coveredQueues(actual *Application, removed map[ID]bool) []*coveredQueue {
	queues := []*coveredQueue{}
	all := actual.allPolicies()
	for _, queue := range actual.withQueueTypes().OfKind(Queue) {
		queueType := queue.QueueType()
		queues = append(queues, &coveredQueue{
			queue, queueType, all.covering(queue.ID, queueType), !queue.isTemporary() && !removed[queue.ID],
		})
	}
	return queues
}

// withPolicy returns the policies that cover the queue once the policy id has been replaced. replacement is
// empty if the policy is removed. isAffected is false if neither version covers the queue.
func (q *coveredQueue) withPolicy(id ID, replacement policies) (covering []Item, isAffected bool) {
	isReplaced := func(p Item) bool { return p.ID == id }
	added := replacement.covering(q.ID, q.queueType)
	if len(added) == 0 && !slices.ContainsFunc(q.covering, isReplaced) {
		return q.covering, false
	}
	return append(slices.DeleteFunc(slices.Clone(q.covering), isReplaced), added...), true
}

// steps returns each pair of settings between which a queue can move when it gets other policies.
func (q *coveredQueue) steps(covering []Item) (steps [][2]settings) {
	before := possibleSettings(q.Item, q.queueType, q.covering)
	after := possibleSettings(q.Item, q.queueType, covering)
	for _, next := range after {
		for _, previous := range baselines(before, after, next) {
			steps = append(steps, [2]settings{previous, next})
		}
	}
	return steps
}

// cutTo returns the limit to which a queue is cut when its settings change, and whether that is lower than
// the limit that it has enforced until then.
func cutTo(previous, next settings) (limit Limit, isLower bool) {
	limit = next.enforcedLimit()
	if next.queueType == topology.ClassicQueue && previous.overflow() == dropHead {
		limit = next.limit()
	}
	enforced := previous.enforcedLimit()
	if limit.Messages >= enforced.Messages {
		limit.Messages = noLimit.Messages
	}
	if limit.Bytes >= enforced.Bytes {
		limit.Bytes = noLimit.Bytes
	}
	return limit, limit != noLimit
}

// apply replaces a policy with another version, which is the zero Item for a removal.
func (t Truncation) apply(queues []*coveredQueue, id ID, version Item) {
	replacement := compilePolicies([]Item{version})
	for _, q := range queues {
		covering, isAffected := q.withPolicy(id, replacement)
		if !isAffected {
			continue
		}
		for _, step := range q.steps(covering) {
			limit, isLower := cutTo(step[0], step[1])
			if !isLower || !q.mayLose {
				continue
			}
			if earlier, exists := t.Limits[q.ID]; exists {
				limit = limit.lowest(earlier)
			}
			t.Limits[q.ID] = limit
		}
		q.covering = covering
	}
}

// interimVersions returns the versions of a policy that keep classic queues from getting a length limit and
// an overflow setting at once. For the queues that fall back to another policy, this is the existing policy
// with an overflow setting. For those that come under the changed policy, it is that policy without limits.
func interimVersions(queues []*coveredQueue, existing Item, change Change) (versions []Item) {
	var forLeaving, forArriving, coversStream bool
	replacement := compilePolicies([]Item{change.Want})
	for _, q := range queues {
		covering, isAffected := q.withPolicy(change.ID, replacement)
		if !isAffected {
			continue
		}
		for _, step := range q.steps(covering) {
			previous, next := step[0], step[1]
			had := previous.policy.ID == change.ID || previous.operator.ID == change.ID
			gets := next.policy.ID == change.ID || next.operator.ID == change.ID
			coversStream = coversStream || had && q.queueType == topology.StreamQueue
			if _, isLower := cutTo(previous, next); isLower && next.overflow() != dropHead {
				forArriving = forArriving || gets
				forLeaving = forLeaving || had && !gets
			}
		}
	}
	// An overflow setting would keep the policy from applying to streams.
	if forLeaving && !coversStream {
		versions = append(versions, existing.withEntry(keyDefinition, "overflow", rejectPublish))
	}
	if forArriving {
		overflow, isSet := change.Want.Object(keyDefinition)["overflow"]
		if !isSet {
			return versions
		}
		withoutLimits := change.Want.withEntry(keyDefinition, "overflow", overflow)
		maps.DeleteFunc(withoutLimits.Object(keyDefinition),
			func(key string, _ any) bool { return strings.HasPrefix(key, "max-length") })
		versions = append(versions, withoutLimits)
	}
	return versions
}
