package definitions_test

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// TestImport has one kind of difficulty in each row. Every result must be a file that can be declared.
func TestImport(t *testing.T) {
	digest := md5.Sum([]byte("saltold"))
	oldHash := base64.StdEncoding.EncodeToString(append([]byte("salt"), digest[:]...))
	const mirror = `"policies": [{"name": "ha", "pattern": "^(?!amq\\.)", "definition": {"ha-mode": "all"}}]`
	const rights = `"configure": ".*", "write": ".*", "read": ".*"`
	for name, test := range map[string]struct {
		export, existing, vhost string
		// want is the application, and note a part of its notes.
		want, note string
	}{
		"mirrored queue": {
			export: mirror + `, "queues": [{"name": "q", "arguments": {"x-queue-mode": "lazy", "x-max-length": 9}}]`,
			want:   "queues: [{name: q, type: quorum, arguments: {x-max-length: 9, x-delivery-limit: -1}}]",
			note:   "is mirrored by the policy ha: it becomes a quorum queue"},
		"mirrored queues that can't": {
			export: mirror + `, "queues": [{"name": "a", "durable": false}, {"name": "b", "auto_delete": true},
				{"name": "c", "arguments": {"x-max-priority": 9}},
				{"name": "d", "arguments": {"x-overflow": "reject-publish-dlx"}}]`,
			want: `queues: [{name: a, type: classic, durable: false}, {name: b, type: classic, auto_delete: true},
  {name: c, type: classic, arguments: {x-max-priority: 9}},
  {name: d, type: classic, arguments: {x-overflow: reject-publish-dlx}}]`,
			note: "but has x-max-priority: it stays classic"},
		"a mirrored queue that expires": {
			export: mirror + `, "queues": [{"name": "q", "arguments": {"x-expires": 9}}]`,
			want:   "queues: [{name: q, type: classic, arguments: {x-expires: 9}}]",
			note:   "would not renew its expiry: it stays classic"},
		"a queue that expires by a policy, where the stack's default is quorum": {
			export: `"queues": [{"name": "q"}],
				"policies": [{"name": "p", "pattern": "q", "definition": {"expires": 9}}]`,
			existing: "vhosts: [{name: /, default_queue_type: quorum}]",
			want: "queues: [{name: q, type: classic}]\n" +
				"policies: [{name: p, pattern: q, definition: {expires: 9}}]",
			note: "can expire with delayed messages"},
		"a policy without mirrors wins": {
			export: `"queues": [{"name": "q"}], "policies": [{"name": "ha", "pattern": "", "definition": {"ha-mode": "all"}},
				{"name": "p", "pattern": "q", "priority": "1", "definition": {"expires": 9, "queue-mode": "lazy"}}]`,
			want: "queues: [{name: q, type: classic}]\n" +
				"policies: [{name: p, pattern: q, priority: 1, definition: {expires: 9}}]",
			note: "policy p in vhost / loses what is gone: queue-mode"},
		"a hidden policy comes out": {
			export: `"queues": [{"name": "q", "durable": false}], "policies": [
				{"name": "ha", "pattern": "", "priority": 1, "definition": {"ha-mode": "all"}},
				{"name": "p", "pattern": "", "definition": {"message-ttl": 9}}]`,
			want: "queues: [{name: q, type: classic, durable: false}]\n" +
				"policies: [{name: p, pattern: '', definition: {message-ttl: 9}}]",
			note: `gets the policy p, which it did not have: {"message-ttl":9}`},
		"the stack's default is quorum": {
			export:   `"vhosts": [{"name": "/"}], "queues": [{"name": "q"}]`,
			existing: "vhosts: [{name: /, default_queue_type: quorum}]",
			want:     "queues: [{name: q, type: quorum}]", note: "default_queue_type is quorum"},
		"arguments that are gone": {
			export: `"queues": [{"name": "q", "arguments": {"x-queue-master-locator": "random", "x-queue-version": 1,
				"x-consumer-timeout": 9, "x-ha-policy": "all"}}]`,
			want: "queues: [{name: q, type: classic, arguments: {x-ha-policy: all}}]",
			note: "loses x-queue-master-locator, which RabbitMQ 4.3 refuses"},
		"guest": {
			export: `"users": [{"name": "guest", "password_hash": "` + definitions.Hash("guest") + `"}],
				"permissions": [{"user": "guest", ` + rights + `}]`,
			note: "it is left out, with its permissions"},
		"the administrator's name, and a hash of before 3.6": {
			export: `"users": [{"name": "admin", "password_hash": "` + oldHash + `", "tags": "b, a"}],
				"permissions": [{"user": "admin", ` + rights + `}]`,
			want: "users: [{name: admin-imported, password_hash: " + oldHash + ", tags: [a, b], hashing_algorithm: " +
				"rabbit_password_hashing_md5}]\npermissions: [{user: admin-imported, " + rights + "}]",
			note: "it becomes admin-imported"},
		"no hash": {
			export: `"users": [{"name": "u", "password_hash": "${HASH}", "hashing_algorithm": null}]`,
			want:   "users: [name: u]", note: "is no hash"},
		"a user that the stack has": {
			export: `"users": [{"name": "app", "password": "s3cret"}]`, existing: "users: [name: app]",
			note: "keeps the password and the tags that it has there"},
		"what is not defined": {
			export: `"permissions": [{"user": "u", ` + rights + `}], "queues": [{"name": "q", "vhost": "v"}],
				"bindings": [{"source": "e", "destination": "q", "vhost": "v"}, {"source": "", "destination": "q"}]`,
			want: "vhosts: [name: v]\nqueues: [{name: q, vhost: v, type: classic}]", note: `lacks its exchange "e"`},
		"keys of people's own": {
			export: `"comment": 1, "exchanges": [{"name": "e", "type": "topic", "description": "x", "durable": "true",
				"arguments": null}, {"name": "e", "type": "fanout"}], "queues": [{"name": "amq.gen-1"}]`,
			want: "exchanges: [{name: e, type: topic}]", note: `has the unknown key "description"`},
		"one virtual host": {
			export: `"queues": [{"name": "q"}]`, vhost: "v",
			want: "vhosts: [name: v]\nqueues: [{name: q, vhost: v, type: classic}]", note: "vhost v is used and not"},
		"one virtual host of 4.1": {
			export: `"original_vhost_name": "v", "metadata": {"default_queue_type": "quorum"}, "limits": {},
				"queues": [{"name": "q", "arguments": {"x-queue-type": "classic"}}]`,
			want: "vhosts: [{name: v, default_queue_type: quorum}]\nqueues: [{name: q, vhost: v, type: classic}]"},
		"plugins": {
			export: `"exchanges": [{"name": "e", "type": "x-random"}], "parameters": [{"component": "shovel",
				"name": "s", "value": {"src-uri": ["amqp://u:s3cret@h"]}}]`,
			want: "exchanges: [{name: e, type: x-random}]\n" +
				"parameters: [{component: shovel, name: s, value: {src-uri: ['amqp://u:${S_SRC_PASSWORD}@h']}}]",
			note: "needs the plugin rabbitmq_random_exchange"},
		"limits of what the stack has": {
			export: `"users": [{"name": "app", "limits": {"max-channels": 5}}]`, existing: "users: [name: app]",
			note: `write {"max-channels":5} into its entry`},
		"the old cluster's name": {
			export: `"global_parameters": [{"name": "cluster_name", "value": "old"}]`, note: "belongs to the old"},
	} {
		t.Run(name, func(t *testing.T) {
			source := definitions.Source{Name: "export.json", Text: []byte("{" + test.export + "}")}
			old, notes, err := definitions.ParseExport(source, test.vhost)
			require.NoError(t, err)
			imported := definitions.Import(old, target, parse(t, test.existing))
			text, err := definitions.Render(imported.Application)
			require.NoError(t, err)
			assert.Equal(t, withoutPlaces(parse(t, test.want)), withoutPlaces(parse(t, string(text))), "%s", text)
			said := fmt.Sprint(notes, imported.Notes)
			assert.Contains(t, said, test.note)
			assert.NotContains(t, said, "s3cret")
			assert.Empty(t, imported.Passwords)
		})
	}
}

func TestPasswordsInPlainTextLeaveTheFile(t *testing.T) {
	old, _, err := definitions.ParseExport(
		definitions.Source{Text: []byte(`{"users": [{"name": "u", "password": 1234}]}`)}, "")
	require.NoError(t, err)
	imported := definitions.Import(old, target, &definitions.Application{})
	assert.Equal(t, map[string]string{"u": "1234"}, imported.Passwords)
	assert.Equal(t, withoutPlaces(parse(t, "users: [name: u]")), withoutPlaces(imported.Application))
}

func TestWhatANewerSeriesDenies(t *testing.T) {
	app := parse(t, `
policies: [{name: p, pattern: a, definition: {ha-mode: all, queue-version: 2}}]
queues: [{name: q, arguments: {x-queue-master-locator: random, x-ha-policy: all}}]`)
	assert.Empty(t, app.Denied(on(3, 13).Series))
	assert.Len(t, app.Denied(on(4, 2).Series), 1)
	assert.Equal(t, 2, strings.Count(app.Denied(on(4, 3).Series).Error(), "which RabbitMQ 4.3 refuses"))
}
