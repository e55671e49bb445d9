package live

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

var appUser = definitions.ID{Kind: definitions.User, Name: "app"}

// A run can be killed between any two requests, so the stored record must be complete at each of them.
func TestEveryEntryIsRecordedWhileItCanExist(t *testing.T) {
	h := newHistory(t)
	countsAs(h.state, "")
	file := appFile(fullAccess) + "exchanges: [{name: e, type: topic}]\n" +
		"topic_permissions: [{user: app, exchange: e, write: a, read: a}]"
	idsByPath := map[string]definitions.ID{}
	for _, item := range parse(t, file).Items {
		idsByPath[itemPath(item)] = item.ID
		if item.Kind == definitions.TopicPermission {
			idsByPath["definitions"], idsByPath[itemPath(item)+"/e"] = item.ID, item.ID
		}
	}
	h.broker.responses["exchanges/%2F/e/bindings/source"] = "[]"

	var mutex sync.Mutex
	var stored definitions.Owned
	checked := 0
	h.broker.onRecord = func(owned definitions.Owned) int {
		mutex.Lock()
		defer mutex.Unlock()
		stored = owned
		return http.StatusNoContent
	}
	h.broker.onChange = func(r *http.Request, change string) int {
		mutex.Lock()
		defer mutex.Unlock()
		if id, isEntry := idsByPath[strings.TrimPrefix(r.URL.EscapedPath(), "/api/")]; isEntry {
			assert.Contains(t, stored, id, change)
			checked++
		}
		return http.StatusNoContent
	}
	h.mustDeploy(file, "first")
	_, err := h.apply("queues: []", Options{WholeStack: true, Prune: true})
	require.NoError(t, err)
	assert.Equal(t, 2*len(parse(t, file).Items), checked)
	assert.Empty(t, stored)
}

func TestNothingIsCreatedIfItCannotBeRecorded(t *testing.T) {
	h := newHistory(t)
	h.broker.onRecord = func(definitions.Owned) int { return http.StatusBadRequest }
	_, err := h.deploy(appFile(fullAccess), "first")
	require.ErrorContains(t, err, "nothing was changed:\nrecording the definitions")
	assert.Equal(t, []string{saveAccessRequest, saveOwnedRequest}, h.broker.changes)
}

// killedDeployment returns a cluster whose deployment of the user app was killed after it had been recorded.
func killedDeployment(t *testing.T, wasCreated bool) *history {
	h := newHistory(t)
	var records []definitions.Owned
	h.broker.onRecord = func(owned definitions.Owned) int {
		records = append(records, owned)
		return http.StatusNoContent
	}
	h.mustDeploy("users: [{name: app}]", "first")
	h.state.Owned = records[0]
	if !wasCreated {
		h.state.Actual = &definitions.Application{}
	}
	return h
}

func TestTheDeploymentAfterAKill(t *testing.T) {
	const file = "users: [{name: app}]"
	t.Run("removes a user that has left the files", func(t *testing.T) {
		h := killedDeployment(t, true)
		h.mustDeploy("queues: []", "")
		assert.False(t, h.has(definitions.User, "app"))
		_, err := h.deploy(file, "first")
		assert.ErrorContains(t, err, wasReplaced)
	})
	t.Run("does not take a missing user for deleted by hand", func(t *testing.T) {
		h := killedDeployment(t, false)
		h.mustDeploy(file, "first")
		assert.True(t, h.has(definitions.User, "app"))
	})
	t.Run("does not take a password for changed by hand", func(t *testing.T) {
		h := killedDeployment(t, true)
		h.mustDeploy(file, "second")
		assert.Contains(t, h.broker.changes, "PUT users/app")
	})
	t.Run("revokes no password that was never valid", func(t *testing.T) {
		h := killedDeployment(t, false)
		h.mustDeploy("queues: []", "")
		h.mustDeploy(file, "first")
		assert.True(t, h.has(definitions.User, "app"))
	})
	t.Run("completes the record", func(t *testing.T) {
		h := killedDeployment(t, true)
		desired := parse(t, file)
		access, err := h.state.PlanAccess(desired, definitions.Diff(desired, h.state.Actual, h.state.Owned, nil),
			Options{WholeStack: true})
		require.NoError(t, err)
		assert.Equal(t, []definitions.ID{appUser}, access.Adopted, "otherwise, no deployment would run")
		h.mustDeploy(file, "first")
		assert.True(t, h.state.Owned.WasDeclared(appUser))
	})
}

// RabbitMQ may have carried out a request whose response is a server error. The queue is never attempted.
func TestAFailedRunKeepsOnlyWhatItMayHaveCreated(t *testing.T) {
	for status, want := range map[int][]definitions.ID{
		http.StatusInternalServerError: {appUser}, http.StatusBadRequest: nil,
	} {
		h := newHistory(t)
		h.broker.onChange = func(_ *http.Request, change string) int {
			if change == "PUT users/app" {
				return status
			}
			return http.StatusNoContent
		}
		_, err := h.deploy("users: [{name: app}]\nqueues: [{name: q}]", "first")
		require.Error(t, err)
		assert.Equal(t, want, slices.Collect(maps.Keys(h.state.Owned)), status)
	}
}

func TestALargeRecordIsImported(t *testing.T) {
	b := &fakeBroker{}
	state := b.startCluster(t, &definitions.Application{})
	owned := definitions.Owned{}
	for i := range 5000 {
		owned.Claim(definitions.ID{Kind: definitions.Queue, VHost: "/", Name: strconv.Itoa(i)})
	}
	require.NoError(t, state.saveOwned(t.Context(), owned))
	assert.Equal(t, []string{"POST definitions"}, b.changes)
}
