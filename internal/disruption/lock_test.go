package disruption_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/disruption"
	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
)

// engineWith returns an engine that has a running container for each role.
func engineWith(roles ...string) *enginetest.Fake {
	fake := &enginetest.Fake{Handlers: map[string]http.HandlerFunc{}}
	for _, role := range roles {
		fake.Containers = append(fake.Containers, container.Summary{
			State: container.StateRunning, ImageID: "sha256:1",
			Labels: map[string]string{topology.LabelStack: "dev", topology.LabelRole: role},
		})
	}
	return fake
}

// acquire returns a guard whose lock has been acquired. The lock inside the cluster is never available.
func acquire(t *testing.T, engines ...*engine.Client) *disruption.Guard {
	t.Helper()
	lock := disruption.New("dev", engines)
	require.NoError(t, lock.Acquire(t.Context(), "a test", nil))
	t.Cleanup(lock.Release)
	guard := &disruption.Guard{Lock: lock, Docker: engines[0], Container: "warren-dev-rabbit1"}
	t.Cleanup(guard.Close)
	return guard
}

func nodeRuns(context.Context) (running bool, err error)   { return true, nil }
func nodeIsDown(context.Context) (running bool, err error) { return false, nil }

func TestTheSecondCommandNamesTheFirstAndKeepsNoEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free, taken := engineWith(topology.RoleNode), engineWith(topology.RoleNode)
		taken.Handlers["POST /containers/create"] = enginetest.RespondError(http.StatusConflict, "in use")
		taken.States = []enginetest.State{
			{Labels: map[string]string{topology.LabelRole: topology.RoleLock, topology.LabelHolder: "a backup"}},
		}
		lock := disruption.New("dev", engine.Group{taken.ClientFor("h2"), free.ClientFor("h1")})

		require.ErrorContains(t, lock.Acquire(t.Context(), "a test", nil), "the stack is locked by a backup")

		assert.NotEmpty(t, free.Started)
		assert.Equal(t, free.Started, free.Removed)
		assert.Empty(t, taken.Removed)
	})
}

func TestAMissingEngineRequiresTheLockInsideTheCluster(t *testing.T) {
	own := engineWith(topology.RoleNode).ClientFor("h1")
	down := (&enginetest.Fake{DialError: errors.New("no route to host")}).ClientFor("h2")
	full := engineWith(topology.RoleNode)
	full.Handlers["POST /containers/create"] = enginetest.RespondError(http.StatusInternalServerError,
		"mkdir: no space left on device")

	assert.NoError(t, acquire(t, own).Exclusively(t.Context(), nodeRuns))
	for _, guard := range []*disruption.Guard{acquire(t, own, down), acquire(t, full.Client())} {
		assert.ErrorContains(t, guard.Exclusively(t.Context(), nodeRuns), "the lock inside the cluster")
		assert.NoError(t, guard.Exclusively(t.Context(), nodeIsDown))
	}
	assert.Error(t, disruption.New("dev", engine.Group{down}).Acquire(t.Context(), "a test", nil))
}

func TestTheReconcileJobOfAKilledDeploymentDelaysAStop(t *testing.T) {
	guard := acquire(t, engineWith(topology.RoleNode, topology.RoleReconcileJob).Client())

	assert.ErrorContains(t, guard.Exclusively(t.Context(), nodeRuns), "locked by the reconcile job")
}

func TestAForgottenPromptReleasesTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		guard := acquire(t, engineWith(topology.RoleNode).Client())
		answerAfter := func(delay time.Duration) error {
			require.NoError(t, guard.Lock.Prompt(func(string) error {
				time.Sleep(delay)
				return nil
			})("Stop?"))
			return guard.Exclusively(t.Context(), nodeRuns)
		}

		assert.NoError(t, answerAfter(time.Second))
		assert.ErrorContains(t, answerAfter(time.Hour), "does not hold the stack's lock")
	})
}
