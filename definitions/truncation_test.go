package definitions_test

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
)

func TestTruncation(t *testing.T) {
	const (
		rejecting = "{name: cap, pattern: .*, definition: {max-length: 10, overflow: reject-publish}}"
		dropping  = "{name: cap, pattern: .*, definition: {max-length: 10}}"
		own       = "{name: own, pattern: ^q$, priority: 1, definition: {message-ttl: 5}}"
		// These are the definitions of interim policies.
		onlyOverflow    = `{"overflow":"reject-publish"}`
		ownWithOverflow = `{"message-ttl":5,"overflow":"reject-publish"}`
	)
	policies := func(entries ...string) string { return "policies: [" + strings.Join(entries, ", ") + "]" }
	const none = "policies: []"
	for name, test := range map[string]struct {
		queue, before, after string
		// limit is the number of messages that the queue is cut to, or 0.
		limit   int64
		interim []string
	}{
		"a new limit": {"type: quorum", none, policies(dropping), 10, nil},
		"an operator's limit": {"type: quorum", policies(own),
			policies(own) + "\noperator_" + policies(dropping), 10, nil},
		"a lower limit":               {"arguments: {x-max-length: 11}", none, policies(dropping), 10, nil},
		"a higher limit":              {"arguments: {x-max-length: 9}", none, policies(dropping), 0, nil},
		"an outranked limit":          {"type: quorum", policies(own), policies(own, dropping), 0, nil},
		"a fall back to a limit":      {"type: quorum", policies(own, dropping), policies(dropping), 10, nil},
		"the end of reject-publish":   {"type: quorum", policies(rejecting), policies(dropping), 10, nil},
		"a temporary queue":           {"auto_delete: true", none, policies(dropping), 0, nil},
		"a stream has no such limit":  {"type: stream", none, policies(dropping), 0, nil},
		"a quorum queue that rejects": {"type: quorum", none, policies(rejecting), 0, nil},
		"a classic queue that already rejects": {"arguments: {x-overflow: reject-publish}", none,
			policies(dropping), 0, nil},
		"a classic queue whose argument drops": {"arguments: {x-overflow: drop-head}", none,
			policies(rejecting), 10, nil},
		"a classic queue gets both settings": {"type: classic", none, policies(rejecting), 0,
			[]string{onlyOverflow}},
		"a classic queue gets both from an operator": {"type: classic", none, "operator_" + policies(rejecting), 0,
			[]string{onlyOverflow}},
		"a policy with both reaches a classic queue": {"type: classic",
			edit(t, policies(rejecting), ".* => ^other"), policies(rejecting), 0, []string{onlyOverflow}},
		"a classic queue falls back to both": {"type: classic", policies(own, rejecting), policies(rejecting), 0,
			[]string{ownWithOverflow}},
		"a narrowed policy makes it fall back": {"type: classic", policies(own, rejecting),
			edit(t, policies(own, rejecting), "^q$ => ^other"), 0, []string{ownWithOverflow}},
	} {
		t.Run(name, func(t *testing.T) {
			queues := "queues: [{name: q, " + test.queue + "}]\n"
			actual, desired := parse(t, queues+test.before), parse(t, queues+test.after)
			owned := definitions.Owned{}
			for _, item := range actual.Items {
				owned.Add(item.ID, nil)
			}
			truncation := definitions.FindTruncation(actual, definitions.Diff(desired, actual, owned, nil).Changes)
			assert.Equal(t, test.limit, truncation.Limits[actual.OfKind(definitions.Queue)[0].ID].Messages)
			var interim []string
			for _, versions := range truncation.Interim {
				for _, version := range versions {
					interim = append(interim, definitions.Canonical(version.Object("definition")))
				}
			}
			assert.Equal(t, test.interim, interim)
		})
	}
}

func TestExcess(t *testing.T) {
	assert.Equal(t, 90, definitions.Limit{Messages: 10, Bytes: math.MaxInt64}.Excess(100, 1000))
	assert.Equal(t, 75, definitions.Limit{Messages: 50, Bytes: 255}.Excess(100, 1000))
	assert.Zero(t, definitions.Limit{Messages: 100, Bytes: 1000}.Excess(100, 1000))
}
