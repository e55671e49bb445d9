package checker

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"warren/verify/history"
)

// searchTimeout limits the search for a linearization. The search takes milliseconds unless very many calls
// overlap.
const searchTimeout = 30 * time.Second

// visibilityDelay is how long a node may still see the previous state after a declaration or deletion has
// been confirmed. A node reads from its own copy of the metadata (Khepri's projections), which is updated
// asynchronously. On an overloaded machine, an exchange was still visible 256 ms after its deletion was
// confirmed.
const visibilityDelay = time.Second

// checkDeclarations checks that the calls on each exchange, queue and policy are linearizable. That is,
// there must be an order of the calls that explains every response, and in which a call that ended before
// another started comes first.
func checkDeclarations(h history.History) []Violation {
	calls := map[string][]porcupine.Operation{} // by name
	answered := 0
	for _, d := range h.Declarations {
		op := porcupine.Operation{
			Input: modelCall{d, mayHaveBeenIgnored(h, d)}, Output: d.Response,
			Call: int64(d.At), Return: int64(d.Done),
		}
		if d.Response == history.NoResponse {
			if d.Call == history.Inspect {
				continue
			}
			op.Return = math.MaxInt64 // The call may take effect at any later time, or never.
		} else {
			answered++
			if d.Call != history.Inspect {
				op.Return += int64(visibilityDelay)
			}
		}
		calls[d.Name] = append(calls[d.Name], op)
	}
	if answered == 0 {
		return []Violation{{Kind: Inconclusive, Text: "No declaration received a response."}}
	}
	var violations []Violation
	for _, name := range slices.Sorted(maps.Keys(calls)) {
		operations := calls[name]
		if operations[0].Input.(modelCall).Resource == history.Queue {
			operations = append(operations, possibleQueueDeletions(h)...)
		}
		switch porcupine.CheckOperationsTimeout(declarationModel, operations, searchTimeout) {
		case porcupine.Illegal:
			violations = append(violations, Violation{Kind: NotLinearizable, Text: fmt.Sprintf(
				"The %d calls on %q are not linearizable: no order of the calls explains all of the responses.",
				len(calls[name]), name)})
		case porcupine.Unknown:
			violations = append(violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
				"The %d calls on %q could not be checked within %s, because too many of them overlap.",
				len(calls[name]), name, searchTimeout)})
		}
	}
	return violations
}

// possibleQueueDeletions returns an unanswered queue deletion for each fault, so that the model allows a
// queue to disappear once a fault has started. A classic queue exists on only one node, and is deleted when
// that node is removed from the cluster.
func possibleQueueDeletions(h history.History) []porcupine.Operation {
	var deletions []porcupine.Operation
	for _, f := range h.Faults {
		if !f.Harmless() {
			deletions = append(deletions, porcupine.Operation{
				Input:  modelCall{Declaration: history.Declaration{Call: history.Delete}},
				Output: history.NoResponse, Call: int64(f.Started), Return: math.MaxInt64,
			})
		}
	}
	return deletions
}

// modelCall is the input of one operation in the model.
type modelCall struct {
	history.Declaration
	// mayBeIgnored is true if RabbitMQ may have reported success without doing anything.
	mayBeIgnored bool
}

// mayHaveBeenIgnored reports whether d is a successful declaration of an exchange that overlapped with a
// deletion of the same exchange. While a client is deleting an exchange, RabbitMQ ignores declarations of
// that exchange but still reports success (rabbit_exchange:declare/7).
func mayHaveBeenIgnored(h history.History, d history.Declaration) bool {
	if d.Resource != history.Exchange || d.Call != history.Declare || d.Response != history.Done {
		return false
	}
	return slices.ContainsFunc(h.Declarations, func(other history.Declaration) bool {
		overlaps := other.At <= d.Done && (other.Done >= d.At || other.Response == history.NoResponse)
		return other.Name == d.Name && other.Call == history.Delete && overlaps
	})
}

// declarationModel models one exchange, queue or policy as its clients see it. The state is the Type with
// which the object was declared, or "" if it does not exist. For a queue or a policy, Type is the maximum
// queue length (see history.Declaration). Declaring an existing exchange or queue leaves it unchanged, and
// fails if the Type differs. Declaring an existing policy overwrites it.
var declarationModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{""} },
	Step: func(state, input, output any) []any {
		current := state.(string)
		call := input.(modelCall)
		var nextStates []any
		if valid, next := applyCall(current, call.Declaration, output.(history.Response)); valid {
			nextStates = append(nextStates, next)
		}
		if call.mayBeIgnored {
			nextStates = append(nextStates, current)
		}
		return nextStates
	},
}).ToModel()

// applyCall reports whether a response to a call is valid in the current state, and returns the next state.
func applyCall(current string, call history.Declaration, answer history.Response) (valid bool, next string) {
	exists := current != ""
	succeeded := answer == history.Done
	unanswered := answer == history.NoResponse

	switch call.Call {
	case history.Delete:
		return succeeded || unanswered, ""
	case history.Inspect:
		typeMatches := call.Type == "" || call.Type == current
		return succeeded == exists && typeMatches, current
	}

	// The call is a declaration.
	if !exists || call.Resource == history.Policy {
		return succeeded || unanswered, call.Type
	}
	sameType := current == call.Type
	return unanswered || succeeded == sameType, current
}
