package compare

import (
	"fmt"
	"maps"
	"slices"
)

// delivery is a message as a consumer received it.
type delivery struct {
	event
	// Fields contains everything that the consumer saw, such as "routing key", "body", "priority" and
	// "header tenant". The values include their types.
	Fields map[string]string
}

// event identifies a delivery by the message, the queue that it came from, and what the consumer did with
// it.
type event struct {
	Message, Queue, Outcome string
}

func (e event) String() string {
	return fmt.Sprintf("message %s (%s in %s)", e.Message, e.Outcome, e.Queue)
}

// permittedDifferences are the message fields that a Warren command may change when it moves a message.
// docs/message-safety.md lists them.
var permittedDifferences = []string{
	"exchange",
	"header x-death",
	"header x-first-death-exchange", "header x-first-death-queue", "header x-first-death-reason",
	"header x-last-death-exchange", "header x-last-death-queue", "header x-last-death-reason",
	"header x-delivery-count", "header x-acquired-count",
	"header x-stream-offset",
	// These are the names that AMQP 1.0 clients see.
	"header x-exchange", "header x-opt-deaths",
}

// These are the possible results of a comparison.
const (
	same    = "same"
	lost    = "lost"
	altered = "altered"
)

// compare compares the deliveries of an undisturbed run with those of a run in which a Warren command moved
// the messages. It returns lost if any delivery is missing, altered if any is changed or unexpected, and
// same otherwise. It also returns a description of each difference. The order of deliveries is ignored and
// duplicates are allowed, but every duplicate must be unaltered.
func compare(undisturbed, disturbed []delivery) (result string, differences []string) {
	result = same
	expected := map[event]delivery{}
	for _, d := range undisturbed {
		expected[d.event] = d
	}
	missing := maps.Clone(expected)
	for _, got := range disturbed {
		want, isExpected := expected[got.event]
		if !isExpected {
			result = altered
			differences = append(differences, fmt.Sprintf("%s is unexpected", got.event))
			continue
		}
		delete(missing, got.event)
		for _, change := range changedFields(want.Fields, got.Fields) {
			result = altered
			differences = append(differences, fmt.Sprintf("%s: %s", got.event, change))
		}
	}
	for e := range missing {
		result = lost
		differences = append(differences, fmt.Sprintf("%s is missing", e))
	}
	slices.Sort(differences)
	return result, slices.Compact(differences)
}

// changedFields describes the differences between two deliveries of a message, except for the permitted
// ones.
func changedFields(want, got map[string]string) []string {
	var changes []string
	for name, wanted := range want {
		value, found := got[name]
		switch {
		case slices.Contains(permittedDifferences, name):
		case !found:
			changes = append(changes, fmt.Sprintf("%s was removed (it was %s)", name, wanted))
		case value != wanted:
			changes = append(changes, fmt.Sprintf("%s is %s instead of %s", name, value, wanted))
		}
	}
	for name, value := range got {
		_, found := want[name]
		if !found && !slices.Contains(permittedDifferences, name) {
			changes = append(changes, fmt.Sprintf("%s was added (it is %s)", name, value))
		}
	}
	return changes
}
