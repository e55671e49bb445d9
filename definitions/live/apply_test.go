package live

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// saveOwnedRequest is the request that updates the cluster's record of owned definitions, which are the
// definitions that Warren has declared from files.
const saveOwnedRequest = "PUT global-parameters/" + definitions.OwnersParameter

// saveAccessRequest is the same for the record of the access that has been taken away.
const saveAccessRequest = "PUT global-parameters/" + definitions.AccessParameter

// declare declares an application on an empty cluster.
func declare(t *testing.T, b *fakeBroker, app *definitions.Application) error {
	t.Helper()
	_, err := b.startCluster(t, &definitions.Application{}).Apply(t.Context(), app, Options{})
	return err
}

// The broker rejects the declaration of the exchange "refused" while the declaration of "slow" is
// still in progress. The request for "slow" must not be canceled.
func TestFailureDoesNotCancelRunningRequests(t *testing.T) {
	slowStarted := make(chan struct{})
	otherRejected := make(chan struct{})
	slowFinished := make(chan bool, 1)
	b := &fakeBroker{onChange: func(r *http.Request, change string) int {
		if change == "PUT exchanges/%2F/refused" {
			<-slowStarted
			defer close(otherRejected)
			return http.StatusBadRequest
		}
		// This is the request for "slow". Keep it open until shortly after the other request has been rejected.
		close(slowStarted)
		<-otherRejected
		select {
		case <-r.Context().Done():
			slowFinished <- false
		case <-time.After(200 * time.Millisecond):
			slowFinished <- true
		}
		return http.StatusCreated
	}}
	err := declare(t, b, parse(t, "exchanges: [{name: refused, type: direct}, {name: slow, type: direct}]"))
	require.ErrorContains(t, err, "declaring exchange refused in vhost /")
	assert.True(t, <-slowFinished, "the slow request was canceled")
}

// A declaration can stop halfway because a change is rejected or the user presses Ctrl-C. The definitions
// created until then must be recorded as owned, or --prune would never remove them.
func TestAppliedChangesAreRecordedAfterAFailure(t *testing.T) {
	hash := definitions.HashPassword("password")
	file := "users: [{name: u, password_hash: " + hash + "}]\nqueues: [{name: q}]"
	user := definitions.ID{Kind: definitions.User, Name: "u"}
	previouslyOwned := definitions.ID{Kind: definitions.User, Name: "old"}
	for _, interrupted := range []bool{false, true} {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		b := &fakeBroker{onChange: func(_ *http.Request, change string) int {
			if interrupted && change == "PUT users/u" {
				interrupt()
			}
			if change == "PUT queues/%2F/q" {
				return http.StatusBadRequest
			}
			return http.StatusNoContent
		}}
		state := b.startCluster(t, &definitions.Application{})
		// "abc" stands for the fingerprint of the old user's password hash.
		state.Owned = definitions.Owned{previouslyOwned: "abc"}
		results, err := state.Apply(ctx, parse(t, file), Options{})
		require.Error(t, err)
		assert.Equal(t, []Result{{ID: user, Outcome: Created}}, results)
		assert.Equal(t, definitions.Owned{previouslyOwned: "abc", user: definitions.Fingerprint(hash)}, state.Owned)
		assert.Equal(t, saveOwnedRequest, b.changes[len(b.changes)-1])
	}
}

// The broker fails every request. The application has more queues than are declared or removed
// concurrently, so the requests for some queues must never be sent.
func TestNoRequestStartsAfterAFailure(t *testing.T) {
	app := &definitions.Application{}
	for _, name := range "abcdefghijklmnopqrstuvwxyz" {
		app.Items = append(app.Items, parse(t, "queues: [{name: "+string(name)+"}]").Items...)
	}
	fail := func(*http.Request, string) int { return http.StatusInternalServerError }
	b := &fakeBroker{onChange: fail}
	require.Error(t, declare(t, b, app))
	assert.Less(t, len(b.changes), len(app.Items))
	assert.Less(t, int(b.getCount.Load()), len(app.Items),
		"only queues whose declaration started should be looked up")

	b = &fakeBroker{onChange: fail}
	require.Error(t, countsAs(b.startCluster(t, app), "").Remove(t.Context(),
		slices.Collect(maps.Keys(idsOf(removalsOf(app))))))
	assert.Less(t, len(b.changes), len(app.Items))
}

// The declaration of a quorum queue fails after RabbitMQ has stored the queue's metadata. Apply must delete
// the queue only if the failure was a server error and no replica is running.
func TestAFailureLeavesNoQueueWithoutReplicas(t *testing.T) {
	const queueResponse = `{"vhost":"/","name":"q","type":"quorum","state":"running","leader":"rabbit@rabbit1",
		"members":["rabbit@rabbit1"],"online":["rabbit@rabbit1"]}`
	for name, test := range map[string]struct {
		// status is the HTTP status of the response to the declaration. replica is the Raft state of the queue's
		// only replica, which is "noproc" if it is not running. deleted is whether Apply must delete the queue.
		status  int
		replica string
		deleted bool
	}{
		"no replica runs":         {http.StatusInternalServerError, "noproc", true},
		"the replica runs":        {http.StatusInternalServerError, "leader", false},
		"the request is rejected": {http.StatusBadRequest, "noproc", false},
	} {
		t.Run(name, func(t *testing.T) {
			b := &fakeBroker{
				responses: map[string]string{
					"queues/%2F/q": queueResponse,
					"queues/quorum/%2F/q/status": `[{"Node Name":"rabbit@rabbit1","Raft State":"` + test.replica +
						`","Membership":"voter","Last Written":0,"Commit Index":0}]`,
				},
				onChange: func(r *http.Request, _ string) int {
					if r.Method == http.MethodPut {
						return test.status
					}
					return http.StatusNoContent
				},
			}
			require.Error(t, declare(t, b, parse(t, "queues: [{name: q, type: quorum}]")))
			want := []string{saveOwnedRequest, "PUT queues/%2F/q"}
			if test.deleted {
				want = append(want, "DELETE queues/%2F/q")
			}
			if test.status == http.StatusBadRequest {
				want = append(want, saveOwnedRequest) // The queue certainly does not exist.
			}
			assert.Equal(t, want, b.changes)
		})
	}
}

