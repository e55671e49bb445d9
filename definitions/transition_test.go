package definitions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// transition returns the transition from the definitions in one file to those in another, with pruning.
// Applications have declared the queues whose names begin with "app", so these are not pruned.
func transition(t *testing.T, before, after string) *definitions.Transition {
	t.Helper()
	actual, desired := parse(t, before), parse(t, after)
	owned := definitions.Owned{}
	for _, item := range actual.Items {
		if !strings.HasPrefix(item.Name, "app") {
			owned.Add(item.ID, nil)
		}
	}
	return definitions.NewTransition(actual, desired, definitions.Diff(desired, actual, owned, nil), true)
}

// edit removes the lines of a file that contain a text that begins with "-". It adds a text that begins with
// "+" as a line, and makes the replacement that any other text describes as "old => new".
func edit(t *testing.T, file string, edits ...string) string {
	t.Helper()
	for _, e := range edits {
		before := file
		switch e[0] {
		case '+':
			file += "\n  - " + e[1:]
		case '-':
			var kept strings.Builder
			for line := range strings.Lines(file) {
				if !strings.Contains(line, e[1:]) {
					kept.WriteString(line)
				}
			}
			file = kept.String()
		default:
			old, replacement, _ := strings.Cut(e, " => ")
			file = strings.ReplaceAll(file, old, replacement)
		}
		require.NotEqual(t, before, file, e)
	}
	return file
}

const (
	byArgument = `
exchanges:
  - {name: dlx, type: fanout}
  - {name: inner, type: fanout}
queues:
  - {name: orders, type: quorum, arguments: {x-dead-letter-exchange: dlx}}
  - {name: dead}
  - {name: viewer, auto_delete: true}
bindings:
  - {source: dlx, destination: inner, destination_type: exchange}
  - {source: dlx, destination: viewer}
  - {source: inner, destination: dead}`

	byPolicy = `
queues:
  - {name: orders, type: quorum}
  - {name: mail}
  - {name: dead}
  - {name: spare}
policies:
  - {name: orders, pattern: ^orders$, priority: 0, definition: {dead-letter-exchange: '',
      dead-letter-routing-key: dead, dead-letter-strategy: at-least-once, overflow: reject-publish}}
  - {name: mail, pattern: ^mail$, definition: {dead-letter-routing-key: dead, dead-letter-exchange: ''}}`

	byKey = `
exchanges:
  - {name: in, type: topic}
  - {name: dlx, type: topic}
  - {name: by-header, type: headers}
queues:
  - {name: orders, arguments: {x-dead-letter-exchange: dlx}}
  - {name: mail, arguments: {x-dead-letter-exchange: by-header}}
  - {name: dead}
bindings:
  - {source: in, destination: orders, routing_key: 'order.#'}
  - {source: dlx, destination: dead, routing_key: 'order.*.paid'}
  - {source: dlx, destination: dead, routing_key: order.new}
  - {source: dlx, destination: dead, routing_key: invoice.new}
  - {source: by-header, destination: dead, arguments: {kind: letter}}
  - {source: by-header, destination: dead, arguments: {kind: parcel}}`

	alternate = `
exchanges:
  - {name: in, type: direct, arguments: {alternate-exchange: rest}}
  - {name: events, type: topic}
  - {name: rest, type: fanout}
queues:
  - {name: unrouted}
bindings:
  - {source: rest, destination: unrouted}
policies:
  - {name: events, pattern: ^events$, definition: {alternate-exchange: rest}}`

	// Celery and NServiceBus delay messages like this, with one binary digit of the delay in each word.
	delayLevels = `
exchanges: [{name: level-1, type: topic}, {name: level-0, type: topic}, {name: due, type: topic}]
queues:
  - {name: level-1, arguments: {x-dead-letter-exchange: level-0}}
  - {name: level-0, arguments: {x-dead-letter-exchange: due}}
  - {name: work}
bindings:
  - {source: level-1, destination: level-1, routing_key: '1.#'}
  - {source: level-0, destination: level-0, routing_key: '*.1.#'}
  - {source: due, destination: work, routing_key: '#.work'}`

	sizeCap = "+{name: cap, pattern: .*, priority: %d, definition: {max-length: 100000}}"
)

