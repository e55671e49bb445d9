package definitions

import (
	"cmp"
	"slices"
	"time"

	"github.com/dlclark/regexp2/v2"

	"warren/topology"
)

// policies is a list of policies of one kind with their compiled patterns, sorted by descending priority.
type policies []policy

// policy is a policy or an operator policy with its compiled pattern.
type policy struct {
	Item
	// Policy patterns often use lookahead, which Go's regexp package does not support.
	pattern *regexp2.Regexp
}

// compilePolicies compiles the patterns of policies. It skips any policy whose pattern is invalid.
func compilePolicies(items []Item) (all policies) {
	for _, item := range items {
		if pattern, err := regexp2.Compile(item.Text("pattern"), regexp2.RE2); err == nil {
			pattern.MatchTimeout = time.Second
			all = append(all, policy{item, pattern})
		}
	}
	slices.SortStableFunc(all, func(a, b policy) int { return cmp.Compare(b.Priority(), a.Priority()) })
	return all
}

// covers reports whether the pattern and the apply-to of a policy select an exchange, or a queue of the given
// type.
func (p policy) covers(id ID, queueType string) bool {
	if p.VHost != id.VHost {
		return false
	}
	selectors := []string{"all", "queues", queueType + "_queues"}
	switch {
	case id.Kind == Exchange:
		selectors = []string{"all", "exchanges"}
	case queueType == topology.StreamQueue:
		selectors = []string{"all", "queues", "streams"}
	}
	if !slices.Contains(selectors, p.Text(keyApplyTo)) {
		return false
	}
	matches, _ := p.pattern.MatchString(id.Name)
	return matches
}

// match returns the policy with the highest priority that covers a queue of the given type, or the zero Item
// if there is none.
func (all policies) match(queue ID, queueType string) Item {
	for _, p := range all {
		if p.covers(queue, queueType) {
			return p.Item
		}
	}
	return Item{}
}

// covering returns the policies that cover an exchange, or a queue of the given type.
func (all policies) covering(id ID, queueType string) (items []Item) {
	for _, p := range all {
		if p.covers(id, queueType) {
			items = append(items, p.Item)
		}
	}
	return items
}

// unsupportedKeys lists policy keys by queue type. RabbitMQ skips the whole policy for a queue whose type
// does not support one of its keys.
var unsupportedKeys = map[string][]string{
	topology.ClassicQueue: {
		"max-age", "stream-max-segment-size-bytes", "initial-cluster-size", "delivery-limit",
		"dead-letter-strategy", "max-in-memory-length", "max-in-memory-bytes", "target-group-size",
	},
	topology.QuorumQueue: {
		"max-age", "stream-max-segment-size-bytes", "initial-cluster-size", "max-priority", "queue-mode",
		"queue-master-locator", "ha-mode",
	},
	topology.StreamQueue: {
		"expires", "message-ttl", "dead-letter-exchange", "dead-letter-routing-key", "dead-letter-strategy",
		"max-length", "overflow", "max-in-memory-length", "max-in-memory-bytes", "max-priority", "queue-mode",
		"queue-master-locator", "ha-mode", "delivery-limit", "target-group-size",
	},
}

// unsupportedKey returns a key of a policy that keeps it from applying to queues of a type, or "".
func unsupportedKey(policy Item, queueType string) string {
	for _, key := range unsupportedKeys[queueType] {
		if _, isSet := policy.Object(keyDefinition)[key]; isSet {
			return key
		}
	}
	return ""
}

// winners returns those of the covering policies that RabbitMQ may apply. There are several if they have the
// same priority, because RabbitMQ then picks any one of them. If none applies, the result is the zero Item.
func winners(covering []Item, queueType string) (top []Item) {
	for _, p := range covering {
		switch {
		case unsupportedKey(p, queueType) != "":
		case len(top) == 0 || p.Priority() > top[0].Priority():
			top = []Item{p}
		case p.Priority() == top[0].Priority():
			top = append(top, p)
		}
	}
	if len(top) == 0 {
		return []Item{{}}
	}
	return top
}

