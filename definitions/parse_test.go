package definitions_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

// target is a cluster of the current release series with the plugins that these tests use.
var target = definitions.Target{
	Series:        topology.Series{Major: 4, Minor: 3},
	Plugins:       []string{"rabbitmq_federation", "rabbitmq_shovel_management"},
	ReservedUsers: []string{"admin"},
}

// targetOfSeries returns a target of the given release series, without plugins.
func targetOfSeries(major, minor int) definitions.Target {
	return definitions.Target{Series: topology.Series{Major: major, Minor: minor}}
}

// Each case contains one kind of error.
func TestProblemsAreReportedWithLineNumbers(t *testing.T) {
	for name, test := range map[string]struct {
		file string
		want []string // the expected prefix of each line of the error
	}{
		"invalid YAML": {file: "queues:\n  - {name: a",
			want: []string{"app.yaml:1: the file is neither YAML nor JSON"}},
		"not a map": {file: "- queues", want: []string{"app.yaml:1: the file is not a map"}},
		"unknown section": {file: "vhosts: []\nqueus:\n  - name: a", want: []string{
			`app.yaml:2: the key "queus" is unknown: remove it; did you mean "queues"?`}},
		"section that is not a list": {file: "queues:\n  name: a",
			want: []string{"app.yaml:1: the section queues is not a list"}},
		"entry that is not a map": {file: "queues:\n  - a",
			want: []string{"app.yaml:2: an entry of queues is not a map"}},
		"unknown key": {file: "queues:\n  - name: a\n    argumnts: {}", want: []string{
			`app.yaml:3: queue a has the unknown key "argumnts": remove it; did you mean "arguments"?`}},
		"duplicate key": {file: "queues:\n  - name: a\n    durable: true\n    durable: false",
			want: []string{
				`app.yaml:4: the key "durable" is already defined on line 3`}},
		"missing key": {file: "queues:\n  - {name: a}\nexchanges:\n  - name: e", want: []string{
			`app.yaml:4: exchange e is missing the key "type": specify a string`}},
		"wrong type": {file: "queues:\n  - name: a\n    durable: \"yes\"", want: []string{
			`app.yaml:3: queue a has the invalid value "yes" for "durable": specify true or false`}},
		"empty name": {file: "queues:\n  - name: ''", want: []string{`app.yaml:2: queue has an empty "name"`}},
		"name too long": {file: "queues:\n  - name: " + strings.Repeat("x", 256), want: []string{
			"app.yaml:2: queue has a name of 256 bytes: use at most 255"}},
		"reserved name": {file: "queues:\n  - name: amq.gen", want: []string{
			`app.yaml:2: queue amq.gen in vhost / has a name that begins with "amq."`}},
		"duplicate entry": {file: "queues:\n  - name: a\n  - name: a", want: []string{
			"app.yaml:3: queue a in vhost / is already defined in app.yaml:2"}},
		"missing vhost": {file: "vhosts:\n  - name: shop\nqueues:\n  - name: a\n    vhost: shp", want: []string{
			`app.yaml:5: queue a in vhost shp refers to a virtual host that is not in the definitions files: add it to vhosts; did you mean "shop"?`}},
		"permission of a missing user": {
			file: "users:\n  - name: orders\npermissions:\n  - {user: order, configure: '', write: '', read: ''}",
			want: []string{`app.yaml:4: permission order in vhost / refers to the user "order", which is not in the definitions files: add it to users; did you mean "orders"?`}},
		"password in the file": {file: "users:\n  - name: orders\n    password: s3cret", want: []string{
			"app.yaml:3: user orders has a plaintext password"}},
		"reserved user": {file: "users:\n  - name: admin\n  - name: guest\n  - name: warren-agent",
			want: []string{
				"app.yaml:2: user admin has a name that is reserved by the stack",
				"app.yaml:4: user warren-agent has a name that is reserved by the stack"}},
		"invalid password hash": {
			file: "users:\n  - name: a\n    password_hash: x\n    hashing_algorithm: md5",
			want: []string{
				`app.yaml:3: user a has an invalid password_hash`,
				`app.yaml:4: user a has the unknown hashing_algorithm "md5"`}},
		"second document": {file: "vhosts: []\n---\nqueues:\n  - name: a", want: []string{
			"app.yaml:2: the file contains a second YAML document: remove the `---` line that starts it"}},
		"conflicting queue types": {
			file: "queues:\n  - name: a\n    type: stream\n    arguments: {x-queue-type: classic}", want: []string{
				`app.yaml:3: queue a in vhost / has the type stream, which conflicts with x-queue-type: classic`}},
		"binding from a missing exchange": {
			file: "exchanges:\n  - {name: orders, type: topic}\nqueues:\n  - name: a\nbindings:\n  - source: " +
				"order\n    destination: a",
			want: []string{`app.yaml:6: binding order -> queue a in vhost / routes from the exchange "order", which is not in the definitions files: add it to exchanges; did you mean "orders"?`}},
		"binding to a missing queue": {file: "bindings:\n  - source: amq.topic\n    destination: a", want: []string{
			`app.yaml:3: binding amq.topic -> queue a in vhost / routes to the queue "a", which is not in the definitions files`}},
		"invalid destination type": {file: "bindings:\n  - source: amq.topic\n    destination: a\n    " +
			"destination_type: queu", want: []string{
			`app.yaml:4: binding amq.topic -> queu a in vhost / has the invalid destination_type "queu"`}},
		"password in a URI": {
			file: "parameters:\n  - component: federation-upstream\n    name: u\n    value:\n      uri: " +
				"[amqp://u:secret@north, 'amqp://u:${NORTH}@north']",
			want: []string{"app.yaml:4: parameter federation-upstream u in vhost / contains a URI with a password"}},
		"recursive alias": {file: "queues: &q\n  - [*q, *q]",
			want: []string{"app.yaml:2: the file is nested more than 64 levels deep"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := definitions.Parse(target, definitions.Source{Name: "app.yaml", Text: []byte(test.file)})
			var problems topology.Problems
			require.ErrorAs(t, err, &problems)
			var lines []string
			for _, problem := range problems {
				lines = append(lines, problem.String())
			}
			require.Len(t, lines, len(test.want), "%s", strings.Join(lines, "\n"))
			for i, want := range test.want {
				assert.True(t, strings.HasPrefix(lines[i], want), "%s\n  should begin with\n%s", lines[i], want)
			}
			assert.NotContains(t, err.Error(), "s3cret")
			assert.NotContains(t, err.Error(), ":secret@")
		})
	}
}