func TestChangesThatBreakARoute(t *testing.T) {
	declaredByApplication := func(file string) string { return strings.ReplaceAll(file, "orders", "app-orders") }
	for name, test := range map[string]struct {
		before string
		edits  []string
		want   string // a part of the refusal, or empty if the change is allowed
	}{
		"the dead-letter queue is pruned": {byArgument, []string{"-dead}"},
			`queue orders in vhost / dead-letters to the exchange "dlx", and those messages would no longer reach ` +
				`the queue "dead"`},
		"a binding between exchanges is pruned": {byArgument, []string{"-destination: inner"}, `the queue "dead"`},
		"the exchange is pruned":                {byArgument, []string{"-name: dlx", "-source: dlx"}, `"dead"`},
		"an application's queue needs the route": {declaredByApplication(byArgument),
			[]string{"-app-orders", "-dead}"}, "queue app-orders"},
		"both queues are pruned":         {byArgument, []string{"-orders", "-dead}"}, ""},
		"another queue takes over":       {byArgument, []string{"dead} => dead-2}"}, ""},
		"a temporary queue is pruned":    {byArgument, []string{"-viewer"}, ""},
		"a route that has never worked":  {edit(t, byArgument, "-source: inner"), []string{"-dead}"}, ""},
		"a policy with a lower priority": {byPolicy, []string{fmt.Sprintf(sizeCap, -1)}, ""},
		"a policy with the same priority": {byPolicy, []string{fmt.Sprintf(sizeCap, 0)},
			`may choose "cap", which has the same priority as "orders"`},
		"a policy with a higher priority": {byPolicy, []string{fmt.Sprintf(sizeCap, 1)},
			`"cap" would replace "orders"`},
		"an existing tie": {edit(t, byPolicy, fmt.Sprintf(sizeCap, 0)), []string{"-spare"}, ""},
		"a tie is resolved": {edit(t, byPolicy, fmt.Sprintf(sizeCap, 0)),
			[]string{".*, priority: 0 => .*, priority: -1"}, ""},
		"a tie is lost": {edit(t, byPolicy, fmt.Sprintf(sizeCap, 0)),
			[]string{".*, priority: 0 => .*, priority: 1"}, `"cap" would replace`},
		"a pattern no longer matches": {byPolicy, []string{"^orders$ => ^order$"}, "would no longer match it"},
		"a key that classic queues do not support": {byPolicy,
			[]string{"exchange: ''}} => exchange: '', delivery-limit: 5}}"},
			"no policy with delivery-limit to a classic queue"},
		"the target of the default exchange is pruned": {byPolicy, []string{"-{name: dead}"}, `the queue "dead"`},
		"the route moves to a queue that is missing": {byPolicy, []string{"key: dead => key: missing"},
			`because they would go to the queue "missing"`},
		"the route moves": {byPolicy, []string{"key: dead => key: spare", "-{name: dead}"}, ""},
		"the messages would return to their queue": {byPolicy,
			[]string{"{dead-letter-routing-key: dead, => {"}, "queue mail"},
		"the route is removed from the policy": {byPolicy,
			[]string{"dead-letter-routing-key: dead, dead-letter-exchange: '' => max-length: 5"}, ""},
		"the policy of a queue in the files is pruned": {byPolicy, []string{"-^mail$"}, ""},
		"the policy of an application's queue is pruned": {
			edit(t, byPolicy, "{name: mail} => {name: app-mail}", "^mail$ => mail$"),
			[]string{"-mail"}, `the policy "mail" would be removed`},
		"an operator policy ends at-least-once": {byPolicy,
			[]string{"policies: => operator_policies: [{name: o, pattern: o, definition: {overflow: drop-head}}]" +
				"\npolicies:"}, "would do so at most once"},
		"the strategy is removed from the policy": {byPolicy,
			[]string{"dead-letter-strategy: at-least-once,  => "}, ""},
		"the binding for one key is pruned":   {byKey, []string{"-order.new"}, "queue orders"},
		"the binding for a pattern is pruned": {byKey, []string{"-order.*.paid"}, "queue orders"},
		"a pattern that overlaps the queue's is pruned": {edit(t, byKey, "order.*.paid => *.*.paid"),
			[]string{"-paid"}, "queue orders"},
		"a binding for other keys is pruned":      {byKey, []string{"-invoice.new"}, ""},
		"a wider binding replaces others":         {byKey, []string{"-order.new", "order.*.paid => order.#"}, ""},
		"the binding for some headers is pruned":  {byKey, []string{"-parcel"}, "queue mail"},
		"the queue of an alternate exchange goes": {alternate, []string{"-unrouted"}, "exchange in in vhost /"},
		"a policy displaces an alternate exchange": {alternate, []string{fmt.Sprintf(sizeCap, 1)},
			`exchange events in vhost / passes unroutable messages to the exchange "rest", and would lose`},
		"a policy for queues leaves exchanges alone": {alternate,
			[]string{fmt.Sprintf(sizeCap, 1), "priority: 1 => priority: 1, apply-to: queues"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			err := transition(t, test.before, edit(t, test.before, test.edits...)).Broken.Err()
			if test.want == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, test.want)
			}
		})
	}
}