// Priority returns the priority of a policy.
func (i Item) Priority() int64 {
	priority, _ := NormalizeNumber(i.Properties["priority"]).(int64)
	return priority
}

// effectiveSetting returns the value of a setting such as "overflow". The queue argument (x-overflow) takes
// precedence over the policy.
func effectiveSetting(queue, policy Item, name string) any {
	if value, ok := queue.Object("arguments")["x-"+name]; ok {
		return value
	}
	return policy.Object(keyDefinition)[name]
}

// settings is a queue or an exchange together with the policy and the operator policy that apply to it.
type settings struct {
	Item
	queueType        string
	policy, operator Item
}

// possibleSettings returns the settings that a queue or an exchange can have, given the policies and the
// operator policies that cover it.
func possibleSettings(item Item, queueType string, covering []Item) (all []settings) {
	ofKind := func(kind Kind) []Item {
		return slices.DeleteFunc(slices.Clone(covering), func(p Item) bool { return p.Kind != kind })
	}
	for _, policy := range winners(ofKind(Policy), queueType) {
		for _, operator := range winners(ofKind(OperatorPolicy), queueType) {
			all = append(all, settings{item, queueType, policy, operator})
		}
	}
	return all
}

// baselines returns the earlier settings with which s, which is one of after, must be compared. A tie
// between policies that the change does not affect is taken to be decided as it was before.
func baselines(before, after []settings, s settings) []settings {
	samePolicies := func(a, b settings) bool {
		return a.policy.ID == b.policy.ID && a.operator.ID == b.operator.ID
	}
	for _, a := range after {
		if len(before) != len(after) ||
			!slices.ContainsFunc(before, func(b settings) bool { return samePolicies(a, b) }) {
			return before
		}
	}
	return slices.DeleteFunc(slices.Clone(before), func(b settings) bool { return !samePolicies(s, b) })
}

// overflow returns what a queue does when it is full. If both an argument and a policy set it, a quorum
// queue uses the policy, and a classic queue uses the argument.
func (s settings) overflow() string {
	fromArgument := Text(s.Object("arguments")["x-overflow"])
	fromPolicy := cmp.Or(Text(s.operator.Object(keyDefinition)["overflow"]),
		Text(s.policy.Object(keyDefinition)["overflow"]))
	if s.queueType == topology.ClassicQueue {
		return cmp.Or(fromArgument, fromPolicy, dropHead)
	}
	if s.queueType == topology.QuorumQueue && cmp.Or(fromPolicy, fromArgument) == rejectPublish {
		return rejectPublish
	}
	return dropHead
}

// These are values of the setting "overflow".
const (
	dropHead      = "drop-head"
	rejectPublish = "reject-publish"
)

// typeOf returns the type of a queue, or "" for any other item.
func (a *Application) typeOf(item Item) string {
	if item.Kind != Queue {
		return ""
	}
	return cmp.Or(item.QueueType(), a.defaultQueueType(item.VHost))
}

// withQueueTypes returns a cluster's definitions with the type of every queue stated. Older release series
// omit the type of a classic queue, which must not be mistaken for the default type of its virtual host.
func (a *Application) withQueueTypes() *Application {
	items := slices.Clone(a.Items)
	for i, item := range items {
		if item.Kind == Queue && item.QueueType() == "" {
			items[i] = item.withEntry("arguments", topology.QueueTypeArgument, topology.ClassicQueue)
		}
	}
	return &Application{Items: items}
}

// allPolicies returns the policies and the operator policies.
func (a *Application) allPolicies() policies {
	return compilePolicies(slices.Concat(a.OfKind(Policy), a.OfKind(OperatorPolicy)))
}

// isTemporary reports whether a queue is meant to end with its consumers. Exclusive queues are not among the
// definitions at all.
func (i Item) isTemporary() bool { return i.Kind == Queue && i.Properties["auto_delete"] == true }
