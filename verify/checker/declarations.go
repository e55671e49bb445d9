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

// searchTimeout is how long the search for an order may take. It takes milliseconds unless very many calls
// overlap.
const searchTimeout = 30 * time.Second

// settles is how long after an answer a node may still see what was there before. It answers from a copy of
// its own (Khepri's projections), which follows when the node has the time: on an overloaded machine, an
// exchange was there for 256 ms after its deletion had been confirmed.
const settles = time.Second

// checkDeclarations looks for an order of all calls in which each answer is right, and in which a call that
// had ended before another began comes first.
func checkDeclarations(h history.History) []Violation {
	calls := map[string][]porcupine.Operation{} // by name
	answered := 0
	for _, d := range h.Declarations {
		op := porcupine.Operation{
			Input: modelCall{d, ignored(h, d)}, Output: d.Answer, Call: int64(d.At), Return: int64(d.Done),
		}
		if d.Answer == history.NoAnswer {
			if d.Call == history.Inspect {
				continue
			}
			op.Return = math.MaxInt64 // it may take effect at any time, or never
		} else {
			answered++
			if d.Call != history.Inspect {
				op.Return += int64(settles)
			}
		}
		calls[d.Name] = append(calls[d.Name], op)
	}
	if answered == 0 {
		return []Violation{{Kind: Inconclusive, Text: "No declaration was answered."}}
	}
	var violations []Violation
	for _, name := range slices.Sorted(maps.Keys(calls)) {
		operations := calls[name]
		if operations[0].Input.(modelCall).Of == history.Queue {
			operations = append(operations, goneWithNode(h)...)
		}
		switch porcupine.CheckOperationsTimeout(declaredModel, operations, searchTimeout) {
		case porcupine.Illegal:
			violations = append(violations, Violation{Kind: NotLinearizable, Text: fmt.Sprintf(
				"There is no order of the %d calls about %q in which every answer is right.", len(calls[name]), name)})
		case porcupine.Unknown:
			violations = append(violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
				"The %d calls about %q could not be checked within %s: too many overlap.", len(calls[name]), name,
				searchTimeout)})
		}
	}
	return violations
}

// goneWithNode is a deletion for each fault, which may have taken effect or not: a classic queue is on one
// node, and the cluster forgets it with that node.
func goneWithNode(h history.History) []porcupine.Operation {
	var deletions []porcupine.Operation
	for _, f := range h.Faults {
		if !f.Harmless() {
			deletions = append(deletions, porcupine.Operation{
				Input:  modelCall{Declaration: history.Declaration{Call: history.Delete}},
				Output: history.NoAnswer, Call: int64(f.Begun), Return: math.MaxInt64,
			})
		}
	}
	return deletions
}

// modelCall is a call as the model sees it.
type modelCall struct {
	history.Declaration
	// mayBeIgnored says that RabbitMQ may have answered "done" without doing anything.
	mayBeIgnored bool
}

// ignored reports whether an exchange may have been declared in vain. While a client deletes an exchange,
// RabbitMQ ignores others that declare it, and answers them as if it had not (rabbit_exchange:declare/7).
func ignored(h history.History, d history.Declaration) bool {
	return d.Of == history.Exchange && d.Call == history.Declare && d.Answer == history.Done &&
		slices.ContainsFunc(h.Declarations, func(other history.Declaration) bool {
			return other.Name == d.Name && other.Call == history.Delete && other.At <= d.Done &&
				(other.Done >= d.At || other.Answer == history.NoAnswer)
		})
}

// declaredModel is something that is declared, as its clients see it. The state is its type; empty if it is
// not there. Whoever declares an exchange or a queue that is there gets it as it is, or an error. A policy is
// a register: who declares it overwrites it.
var declaredModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{""} },
	Step: func(state, input, output any) []any {
		is, call, answer := state.(string), input.(modelCall), output.(history.Answer)
		var next []any
		if right, becomes := step(is, call.Declaration, answer); right {
			next = append(next, becomes)
		}
		if call.mayBeIgnored {
			next = append(next, is)
		}
		return next
	},
}).ToModel()

// step reports whether an answer to a call is right, and what the state is after it.
func step(is string, call history.Declaration, answer history.Answer) (right bool, becomes string) {
	switch call.Call {
	case history.Delete:
		return answer == history.Done || answer == history.NoAnswer, ""
	case history.Inspect:
		return (answer == history.Done) == (is != "") && (call.Type == "" || call.Type == is), is
	}
	if is == "" || call.Of == history.Policy {
		return answer == history.Done || answer == history.NoAnswer, call.Type
	}
	return answer == history.NoAnswer || (answer == history.Done) == (is == call.Type), is
}