func TestRoutesThatLeadNowhereAreReported(t *testing.T) {
	warnings := func(before, after string) string {
		return strings.Join(transition(t, before, after).Warnings(target.Series), "\n")
	}
	for _, file := range []string{byArgument, byPolicy, byKey, alternate, delayLevels} {
		assert.Empty(t, warnings(file, file))
		assert.Empty(t, warnings("queues: []", file))
	}
	unbound := edit(t, byArgument, "-source: inner")
	assert.Contains(t, warnings(unbound, unbound),
		`dead-letters to the exchange "dlx", which routes them to no queue`)
	assert.Contains(t, warnings("queues: [{name: app, arguments: {x-dead-letter-exchange: e}}]", "queues: []"),
		`the cluster: queue app in vhost / dead-letters to the exchange "e", which does not exist`)
	assert.Contains(t, warnings("queues: []", edit(t, byKey, "-routing_key: order.new", "-paid")),
		"queue orders in vhost / dead-letters")
	assert.Contains(t, warnings("queues: []", edit(t, byPolicy, fmt.Sprintf(sizeCap, 0))),
		`the policies "orders" and "cap" have the same priority`)
	assert.Contains(t, warnings(byPolicy, edit(t, byPolicy, "-^mail$")),
		`queue mail in vhost / no longer dead-letters to the queue "dead"`)
}

// Each of the queues has a dead-letter queue of its own behind one shared exchange. The test would time out
// if the routes of the queues were compared with all bindings again and again.
func TestThousandsOfRoutesAreComparedQuickly(t *testing.T) {
	var queues, bindings strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&queues, "\n  - {name: q%d, arguments: {x-dead-letter-exchange: dlx}}", i)
		fmt.Fprintf(&queues, "\n  - {name: dead%d}", i)
		fmt.Fprintf(&bindings, "\n  - {source: in, destination: q%d, routing_key: 'k%[1]d.#'}"+
			"\n  - {source: dlx, destination: dead%[1]d, routing_key: 'k%[1]d.#'}", i)
	}
	file := "exchanges: [{name: in, type: topic}, {name: dlx, type: topic}]\nqueues:" + queues.String() +
		"\nbindings:" + bindings.String()
	change := transition(t, file, edit(t, file, "-dead1234"))
	require.Len(t, change.Broken, 1)
	assert.Len(t, change.Warnings(target.Series), 1)
}

func TestEmptyFilesAreRefused(t *testing.T) {
	for _, text := range []string{
		"", " \n\n", "# a comment\n", "null", "~", "---\n", "{}", "\ufeff", "\ufeff{}\n", "queues:\n",
		`{"rabbit_version": "4.3.6"}`,
	} {
		_, err := definitions.Parse(target, definitions.Source{Name: "other.yaml", Text: []byte("users: []")},
			definitions.Source{Name: "app.yaml", Text: []byte(text)})
		require.ErrorContains(t, err, "app.yaml:1: the file is ", "%q", text)
		assert.NotContains(t, err.Error(), "other.yaml")
	}
	nothing, err := definitions.Render(&definitions.Application{})
	require.NoError(t, err)
	assert.Empty(t, parse(t, string(nothing)).Items)
}

func TestTheDefaultLimitPoliciesAreNotDefinitions(t *testing.T) {
	const export = `{"parameters": [{"component": "operator_policy", "vhost": "/",
		"name": "warren-default-limit",
		"value": {"pattern": ".*", "priority": 100000000, "definition": {"delivery-limit": -1}}}]}`
	actual, err := definitions.FromExport([]byte(export), []byte("[]"), []byte("[]"))
	require.NoError(t, err)
	assert.Empty(t, actual.Items)
	assert.Empty(t, parse(t, export).Items)
}
