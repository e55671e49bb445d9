package live

import (
	"maps"
	"slices"

	"warren/definitions"
)

// inOrder groups changes by when they are made, so that messages are safe at any moment between them. Changes
// of one group may be made at the same time. Things are removed in the opposite order. item returns what a
// change is about.
//
// Kinds follow each other as in definitions.Kinds. A shovel would create its queues with properties of its
// own, so it comes last. A policy for some queues comes before one of a lower priority for more, whose limits
// would apply to them. A binding to an exchange comes after those that lead on from there: RabbitMQ passes a
// message to an alternate exchange only if no binding matches.
func inOrder(
	changes []definitions.Change, item func(definitions.Change) definitions.Item,
) [][]definitions.Change {
	onward := map[string][]string{} // from an exchange to others
	for _, change := range changes {
		if from, to := exchangesOf(item(change)); to != "" {
			onward[from] = append(onward[from], to)
		}
	}
	ahead := lengths(onward, len(onward))
	groups := map[[2]int][]definitions.Change{}
	for _, change := range changes {
		i := item(change)
		place := [2]int{slices.Index(definitions.Kinds, i.Kind)}
		_, to := exchangesOf(i)
		switch {
		case i.Kind == definitions.Parameter && i.Text("component") == "shovel":
			place[0] = len(definitions.Kinds)
		case i.Kind == definitions.Policy || i.Kind == definitions.OperatorPolicy:
			place[1] = -int(i.Priority())
		case to != "":
			place[1] = 1 + ahead[to]
		}
		groups[place] = append(groups[place], change)
	}
	var ordered [][]definitions.Change
	for _, place := range slices.SortedFunc(maps.Keys(groups), func(a, b [2]int) int {
		return slices.Compare(a[:], b[:])
	}) {
		ordered = append(ordered, groups[place])
	}
	return ordered
}

// exchangesOf are the two exchanges that a binding joins; empty for anything else.
func exchangesOf(i definitions.Item) (from, to string) {
	if i.Kind != definitions.Binding || i.Text("destination_type") != "exchange" {
		return "", ""
	}
	return i.VHost + "/" + i.Text("source"), i.VHost + "/" + i.Text("destination")
}

// lengths are how many bindings lead on from each exchange, one after the other. Bindings may go in a circle,
// so at most so many count.
func lengths(onward map[string][]string, most int) map[string]int {
	longest := map[string]int{}
	for range most {
		next := map[string]int{}
		for from, exchanges := range onward {
			for _, to := range exchanges {
				next[from] = max(next[from], 1+longest[to])
			}
		}
		longest = next
	}
	return longest
}
