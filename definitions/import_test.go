package definitions_test

import (
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// Each case imports a definitions export from another cluster that has one difficulty. The result must
// always be a valid definitions file.
func TestImport(t *testing.T) {
	// md5Hash is a hash of the password "old" with the salt "salt", in the format that RabbitMQ used before
	// 3.6.
	digest := md5.Sum([]byte("saltold"))
	md5Hash := base64.StdEncoding.EncodeToString(append([]byte("salt"), digest[:]...))
	const mirroringPolicy = `"policies": [{"name": "ha", "pattern": "^(?!amq\\.)", "definition": {"ha-mode": "all"}}]`
	const fullPermissions = `"configure": ".*", "write": ".*", "read": ".*"`
	for name, test := range map[string]struct {
		// export is the content of the export's top-level JSON object, existing contains the definitions that the
		// stack already has, and vhost is the virtual host that is passed to ParseExport.
		export, existing, vhost string
		// want is the expected definitions file, and note is a substring of the expected notes.
		want, note string
	}{
		"mirrored queue": {
			export: mirroringPolicy + `, "queues": [{"name": "q", "arguments": {"x-queue-mode": "lazy", "x-max-length": 9}}]`,
			want:   "queues: [{name: q, type: quorum, arguments: {x-max-length: 9, x-delivery-limit: -1}}]",
			note:   "is mirrored by the policy ha: it becomes a quorum queue"},
		"mirrored queues that cannot become quorum queues": {
			export: mirroringPolicy + `, "queues": [{"name": "a", "durable": false}, {"name": "b", "auto_delete": true},
				{"name": "c", "arguments": {"x-max-priority": 9}},
				{"name": "d", "arguments": {"x-overflow": "reject-publish-dlx"}}]`,
			want: `queues: [{name: a, type: classic, durable: false}, {name: b, type: classic, auto_delete: true},
  {name: c, type: classic, arguments: {x-max-priority: 9}},
  {name: d, type: classic, arguments: {x-overflow: reject-publish-dlx}}]`,
			note: "but has x-max-priority: it remains a classic queue"},
		"a mirrored queue that expires": {
			export: mirroringPolicy + `, "queues": [{"name": "q", "arguments": {"x-expires": 9}}]`,
			want:   "queues: [{name: q, type: classic, arguments: {x-expires: 9}}]",
			note:   "would not renew its expiry: it remains a classic queue"},
		"a queue that expires through a policy while the stack defaults to quorum queues": {
			export: `"queues": [{"name": "q"}],
				"policies": [{"name": "p", "pattern": "q", "definition": {"expires": 9}}]`,
			existing: "vhosts: [{name: /, default_queue_type: quorum}]",
			want: "queues: [{name: q, type: classic}]\n" +
				"policies: [{name: p, pattern: q, definition: {expires: 9}}]",
			note: "can expire with delayed messages"},
		"a policy without mirroring has the higher priority": {
			export: `"queues": [{"name": "q"}], "policies": [{"name": "ha", "pattern": "", "definition": {"ha-mode": "all"}},
				{"name": "p", "pattern": "q", "priority": "1", "definition": {"expires": 9, "queue-mode": "lazy"}}]`,
			want: "queues: [{name: q, type: classic}]\n" +
				"policies: [{name: p, pattern: q, priority: 1, definition: {expires: 9}}]",
			note: "policy p in vhost / contains obsolete keys, which were removed: queue-mode"},
		"a shadowed policy takes effect": {
			export: `"queues": [{"name": "q", "durable": false}], "policies": [
				{"name": "ha", "pattern": "", "priority": 1, "definition": {"ha-mode": "all"}},
				{"name": "p", "pattern": "", "definition": {"message-ttl": 9}}]`,
			want: "queues: [{name: q, type: classic, durable: false}]\n" +
				"policies: [{name: p, pattern: '', definition: {message-ttl: 9}}]",
			note: `is now matched by the policy p, which did not apply to it before: {"message-ttl":9}`},
		"the stack's default is quorum": {
			export:   `"vhosts": [{"name": "/"}], "queues": [{"name": "q"}]`,
			existing: "vhosts: [{name: /, default_queue_type: quorum}]",
			want:     "queues: [{name: q, type: quorum}]", note: "default_queue_type is quorum"},
		"obsolete arguments": {
			export: `"queues": [{"name": "q", "arguments": {"x-queue-master-locator": "random", "x-queue-version": 1,
				"x-consumer-timeout": 9, "x-ha-policy": "all"}}]`,
			want: "queues: [{name: q, type: classic, arguments: {x-ha-policy: all}}]",
			note: "x-queue-master-locator, which RabbitMQ 4.3 rejects: the argument was removed"},
		"guest": {
			export: `"users": [{"name": "guest", "password_hash": "` + definitions.HashPassword("guest") + `"}],
				"permissions": [{"user": "guest", ` + fullPermissions + `}]`,
			note: "it was not imported, nor were its permissions"},
		"the administrator's name, and a hash from before RabbitMQ 3.6": {
			export: `"users": [{"name": "admin", "password_hash": "` + md5Hash + `", "tags": "b, a"}],
				"permissions": [{"user": "admin", ` + fullPermissions + `}]`,
			want: "users: [{name: admin-imported, password_hash: " + md5Hash + ", tags: [a, b], hashing_algorithm: " +
				"rabbit_password_hashing_md5}]\npermissions: [{user: admin-imported, " + fullPermissions + "}]",
			note: "it was renamed to admin-imported"},
		"invalid hash": {
			export: `"users": [{"name": "u", "password_hash": "${HASH}", "hashing_algorithm": null}]`,
			want:   "users: [name: u]", note: "has an invalid password_hash"},
		"a user that exists in the stack": {
			export: `"users": [{"name": "app", "password": "s3cret"}]`, existing: "users: [name: app]",
			note: "keeps its current password and tags"},
		"undefined references": {
			export: `"permissions": [{"user": "u", ` + fullPermissions + `}], "queues": [{"name": "q", "vhost": "v"}],
				"bindings": [{"source": "e", "destination": "q", "vhost": "v"}, {"source": "", "destination": "q"}]`,
			want: "vhosts: [name: v]\nqueues: [{name: q, vhost: v, type: classic}]",
			note: `refers to the missing exchange "e"`},
		"custom keys": {
			export: `"comment": 1, "exchanges": [{"name": "e", "type": "topic", "description": "x", "durable": "true",
				"arguments": null}, {"name": "e", "type": "fanout"}], "queues": [{"name": "amq.gen-1"}]`,
			want: "exchanges: [{name: e, type: topic}]", note: `has the unknown key "description"`},
		"export of a single virtual host": {
			export: `"queues": [{"name": "q"}]`, vhost: "v",
			want: "vhosts: [name: v]\nqueues: [{name: q, vhost: v, type: classic}]", note: "vhost v is used but not"},
		"export of a single virtual host from RabbitMQ 4.1": {
			export: `"original_vhost_name": "v", "metadata": {"default_queue_type": "quorum"}, "limits": {},
				"queues": [{"name": "q", "arguments": {"x-queue-type": "classic"}}]`,
			want: "vhosts: [{name: v, default_queue_type: quorum}]\nqueues: [{name: q, vhost: v, type: classic}]"},
		"plugins": {
			export: `"exchanges": [{"name": "e", "type": "x-random"}], "parameters": [{"component": "shovel",
				"name": "s", "value": {"src-uri": ["amqp://u:s3cret@h"]}}]`,
			want: "exchanges: [{name: e, type: x-random}]\n" +
				"parameters: [{component: shovel, name: s, value: {src-uri: ['amqp://u:${S_SRC_PASSWORD}@h']}}]",
			note: "needs the plugin rabbitmq_random_exchange"},
		"limits of an existing user": {
			export: `"users": [{"name": "app", "limits": {"max-channels": 5}}]`, existing: "users: [name: app]",
			note: `add {"max-channels":5} to its entry`},
		"the old cluster's name": {
			export: `"global_parameters": [{"name": "cluster_name", "value": "old"}]`, note: "belongs to the old"},
	} {
		t.Run(name, func(t *testing.T) {
			source := definitions.Source{Name: "export.json", Text: []byte("{" + test.export + "}")}
			old, notes, err := definitions.ParseExport(source, test.vhost)
			require.NoError(t, err)
			imported := definitions.Import(old, target, parse(t, cmp.Or(test.existing, "queues: []")))
			text, err := definitions.Render(imported.Application)
			require.NoError(t, err)
			assert.Equal(t, withoutPositions(parse(t, cmp.Or(test.want, "queues: []"))),
				withoutPositions(parse(t, string(text))), "%s", text)
			allNotes := fmt.Sprint(notes, imported.Notes)
			assert.Contains(t, allNotes, test.note)
			assert.NotContains(t, allNotes, "s3cret")
			assert.Empty(t, imported.Passwords)
		})
	}
}

func TestImportRemovesPlaintextPasswords(t *testing.T) {
	old, _, err := definitions.ParseExport(
		definitions.Source{Text: []byte(`{"users": [{"name": "u", "password": 1234}]}`)}, "")
	require.NoError(t, err)
	imported := definitions.Import(old, target, &definitions.Application{})
	assert.Equal(t, map[string]string{"u": "1234"}, imported.Passwords)
	assert.Equal(t, withoutPositions(parse(t, "users: [name: u]")), withoutPositions(imported.Application))
}

func TestUnsupportedDependsOnTheReleaseSeries(t *testing.T) {
	app := parse(t, `
policies: [{name: p, pattern: a, definition: {ha-mode: all, queue-version: 2}}]
queues: [{name: q, arguments: {x-queue-master-locator: random, x-ha-policy: all}}]`)
	// RabbitMQ 3.13 accepts all of these settings. 4.2 rejects ha-mode, and 4.3 also rejects
	// x-queue-master-locator.
	assert.Empty(t, app.Unsupported(targetOfSeries(3, 13).Series))
	assert.Len(t, app.Unsupported(targetOfSeries(4, 2).Series), 1)
	assert.Equal(t, 2,
		strings.Count(app.Unsupported(targetOfSeries(4, 3).Series).Error(), "which RabbitMQ 4.3 rejects"))
}
