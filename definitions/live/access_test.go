package live

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

const (
	fullAccess  = "configure: .*, write: .*, read: .*"
	wasReplaced = "would get a password back"
)

// history applies one version of the files after another to a simulated cluster.
type history struct {
	t      *testing.T
	broker *fakeBroker
	state  *State
}

// newHistory returns a cluster in which the user app has a connection to each of the virtual hosts / and v.
func newHistory(t *testing.T) *history {
	b := &fakeBroker{responses: map[string]string{
		"connections/username/app":   `[{"name": "app-default", "vhost": "/"}, {"name": "app-v", "vhost": "v"}]`,
		"connections/username/admin": `[{"name": "admin", "vhost": "/"}]`,
	}}
	return &history{t, b, b.startCluster(t, &definitions.Application{})}
}

// apply applies a file, and returns the connections that it closes.
func (h *history) apply(file string, options Options) (closed []string, err error) {
	h.t.Helper()
	h.broker.changes = nil
	desired := parse(h.t, file)
	results, err := h.state.Apply(h.t.Context(), desired, options)

	items := map[definitions.ID]definitions.Item{}
	for _, item := range h.state.Actual.Items {
		items[item.ID] = item
	}
	for _, result := range results {
		switch item, _ := desired.Find(result.ID); result.Outcome {
		case Removed:
			delete(items, result.ID)
		case Created, Updated:
			if _, hashed := item.PasswordHash(); item.Kind == definitions.User && !hashed {
				hash := definitions.HashPassword(options.Passwords[item.Name])
				item.Properties[definitions.KeyPasswordHash] = hash
				h.state.Owned[item.ID] = definitions.Fingerprint(hash)
			}
			items[result.ID] = item
		}
	}
	h.state.Actual = definitions.New(maps.Values(items))
	// The next run reads the record from the cluster.
	stored := definitions.Canonical(h.state.access)
	h.state.access = definitions.AccessRecord{}
	require.NoError(h.t, json.Unmarshal([]byte(stored), &h.state.access))

	for _, change := range h.broker.changes {
		if name, found := strings.CutPrefix(change, "DELETE connections/"); found {
			closed = append(closed, strings.TrimSuffix(name, "?disable_stats=true"))
		}
	}
	slices.Sort(closed)
	return closed, err
}

// deploy applies a file as a deployment does, with a password for the user app.
func (h *history) deploy(file, password string) (closed []string, err error) {
	h.t.Helper()
	return h.apply(file, Options{WholeStack: true, Passwords: map[string]string{"app": password}})
}

func (h *history) mustDeploy(file, password string) (closed []string) {
	h.t.Helper()
	closed, err := h.deploy(file, password)
	require.NoError(h.t, err)
	return closed
}

func (h *history) has(kind definitions.Kind, name string) bool {
	return slices.ContainsFunc(h.state.Actual.OfKind(kind),
		func(item definitions.Item) bool { return item.Name == name })
}

// appFile returns a file that gives the user app full access to v, and the given permission in /.
func appFile(permission string) string {
	if permission != "" {
		permission = "{user: app, " + permission + "}"
	}
	return "vhosts: [{name: v}]\nusers: [{name: app}]\npermissions: [{user: app, vhost: v, " + fullAccess +
		"}, " + permission + "]\n"
}

func TestOnlyTheConnectionsThatLoseAccessAreClosed(t *testing.T) {
	const (
		narrow = "configure: ^a, write: .*, read: ^a"
		topic  = "topic_permissions: [{user: app, exchange: amq.topic, write: .*, read: ^a}]"
	)
	both, one := []string{"app-default", "app-v"}, []string{"app-default"}
	withTags := func(tags string) string {
		return strings.Replace(appFile(narrow), "{name: app}", "{name: app, tags: ["+tags+"]}", 1)
	}
	for name, test := range map[string]struct {
		before, after, password string
		want                    []string
	}{
		"no change":                 {appFile(narrow), appFile(narrow), "first", nil},
		"a new password":            {appFile(narrow), appFile(narrow), "second", both},
		"a removed user":            {appFile(narrow), "queues: []", "first", both},
		"a removed permission":      {appFile(narrow), appFile(""), "first", one},
		"a narrower permission":     {appFile(fullAccess), appFile(narrow), "first", one},
		"a wider permission":        {appFile(narrow), appFile(fullAccess), "first", nil},
		"a new permission":          {appFile(""), appFile(narrow), "first", nil},
		"a new topic permission":    {appFile(narrow), appFile(narrow) + topic, "first", one},
		"a former topic permission": {appFile(narrow) + topic, appFile(narrow), "first", nil},
		"a former impersonator":     {withTags("impersonator"), withTags(""), "first", both},
		"another former tag":        {withTags("monitoring"), withTags(""), "first", nil},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory(t)
			assert.Empty(t, h.mustDeploy(test.before, "first"))
			assert.Equal(t, test.want, h.mustDeploy(test.after, test.password))
			assert.Empty(t, h.mustDeploy(test.after, test.password), "connections are only closed once")
		})
	}
}

