package node

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
)

const rosterNode = "rabbit@rabbit3"

func loadRoster(t *testing.T, path string) *roster {
	t.Helper()
	r := newRoster(path, rosterNode)
	require.NoError(t, r.load())
	return r
}

// startedRoster returns the roster of a node that got its data at the given time.
func startedRoster(t *testing.T, now time.Time) *roster {
	t.Helper()
	r := loadRoster(t, filepath.Join(t.TempDir(), "roster.json"))
	require.NoError(t, r.renew(now))
	return r
}

func TestAReplacedNodeRemembersThatItWasReplaced(t *testing.T) {
	old := startedRoster(t, time.Now().Add(-time.Hour))
	replacement := startedRoster(t, time.Now())

	require.NoError(t, replacement.learn(old.known()))
	require.NoError(t, old.learn(replacement.known()))

	assert.False(t, replacement.isReplaced())
	assert.True(t, old.isReplaced())
	assert.True(t, loadRoster(t, old.path).isReplaced())
	assert.ErrorIs(t, old.renew(time.Now()), errReplaced, "losing its data must not give it the name back")
}

func TestNewDataSupersedesOldDataWhateverTheClockSays(t *testing.T) {
	old := startedRoster(t, time.Now().Add(time.Hour))
	replacement := loadRoster(t, filepath.Join(t.TempDir(), "roster.json"))

	require.NoError(t, replacement.learn(old.known()))
	assert.False(t, replacement.isReplaced(), "data without an incarnation is not accused")
	require.NoError(t, replacement.renew(time.Now()))
	require.NoError(t, old.learn(replacement.known()))

	assert.True(t, old.isReplaced())
}

func TestAHealthyNodeIsNotReplaced(t *testing.T) {
	r := startedRoster(t, time.Now())
	require.NoError(t, r.learn(r.known()))
	require.NoError(t, r.learn(peer.Incarnations{"rabbit@rabbit1": time.Now().Add(time.Hour).UnixMilli()}))
	assert.False(t, loadRoster(t, r.path).isReplaced())
}

func TestAnIncarnationThatCannotBeSavedIsNotAnnounced(t *testing.T) {
	r := loadRoster(t, filepath.Join(t.TempDir(), "absent", "roster.json"))
	require.Error(t, r.renew(time.Now()))
	assert.Empty(t, r.known())
}

func TestOnlyAnAgentOfTheStackCanReplaceANode(t *testing.T) {
	a := &Agent{roster: startedRoster(t, time.Now()), cookie: "cookie"}
	newer := peer.Incarnations{rosterNode: time.Now().Add(time.Hour).UnixMilli()}
	send := func(header string) int {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, peer.IncarnationsPath, nil)
		request.Header.Set(peer.IncarnationsHeader, header)
		response := httptest.NewRecorder()
		a.serveIncarnations(response, request)
		return response.Code
	}

	for _, header := range []string{"", " {}", newer.Sign("another cookie")} {
		assert.Equal(t, http.StatusForbidden, send(header))
	}
	assert.False(t, a.roster.isReplaced())
	assert.Equal(t, http.StatusNoContent, send(newer.Sign("cookie")))
	assert.True(t, a.roster.isReplaced())
}
