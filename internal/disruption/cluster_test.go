//go:build cluster

package disruption

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/testimage"
	"warren/topology"
)

// newStack creates a stack whose only node has never been started. It returns a function that creates handles
// to the stack's lock.
func newStack(t *testing.T) (newLock func() *Lock) {
	t.Helper()
	docker, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	stack := "e2e-" + rand.Text()
	id, err := docker.Create(t.Context(), &container.Config{
		Image:  testimage.Reference(),
		Labels: map[string]string{topology.LabelStack: stack, topology.LabelRole: topology.RoleNode},
	}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, docker.Discard(t.Context(), id)) })
	return func() *Lock {
		l := New(stack, engine.Group{docker})
		t.Cleanup(l.Release)
		return l
	}
}

func passes(context.Context) (running bool, err error) { return true, nil }

//cluster:long
func TestTheLockOnARealEngine(t *testing.T) {
	t.Run("only one command holds it", func(t *testing.T) {
		newLock := newStack(t)
		var holders atomic.Int32
		require.NoError(t, parallel.All([]*Lock{newLock(), newLock(), newLock(), newLock()}, func(l *Lock) error {
			if err := l.Acquire(t.Context(), "a test", nil); err != nil {
				return err
			}
			defer l.Release()
			assert.EqualValues(t, 1, holders.Add(1))
			defer holders.Add(-1)
			return (&Guard{Lock: l}).Exclusively(t.Context(), passes)
		}))
	})

	t.Run("a check does not count if the lock is lost during it", func(t *testing.T) {
		l := newStack(t)()
		guard := Guard{Lock: l}
		start := time.Now()
		require.NoError(t, l.Acquire(t.Context(), "a test", nil))
		t.Log("acquired after", time.Since(start))
		require.NoError(t, guard.Exclusively(t.Context(), passes))
		t.Log("checked after", time.Since(start))

		err := guard.Exclusively(t.Context(), func(ctx context.Context) (bool, error) {
			return true, l.engines[0].Remove(ctx, topology.LockName(l.stack))
		})

		require.ErrorContains(t, err, "renewing the stack's lock")
		assert.Eventually(t, func() bool { return guard.Exclusively(t.Context(), passes) == nil },
			2*time.Minute, time.Second, "the lock must be taken again")
	})

	abandon := map[string]func(*testing.T, *engineLock){
		"killed": func(t *testing.T, e *engineLock) {
			require.NoError(t, e.acquire(t.Context()))
			require.NoError(t, e.lease.shell.Close())
		},
		"frozen": func(t *testing.T, e *engineLock) { require.NoError(t, e.acquire(t.Context())) },
		"killed before it started the container": func(t *testing.T, e *engineLock) {
			_, err := e.create(t.Context(), testimage.Reference())
			require.NoError(t, err)
		},
	}
	for name, leave := range abandon {
		t.Run("the holder was "+name, func(t *testing.T) {
			t.Parallel()
			l := newStack(t)()
			leave(t, &engineLock{docker: l.engines[0], stack: l.stack, holder: "the first"})
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()

			var lines []string
			require.NoError(t, l.Acquire(ctx, "the second", func(line string) { lines = append(lines, line) }))

			assert.Contains(t, lines, "Waiting, because the stack is locked by the first.")
		})
	}
}