func TestAUserIsRemovedWithoutPruningAndDespiteARefusal(t *testing.T) {
	h := newHistory(t)
	h.mustDeploy(appFile(fullAccess)+"queues: [{name: old}, {name: q}]", "first")
	_, err := h.deploy("queues: [{name: q, type: quorum}]", "")
	require.ErrorContains(t, err, "RabbitMQ cannot change")
	assert.False(t, h.has(definitions.User, "app"))
	assert.False(t, h.has(definitions.Permission, "app"))
	assert.True(t, h.has(definitions.Queue, "old"))
}

func TestOnlyUsersThatHaveLeftTheStacksFilesAreRemoved(t *testing.T) {
	h := newHistory(t)
	h.mustDeploy(appFile(fullAccess), "first")
	extra := "users: [{name: extra, password_hash: " + definitions.HashPassword("x") + "}]"
	_, err := h.apply(extra, Options{})
	require.NoError(t, err)
	assert.True(t, h.has(definitions.User, "app"), "a further file does not replace the stack's files")

	h.mustDeploy(appFile(fullAccess), "first")
	assert.True(t, h.has(definitions.User, "extra"), "the user has never been in the stack's files")

	h.mustDeploy(extra, "")
	h.mustDeploy("queues: []", "")
	assert.False(t, h.has(definitions.User, "extra"))
}

func TestAReplacedPasswordDoesNotComeBack(t *testing.T) {
	withHash := func(hash string) string { return "users: [{name: app, password_hash: '" + hash + "'}]" }
	plain, hashed := "users: [{name: app}]", withHash(definitions.HashPassword("first"))
	rehashed := withHash(definitions.HashPassword("second"))
	type version struct{ file, password string }
	// The last version of each case must be refused.
	for name, versions := range map[string][]version{
		"an older stack file":       {{plain, "first"}, {plain, "second"}, {plain, "third"}, {plain, "first"}},
		"a user that is back":       {{plain, "first"}, {"queues: []", ""}, {plain, "first"}},
		"an older hash":             {{hashed, ""}, {rehashed, ""}, {hashed, ""}},
		"the password of a hash":    {{hashed, ""}, {plain, "second"}, {plain, "first"}},
		"a user without a password": {{hashed, ""}, {withHash(""), ""}, {hashed, ""}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory(t)
			for _, v := range versions[:len(versions)-1] {
				h.mustDeploy(v.file, v.password)
			}
			last := versions[len(versions)-1]
			_, err := h.deploy(last.file, last.password)
			require.ErrorContains(t, err, "user app "+wasReplaced)
			assert.Empty(t, h.broker.changes)
			h.mustDeploy(plain, "a new one")
		})
	}
}

// The cluster has only the record of owned definitions, as Warren 0.1.0 has left it.
func TestThePasswordsOfAnOlderStackDoNotComeBack(t *testing.T) {
	h := newHistory(t)
	deploy := func(password string) error {
		_, err := h.apply("users: [{name: app}]", Options{
			WholeStack: true, Passwords: map[string]string{"app": password},
			GeneratedPassword: func(string) string { return "generated" },
		})
		return err
	}
	require.NoError(t, deploy("configured"))
	h.state.access = definitions.AccessRecord{}
	require.ErrorContains(t, deploy("generated"), "--path 'warren:userPasswords[\"app\"]'")
	require.NoError(t, deploy("new"))
	require.ErrorContains(t, deploy("configured"), wasReplaced)
}

func TestAPasswordThatWasChangedByHandCanBeRestored(t *testing.T) {
	h := newHistory(t)
	h.mustDeploy(appFile(""), "first")
	user, _ := h.state.Actual.Find(definitions.ID{Kind: definitions.User, Name: "app"})
	user.Properties[definitions.KeyPasswordHash] = definitions.HashPassword("by hand")
	assert.Empty(t, h.mustDeploy(appFile(""), "first"))
	closed, err := h.apply(appFile(""),
		Options{RestoreUsers: true, WholeStack: true, Passwords: map[string]string{"app": "first"}})
	require.NoError(t, err)
	assert.Len(t, closed, 2)
}