// The file has features of JSON that a YAML parser may reject or misread: a byte order mark, tabs, a
// surrogate pair, an escaped slash, the largest int64, and an exponent.
func TestJSONIsReadAsJSON(t *testing.T) {
	app := parse(t, "\ufeff{\n\t\"queues\": [\n\t\t"+
		`{"name": "\ud83d\udc07", "vhost": "\/", "arguments": {"x-max-length": 9223372036854775807, "a": 1e3, "b": null}}]}`)
	queue := app.Items[0]
	assert.Equal(t, definitions.ID{Kind: definitions.Queue, VHost: "/", Name: "🐇"}, queue.ID)
	assert.Equal(t, 3, queue.Position.Line)
	assert.Equal(t, map[string]any{"x-max-length": int64(1<<63 - 1), "a": int64(1000), "b": nil},
		queue.Object("arguments"))
}

func TestWarnings(t *testing.T) {
	// Each case is a definitions file and a substring of the expected warnings. An empty substring means that
	// there must be no warnings.
	for _, test := range [][2]string{
		{"users: [name: guest]", "app.yaml:1: user guest is RabbitMQ's well-known default user"},
		{"queues: [{name: q, arguments: {x-max-lengt: 5}}]", `did you mean "x-max-length"?`},
		{"queues: [{name: q, arguments: {x-dead-letter-exchange: e}}]", `the exchange "e", which does not`},
		{"queues: [{name: q, arguments: {x-dead-letter-strategy: at-least-once}}]",
			"can lose dead-lettered messages"},
		{"queues: [{name: q, type: quorum}]", ""},
		{"exchanges: [{name: e, type: topic, arguments: {alternate-exchange: f}}]", `to the exchange "f"`},
		{"queues: [{name: q, arguments: {x-dead-letter-exchange: '', x-dead-letter-routing-key: d}}]", `queue "d"`},
		{"users: [name: u]\ntopic_permissions: [{user: u, exchange: e, read: a, write: a}]",
			"refers to an exchange"},
		{"queues: [{name: q, type: quorum, arguments: {x-expires: 9, x-message-ttl: 3}}]", "does not renew"},
		{"vhosts: [{name: /, default_queue_type: quorum}]\nqueues: [{name: q, arguments: {x-message-ttl: 3}}]\n" +
			"policies: [{name: p, pattern: q, definition: {expires: 9}}]", "remove the vhost's default_queue_type"},
		{"queues: [{name: q, arguments: {x-expires: 9, x-message-ttl: 3}}]", ""},
		{"queues: [{name: q, arguments: {x-tenant-of-ours: 5}}]", ""},
		{"queues: [{name: q, type: quorum}]\n" +
			`policies: [{name: p, pattern: '^(?!amq\.)', definition: {delivery-limit: -1}}]`, ""},
	} {
		file := test[0]
		want := test[1]
		app := parse(t, file)
		warnings := strings.Join(app.Warnings(target.Series, app.Items), "\n")
		assert.Contains(t, warnings, want, file)
		assert.Equal(t, want == "", warnings == "", "%s: %s", file, warnings)
	}
	// A negative delivery limit means "unlimited" only since RabbitMQ 4.0, so it causes a warning for 3.10.
	app := parse(t, "queues: [{name: q, type: quorum, arguments: {x-delivery-limit: -1}}]")
	assert.Contains(t, app.Warnings(targetOfSeries(3, 10).Series, app.Items)[0],
		"drops every message that is requeued")
}

// Both files contain errors, and the second file refers to definitions in the first.
func TestProblemsInAllFilesAreReportedTogether(t *testing.T) {
	_, err := definitions.Parse(target,
		definitions.Source{Name: "a.yaml", Text: []byte("exchanges:\n  - {name: e, type: topic}\n" +
			"queues:\n  - {name: q, durabel: true}\n")},
		definitions.Source{Name: "b.json", Text: []byte(`{"bindings":[
			{"source":"e","vhost":"/","destination":"q","destination_type":"queue","routing_key":"","arguments":{}},
			{"source":"f","vhost":"/","destination":"q","destination_type":"queue","routing_key":"","arguments":{}}],
			"queues":[{"name":"q","vhost":"/","durable":true,"auto_delete":false,"arguments":{}}]}`)})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	text := err.Error()
	assert.Equal(t, 3, len(problems), text)
	assert.Contains(t, text, "3 mistakes; nothing was changed")
	assert.Contains(t, text, "a.yaml:4: queue q has the unknown key")
	assert.Contains(t, text, `b.json:3: binding f -> queue q in vhost / routes from the exchange "f"`)
	assert.Contains(t, text, "b.json:4: queue q in vhost / is already defined in a.yaml:4")
}

func TestErrorUsesTheSingularForOneProblem(t *testing.T) {
	err := error(topology.Problems{{File: "app.yaml", Key: "queue"}})
	assert.Contains(t, err.Error(), "1 mistake;")
	assert.True(t, errors.As(err, new(topology.Problems)))
}
