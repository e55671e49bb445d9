package live

import (
	"maps"
	"slices"

	"warren/definitions"
)

// groupInSafeOrder sorts changes into groups. If the groups are applied in order, no messages are lost at
// any point between two groups. The changes within a group may be applied concurrently. The item function
// returns the definition that a change applies to.
//
// Kinds follow the order of [definitions.Kinds], with these refinements:
//
//   - Shovels come last, because a shovel would otherwise create its queues with its own properties.
//   - Policies are sorted by descending priority. Otherwise the limits of a broad policy would briefly apply
//     to queues that a more specific policy covers.
//   - A binding to an exchange comes after the bindings from that exchange. RabbitMQ passes a message to an
//     alternate exchange only if no binding matches, so a binding to an exchange that cannot route the
//     message yet would keep the message from reaching the alternate exchange.
func groupInSafeOrder(
	changes []definitions.Change, itemOf func(definitions.Change) definitions.Item,
) [][]definitions.Change {
	destinations := map[string][]string{} // destination exchanges, by source exchange
	for _, change := range changes {
		if from, to := boundExchanges(itemOf(change)); to != "" {
			destinations[from] = append(destinations[from], to)
		}
	}
	chainLength := chainLengths(destinations, len(destinations))
	groups := map[[2]int][]definitions.Change{}
	for _, change := range changes {
		i := itemOf(change)
		// A rank is the position of the item's kind, followed by the item's position within that kind. Changes
		// with the same rank form a group.
		rank := [2]int{slices.Index(definitions.Kinds, i.Kind)}
		_, to := boundExchanges(i)
		switch {
		case isShovel(i):
			rank[0] = len(definitions.Kinds)
		case i.Kind == definitions.Policy || i.Kind == definitions.OperatorPolicy:
			rank[1] = -int(i.Priority())
		case to != "":
			rank[1] = 1 + chainLength[to]
		}
		groups[rank] = append(groups[rank], change)
	}
	compareRanks := func(a, b [2]int) int { return slices.Compare(a[:], b[:]) }
	var ordered [][]definitions.Change
	for _, rank := range slices.SortedFunc(maps.Keys(groups), compareRanks) {
		ordered = append(ordered, groups[rank])
	}
	return ordered
}

// boundExchanges returns the source and the destination of an exchange-to-exchange binding. It returns
// empty strings for any other item.
func boundExchanges(i definitions.Item) (from, to string) {
	if i.Kind != definitions.Binding || i.Text("destination_type") != "exchange" {
		return "", ""
	}
	return i.VHost + "/" + i.Text("source"), i.VHost + "/" + i.Text("destination")
}

// chainLengths returns, for each exchange, the length of the longest chain of exchange-to-exchange bindings
// that starts there. destinations maps each exchange to the exchanges that it is bound to. Bindings can
// form cycles, so the length is capped at limit.
func chainLengths(destinations map[string][]string, limit int) map[string]int {
	longest := map[string]int{}
	for range limit {
		next := map[string]int{}
		for from, exchanges := range destinations {
			for _, to := range exchanges {
				next[from] = max(next[from], 1+longest[to])
			}
		}
		longest = next
	}
	return longest
}
