package preflight

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Pulumi calls its state file a checkpoint. An EOF while loading it means that the file is incomplete, and
// only that error is retried.
func TestAnIncompleteStateIsReadAgain(t *testing.T) {
	reads := 0
	require.NoError(t, retryIncompleteState(t.Context(), func() error {
		reads++
		if reads < 3 {
			return errors.New("rpc error: failed to load checkpoint: EOF")
		}
		return nil
	}))
	assert.Equal(t, 3, reads)

	reads = 0
	otherErr := errors.New("no such stack")
	err := retryIncompleteState(t.Context(), func() error {
		reads++
		return otherErr
	})
	require.ErrorIs(t, err, otherErr)
	assert.Equal(t, 1, reads, "other errors must not be retried")

	canceledCtx, cancel := context.WithCancel(t.Context())
	cancel()
	readIncomplete := func() error { return errors.New("failed to load checkpoint: EOF") }
	require.Error(t, retryIncompleteState(canceledCtx, readIncomplete),
		"an unreadable state must not count as empty")
}
