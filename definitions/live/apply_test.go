package live

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// remembers is the change by which a cluster remembers what is owned.
const remembers = "PUT global-parameters/" + definitions.OwnersParameter

// declare declares all of an application in a cluster that has none of it.
func declare(t *testing.T, b *broker, app *definitions.Application) error {
	t.Helper()
	_, err := b.state(t, &definitions.Application{}).Apply(t.Context(), app, Options{})
	return err
}

// TestAFailureLeavesOtherRequestsAlone has a queue that takes long, and one that is refused meanwhile.
func TestAFailureLeavesOtherRequestsAlone(t *testing.T) {
	begun, refused, finished := make(chan struct{}), make(chan struct{}), make(chan bool, 1)
	b := &broker{before: func(r *http.Request, change string) int {
		switch change {
		case "PUT queues/%2F/refused":
			<-begun
			defer close(refused)
			return http.StatusBadRequest
		case remembers:
			return http.StatusCreated
		}
		close(begun)
		<-refused
		select {
		case <-r.Context().Done():
			finished <- false
		case <-time.After(200 * time.Millisecond):
			finished <- true
		}
		return http.StatusCreated
	}}
	err := declare(t, b, parse(t, "queues: [{name: refused}, {name: slow}]"))
	require.ErrorContains(t, err, "declare queue refused in vhost /")
	assert.True(t, <-finished, "the request was given up")
}

// TestWhatWasDoneIsRememberedAfterAFailure has a declaration that ends halfway: one change is refused, or
// Ctrl-C is pressed. Else no --prune would ever remove what was created.
func TestWhatWasDoneIsRememberedAfterAFailure(t *testing.T) {
	hash := definitions.Hash("password")
	file := "users: [{name: u, password_hash: " + hash + "}]\nqueues: [{name: q}]"
	user := definitions.ID{Kind: definitions.User, Name: "u"}
	old := definitions.ID{Kind: definitions.User, Name: "old"}
	for _, interrupted := range []bool{false, true} {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		b := &broker{before: func(_ *http.Request, change string) int {
			if interrupted {
				interrupt()
			}
			if change == "PUT queues/%2F/q" {
				return http.StatusBadRequest
			}
			return http.StatusNoContent
		}}
		state := b.state(t, &definitions.Application{})
		state.Owned = definitions.Owned{old: "abc"}
		results, err := state.Apply(ctx, parse(t, file), Options{})
		require.Error(t, err)
		assert.Equal(t, []Result{{ID: user, Done: Created}}, results)
		assert.Equal(t, definitions.Owned{old: "abc", user: definitions.Fingerprint(hash)}, state.Owned)
		assert.Equal(t, remembers, b.changes[len(b.changes)-1])
	}
}

// TestNothingBeginsAfterAFailure has more queues than are declared or removed at the same time.
func TestNothingBeginsAfterAFailure(t *testing.T) {
	app := &definitions.Application{}
	for _, name := range "abcdefghijklmnopqrstuvwxyz" {
		app.Items = append(app.Items, parse(t, "queues: [{name: "+string(name)+"}]").Items...)
	}
	fail := func(*http.Request, string) int { return http.StatusInternalServerError }
	b := &broker{before: fail}
	require.Error(t, declare(t, b, app))
	assert.Less(t, len(b.changes), len(app.Items))
	assert.Less(t, int(b.asked.Load()), len(app.Items), "only queues that were begun are looked for")

	b = &broker{before: fail}
	require.Error(t, (&run{state: b.state(t, app)}).removeAll(t.Context(), removalsOf(app)))
	assert.Less(t, len(b.changes), len(app.Items))
}

// TestAFailureLeavesNoQueueWithoutReplicas fails to declare a quorum queue after RabbitMQ has written its
// record.
func TestAFailureLeavesNoQueueWithoutReplicas(t *testing.T) {
	const record = `{"vhost":"/","name":"q","type":"quorum","state":"running","leader":"rabbit@rabbit1",
		"members":["rabbit@rabbit1"],"online":["rabbit@rabbit1"]}`
	for name, test := range map[string]struct {
		status  int
		replica string
		deleted bool
	}{
		"no replica runs":     {http.StatusInternalServerError, "noproc", true},
		"the replica runs":    {http.StatusInternalServerError, "leader", false},
		"refused, not failed": {http.StatusBadRequest, "noproc", false},
	} {
		t.Run(name, func(t *testing.T) {
			b := &broker{
				answers: map[string]string{
					"queues/%2F/q": record,
					"queues/quorum/%2F/q/status": `[{"Node Name":"rabbit@rabbit1","Raft State":"` + test.replica +
						`","Membership":"voter","Last Written":0,"Commit Index":0}]`,
				},
				before: func(r *http.Request, _ string) int {
					if r.Method == http.MethodPut {
						return test.status
					}
					return http.StatusNoContent
				},
			}
			require.Error(t, declare(t, b, parse(t, "queues: [{name: q, type: quorum}]")))
			want := []string{"PUT queues/%2F/q"}
			if test.deleted {
				want = append(want, "DELETE queues/%2F/q")
			}
			assert.Equal(t, want, b.changes)
		})
	}
}