func TestTheAdministratorsPasswordDoesNotComeBack(t *testing.T) {
	h := newHistory(t)
	deploy := func(password string) ([]string, error) {
		return h.apply("queues: []", Options{PasswordSettings: []definitions.PasswordSetting{
			{Key: "warren:adminPassword", Password: password, User: "admin", Earlier: []string{"first"}},
		}})
	}
	for _, step := range []struct {
		password string
		want     []string
	}{{"first", nil}, {"second", []string{"admin"}}, {"second", nil}} {
		closed, err := deploy(step.password)
		require.NoError(t, err)
		assert.Equal(t, step.want, closed)
	}
	_, err := deploy("first")
	require.ErrorContains(t, err, "warren:adminPassword "+wasReplaced)
}

func TestTheNextRunClosesTheConnectionsThatAFailedRunHasLeft(t *testing.T) {
	h := newHistory(t)
	h.mustDeploy(appFile(fullAccess), "first")
	h.broker.onChange = func(_ *http.Request, change string) int {
		if strings.HasPrefix(change, "DELETE connections/") {
			return http.StatusInternalServerError
		}
		return http.StatusNoContent
	}
	_, err := h.deploy(appFile(""), "first")
	require.ErrorContains(t, err, "the connections of user app in vhost / may still have their old access")
	h.broker.onChange = nil
	assert.Equal(t, []string{"app-default"}, h.mustDeploy(appFile(""), "first"))
}

func TestThePlanListsWhatRabbitMQClosesByItself(t *testing.T) {
	const narrow = "configure: ^a, write: .*, read: ^a"
	topic := func(read string) string {
		return appFile(narrow) + "topic_permissions: [{user: app, exchange: amq.topic, write: .*, read: " + read +
			"}]"
	}
	one := []definitions.Connections{{User: "app", VHost: "/"}}
	for name, test := range map[string]struct {
		before, after, password string
		want                    []definitions.Connections
	}{
		"no change":                      {appFile(narrow), appFile(narrow), "first", nil},
		"a wider permission":             {appFile(narrow), appFile(fullAccess), "first", one},
		"a new permission":               {appFile(""), appFile(narrow), "first", nil},
		"a topic permission for all":     {appFile(narrow), topic(".*"), "first", one},
		"a wider topic permission":       {topic("^a"), topic(".*"), "first", one},
		"a former topic permission":      {topic("^a"), appFile(narrow), "first", nil},
		"a new topic and its permission": {appFile(""), topic("^a"), "first", nil},
		// Warren closes these connections, and lists them as such.
		"a narrower permission":    {appFile(fullAccess), appFile(narrow), "first", nil},
		"wider, with new password": {appFile(narrow), appFile(fullAccess), "second", nil},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory(t)
			h.mustDeploy(test.before, "first")
			options := Options{WholeStack: true, Prune: true, Passwords: map[string]string{"app": test.password}}
			desired := parse(t, test.after)
			plan := definitions.Diff(desired, h.state.Actual, h.state.Owned, options.Passwords)
			access, err := h.state.PlanAccess(desired, plan, options)
			require.NoError(t, err)
			assert.ElementsMatch(t, test.want, access.ClosedByRabbitMQ)
		})
	}
}

func TestUnchangedPermissionsAreNotWritten(t *testing.T) {
	h := newHistory(t)
	file := appFile(fullAccess) + "topic_permissions: [{user: app, exchange: amq.topic, write: a, read: a}]\n"
	h.mustDeploy(file, "first")
	h.mustDeploy(file+"queues: [{name: q}]", "first")
	assert.Equal(t, []string{"PUT permissions/v/admin", saveOwnedRequest, "PUT queues/%2F/q"}, h.broker.changes)
}

// Someone has narrowed the administrator's permission, which a deployment with changes undoes.
func TestThePlanListsTheAdministratorsConnections(t *testing.T) {
	state := (&fakeBroker{}).startCluster(t, parse(t, "vhosts: [{name: v}, {name: w}]\nusers: [{name: admin}]\n"+
		"permissions: [{user: admin, vhost: v, configure: a, write: a, read: a}]"))
	options := Options{PasswordSettings: []definitions.PasswordSetting{{Key: "k", Password: "p", User: "admin"}}}
	for file, want := range map[string][]definitions.Connections{
		"queues: []": nil, "queues: [{name: q}]": {{User: "admin", VHost: "v"}},
	} {
		desired := parse(t, file)
		access, err := state.PlanAccess(desired, definitions.Diff(desired, state.Actual, nil, nil), options)
		require.NoError(t, err)
		assert.ElementsMatch(t, want, access.ClosedByRabbitMQ, file)
	}
}
