package live

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"warren/definitions"
	"warren/operate/cluster"
	"warren/topology"
)

// Successor describes the new queue of a move: one of a type, or of the old queue's type if that is empty. It
// has the old queue's arguments, except those that arguments replaces, or leaves out with an empty value.
// dropped are those that it can't have: x-expires, and what queues of the type don't know.
func (s *State) Successor(
	move Move, queueType string, arguments map[string]string,
) (queue definitions.Item, dropped []string, err error) {
	target, err := s.Target()
	if err != nil {
		return definitions.Item{}, nil, err
	}
	old, _ := s.Actual.Find(move.ID(move.From))
	queueType = cmp.Or(queueType, old.QueueType(), cluster.Classic)
	inherited := old.Object("arguments")
	wanted := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(inherited)) {
		_, replaced := arguments[name]
		switch {
		case replaced:
		case queueType == cluster.Quorum && inherited[name] == "reject-publish-dlx":
			wanted[name] = "reject-publish" // the nearest that quorum queues know
		case name != "x-expires" && definitions.HasArgument(target.Series, queueType, name):
			wanted[name] = inherited[name]
		default:
			dropped = append(dropped, name)
		}
	}
	for name, written := range arguments {
		if written != "" {
			wanted[name] = scalar(written)
		}
	}
	limit := "x-delivery-limit"
	_, decided := arguments[limit]
	becomesQuorum := queueType == cluster.Quorum && old.QueueType() != cluster.Quorum
	if becomesQuorum && target.Series.LimitsDeliveries() && !decided {
		wanted[limit] = int64(-1) // the old queue discards no message because it comes back often
	}
	wanted[topology.QueueTypeArgument] = queueType
	return definitions.Item{ID: move.ID(move.To), Properties: map[string]any{
		"name": move.To, "vhost": move.VHost, "durable": true, "auto_delete": false, "arguments": wanted,
	}}, dropped, nil
}

// scalar reads a number, true or false; everything else is text.
func scalar(written string) any {
	var value any
	if err := json.Unmarshal([]byte(written), &value); err == nil {
		switch value.(type) {
		case float64, bool:
			return definitions.NormalNumber(value)
		}
	}
	return written
}