// TestRefusalsHidePasswords has RabbitMQ quote an address that it can't read.
func TestRefusalsHidePasswords(t *testing.T) {
	app, err := parse(t, `
parameters:
  - component: federation-upstream
    name: north
    value: {uri: 'amqp://u:${NORTH_PASSWORD}@north:99999'}`).
		ExpandSecrets(func(string) (string, bool) { return "s3cret word", true })
	require.NoError(t, err)
	b := &broker{
		before: func(*http.Request, string) int { return http.StatusBadRequest },
		reason: `"amqp://u:s3cret%20word@north:99999" not a valid URI: {port_out_of_range,99999}`,
	}
	err = declare(t, b, app)
	require.ErrorContains(t, err, `"amqp://u:${NORTH_PASSWORD}@north:99999" not a valid URI`)
	assert.NotContains(t, err.Error(), "s3cret")
}

// TestTheAdministratorGetsPermissionsFirst has a virtual host that another administrator has created.
func TestTheAdministratorGetsPermissionsFirst(t *testing.T) {
	actual := parse(t, `
vhosts: [{name: mine}, {name: shop}]
users: [{name: admin}]
permissions: [{user: admin, vhost: mine, configure: .*, write: .*, read: .*}]`)
	b := &broker{}
	_, err := b.state(t, actual).Apply(t.Context(),
		parse(t, "vhosts: [{name: shop}]\nqueues: [{name: q, vhost: shop}]"), Options{})
	require.NoError(t, err)
	assert.Equal(t, []string{
		"PUT permissions/shop/admin", "PUT queues/shop/q", "PUT global-parameters/warren_application",
	}, b.changes)

	b = &broker{}
	_, err = b.state(t, actual).Apply(t.Context(), parse(t, "vhosts: [{name: shop}]"), Options{})
	require.NoError(t, err)
	assert.NotContains(t, b.changes, "PUT permissions/shop/admin", "nothing is to be changed there")
}

// The outputs of a stack show a new password before it is declared, so that it must work whatever is refused.
func TestPasswordsChangeWhateverIsRefused(t *testing.T) {
	b := &broker{}
	state := b.state(t, parse(t, "users: [{name: app, password_hash: "+definitions.Hash("old")+", "+
		"hashing_algorithm: rabbit_password_hashing_sha512}]\nqueues: [{name: q, arguments: {x-max-length: 1}}]"))
	desired, options := parse(t, "users: [{name: app}]\nqueues: [{name: q, arguments: {x-max-length: 2}}]"),
		Options{Passwords: map[string]string{"app": "new"}}
	results, err := state.Apply(t.Context(), desired, options)
	require.ErrorContains(t, err, "nothing but passwords was changed:")
	require.Len(t, results, 1)
	assert.Equal(t, Updated, results[0].Done)
	assert.Equal(t, []string{"PUT users/app", remembers}, b.changes)

	id := definitions.ID{Kind: definitions.User, Name: "app"}
	want, _ := desired.Find(id)
	hash, hashing := (&run{state: state, options: options, hashes: map[string]string{}}).hash(
		definitions.Change{ID: id, Want: want})
	assert.True(t, definitions.Verify(hash, hashing, "new"), "RabbitMQ may be set to hash in another way")
	assert.NotEmpty(t, state.Owned[id])
}

// TestWhatCannotChangeShowsTheWay has a queue of another type than the file says.
func TestWhatCannotChangeShowsTheWay(t *testing.T) {
	refusal := func(there string) string {
		const file = "vhosts: [{name: shop}]\nqueues: [{name: orders, vhost: shop, type: "
		plan := definitions.Diff(parse(t, file+"quorum}]"), parse(t, file+there+"}]"), nil, nil)
		return (&UnchangeableError{plan.Of(definitions.Refuse)[0], "prod"}).Error()
	}
	assert.Contains(t, refusal("classic"), "or call it orders-2 in the file, also in its bindings, and move "+
		"the messages before you declare again:\n    warren move-queue orders orders-2 --vhost shop --stack prod")
	assert.Contains(t, refusal("stream"), "declare a stream with another name")
	assert.NotContains(t, refusal("stream"), "move-queue")
}