// RabbitMQ quotes an invalid URI, including its password, in the error response.
func TestRefusalsHidePasswords(t *testing.T) {
	app, err := parse(t, `
parameters:
  - component: federation-upstream
    name: north
    value: {uri: 'amqp://u:${NORTH_PASSWORD}@north:99999'}`).
		ExpandSecrets(func(string) (string, bool) { return "s3cret word", true })
	require.NoError(t, err)
	b := &fakeBroker{
		onChange:    func(*http.Request, string) int { return http.StatusBadRequest },
		errorReason: `"amqp://u:s3cret%20word@north:99999" not a valid URI: {port_out_of_range,99999}`,
	}
	err = declare(t, b, app)
	require.ErrorContains(t, err, `"amqp://u:${NORTH_PASSWORD}@north:99999" not a valid URI`)
	assert.NotContains(t, err.Error(), "s3cret")
}

// The administrator has no permissions in the virtual host "shop", as if a different administrator had
// created it. Apply must grant them before it changes anything in that virtual host.
func TestTheAdministratorGetsPermissionsFirst(t *testing.T) {
	actual := parse(t, `
vhosts: [{name: mine}, {name: shop}]
users: [{name: admin}]
permissions: [{user: admin, vhost: mine, configure: .*, write: .*, read: .*}]`)
	b := &fakeBroker{}
	_, err := b.startCluster(t, actual).Apply(t.Context(),
		parse(t, "vhosts: [{name: shop}]\nqueues: [{name: q, vhost: shop}]"), Options{})
	require.NoError(t, err)
	assert.Equal(t, []string{
		"PUT permissions/shop/admin", saveOwnedRequest, "PUT queues/shop/q", saveOwnedRequest,
	}, b.changes)

	b = &fakeBroker{}
	_, err = b.startCluster(t, actual).Apply(t.Context(), parse(t, "vhosts: [{name: shop}]"), Options{})
	require.NoError(t, err)
	assert.NotContains(t, b.changes, "PUT permissions/shop/admin",
		"permissions are not needed when nothing changes")
}

// A new password appears in the stack outputs before the definitions are applied, so it must be set in the
// cluster even if other changes are refused. Here, the change to the queue's arguments is refused.
func TestPasswordsChangeEvenIfOtherChangesAreRefused(t *testing.T) {
	b := &fakeBroker{}
	state := b.startCluster(t,
		parse(t, "users: [{name: app, password_hash: "+definitions.HashPassword("old")+", "+
			"hashing_algorithm: rabbit_password_hashing_sha512}]\nqueues: [{name: q, arguments: {x-max-length: 1}}]"))
	desired := parse(t, "users: [{name: app}]\nqueues: [{name: q, arguments: {x-max-length: 2}}]")
	options := Options{Passwords: map[string]string{"app": "new"}}
	results, err := state.Apply(t.Context(), desired, options)
	require.ErrorContains(t, err, "only passwords and permissions were changed:")
	require.Len(t, results, 1)
	assert.Equal(t, Updated, results[0].Outcome)
	assert.Equal(t, []string{
		saveAccessRequest, saveOwnedRequest, "PUT users/app", saveOwnedRequest, saveAccessRequest,
	}, b.changes)

	// The fake broker does not record request bodies, so compute the hash again to check it.
	id := definitions.ID{Kind: definitions.User, Name: "app"}
	want, _ := desired.Find(id)
	hash, algorithm := (&applier{state: state, options: options, hashes: map[string]string{}}).passwordHash(
		definitions.Change{ID: id, Want: want})
	assert.True(t, definitions.VerifyPassword(hash, algorithm, "new"),
		"the algorithm must be explicit, because RabbitMQ's default may differ")
	assert.NotEmpty(t, state.Owned[id])
}

// The existing queue has a different type than the file specifies. The error must suggest `warren
// move-queue`, unless the existing queue is a stream.
func TestUnchangeableErrorExplainsTheRemedy(t *testing.T) {
	errorFor := func(existingType string) string {
		const file = "vhosts: [{name: shop}]\nqueues: [{name: orders, vhost: shop, type: "
		plan := definitions.Diff(parse(t, file+"quorum}]"), parse(t, file+existingType+"}]"), nil, nil)
		return (&UnchangeableError{plan.WithVerb(definitions.Refuse)[0], "prod"}).Error()
	}
	assert.Contains(t, errorFor("classic"),
		"or rename it to orders-2 in the file, including in its bindings, and move "+
			"the messages before you declare it again:\n    warren move-queue --vhost shop --stack prod "+
			"orders orders-2")
	assert.Contains(t, errorFor("stream"), "declare a stream with another name")
	assert.NotContains(t, errorFor("stream"), "move-queue")
}

// The zero Validator of these tests accepts everything, so only the cluster's response can cause this error.
func TestASingleRejectedEntryIsReportedWithItsLine(t *testing.T) {
	b := &fakeBroker{onChange: func(*http.Request, string) int { return http.StatusBadRequest }}
	err := declare(t, b, parse(t, "policies: [{name: p, pattern: q, definition: {max-length: -5}}]"))
	assert.ErrorContains(t, err, "nothing was changed")
	assert.ErrorContains(t, err, ":1: policy p in vhost / is rejected by RabbitMQ")
}
