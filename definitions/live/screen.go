package live

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"warren/definitions"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

// These limits keep one call to a node below 1 MiB.
const (
	maxQuestionBytes = 512
	questionsPerCall = 2000
)

// Validate is like [Validator.Validate], but first screens the items with the validators of the running node.
// A temporary node is only booted for the items that these do not accept.
func (s *State) Validate(
	ctx context.Context, v Validator, items []definitions.Item, known ...*definitions.Application,
) error {
	if v.acceptsAll() {
		return nil
	}
	return v.Validate(ctx, s.screen(ctx, items, known), known...)
}

// screen returns the items that the running node does not accept without declaring them. These are the
// invalid items and the unusual ones, or all items if the node cannot be asked.
func (s *State) screen(
	ctx context.Context, items []definitions.Item, known []*definitions.Application,
) (doubtful []definitions.Item) {
	if s.evaluate == nil || s.Outputs().SelfTest.Check(topology.FeatureDefinitionsCheck) != nil {
		return items
	}
	known = append(slices.Clone(known), s.Actual)
	questions := make([]string, len(items))
	distinct := map[string]bool{}
	for i, item := range items {
		questions[i] = question(item, known)
		if questions[i] != "" && len(questions[i]) <= maxQuestionBytes {
			distinct[questions[i]] = true
		}
	}
	accepted := map[string]bool{}
	for batch := range slices.Chunk(slices.Sorted(maps.Keys(distinct)), questionsPerCall) {
		var answers []bool
		call := erlang.Definitions("accepts", json.RawMessage("["+strings.Join(batch, ",")+"]"))
		err := wait.WithTimeout(ctx, listTimeout, func(ctx context.Context) error {
			return call.Run(ctx, s.evaluate, &answers)
		})
		if err != nil || len(answers) != len(batch) {
			return items
		}
		for i, answer := range answers {
			accepted[batch[i]] = answer
		}
	}
	for i, item := range items {
		if !accepted[questions[i]] {
			doubtful = append(doubtful, item)
		}
	}
	return doubtful
}

// question returns the JSON from which warren_definitions.erl decides whether an item is valid, or "" if it
// cannot decide that. The question is the body of the item's declaration, together with its kind. It has no
// names, so that many items share a question. For a binding, it also has the type of the source.
func question(item definitions.Item, known []*definitions.Application) string {
	lookUp := func(id definitions.ID, key string) (text string) {
		for _, app := range known {
			found, _ := app.Find(id)
			text = cmp.Or(text, found.Text(key))
		}
		return text
	}
	fields := requestBody(item)
	switch item.Kind {
	case definitions.VHost, definitions.Permission, definitions.Policy, definitions.Exchange:
	case definitions.Queue:
		defaultType := lookUp(definitions.ID{Kind: definitions.VHost, Name: item.VHost}, "default_queue_type")
		if defaultType != "" {
			arguments := map[string]any{topology.QueueTypeArgument: defaultType}
			maps.Copy(arguments, item.Object("arguments"))
			fields["arguments"] = arguments
		}
	case definitions.Binding:
		source, destination := item.Ends()
		if destination.Name == "" {
			return "" // Nothing can be bound to the default exchange.
		}
		// Most predeclared exchanges are named after their types.
		predeclaredType, isPredeclared := strings.CutPrefix(source.Name, "amq.")
		fields["type"] = lookUp(source, "type")
		if isPredeclared {
			fields["type"] = predeclaredType
		}
	default:
		return ""
	}
	fields["kind"] = item.Kind
	return definitions.Canonical(fields)
}
