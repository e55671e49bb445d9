package fault

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
)

func TestFailedInjectionIsHealed(t *testing.T) {
	injectErr := errors.New("no effect")
	healed := false
	// The arguments are the fault's description, a function that injects it, and a function that heals it.
	injection, err := Inject(t.Context(), nil, "broke it",
		func(context.Context) error { return injectErr },
		func(context.Context) error {
			healed = true
			return nil
		})
	assert.ErrorIs(t, err, injectErr)
	assert.ErrorContains(t, err, `applying "broke it": no effect`)
	assert.NotErrorIs(t, err, ErrNotHealed)
	assert.Nil(t, injection)
	assert.True(t, healed)
}

func TestFailedInjectionThatCannotBeHealedReturnsErrNotHealed(t *testing.T) {
	injectErr := errors.New("no effect")
	healErr := errors.New("stuck")
	_, err := Inject(t.Context(), nil, "broke it",
		func(context.Context) error { return injectErr },
		func(context.Context) error { return healErr })
	assert.ErrorIs(t, err, ErrNotHealed)
	assert.ErrorIs(t, err, injectErr)
	assert.ErrorIs(t, err, healErr)
}

// The heal function below fails if its context is cancelled. Inject must therefore give it a context that
// is not affected by the interrupt.
func TestFailedInjectionIsHealedAfterAnInterrupt(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	_, err := Inject(ctx, nil, "broke it",
		func(ctx context.Context) error {
			interrupt()
			return ctx.Err()
		},
		func(ctx context.Context) error { return ctx.Err() })
	require.ErrorIs(t, err, context.Canceled)
	assert.NotErrorIs(t, err, ErrNotHealed)
	assert.NotContains(t, err.Error(), "undoing")
}

func TestFailureToHealIsReported(t *testing.T) {
	healErr := errors.New("stuck")
	injection, err := Inject(t.Context(), nil, "broke it",
		func(context.Context) error { return nil },
		func(context.Context) error { return healErr })
	require.NoError(t, err)
	assert.Equal(t, "broke it", injection.String())
	assert.ErrorIs(t, injection.Heal(t.Context()), healErr)
}

func TestAwaitReportsLastError(t *testing.T) {
	err := await(t.Context(), 10*time.Millisecond, func(context.Context) error {
		return errors.New("the link is still up")
	})
	assert.EqualError(t, err, "wait for the effect: the link is still up (timed out after 10ms)")
}

func TestAwaitWaitsLongerOnASlowMachine(t *testing.T) {
	// The key is the measured duration of a node restart, or 0 if it was not measured. The timeout grows in
	// proportion once a restart takes longer than 15 seconds, up to a factor of ten.
	for restart, want := range map[time.Duration]time.Duration{
		0: effectTimeout, 10 * time.Second: effectTimeout, 45 * time.Second: 3 * effectTimeout,
		time.Hour: 10 * effectTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			// The machine's speed is a value in the context, so it also reaches a context without cancellation, such
			// as one for healing.
			healCtx := context.WithoutCancel(WithMachineSpeed(t.Context(), history.Speed{Restart: restart}))
			began := time.Now()
			err := await(healCtx, effectTimeout, func(context.Context) error { return errors.New("not yet") })
			require.Error(t, err)
			assert.Equal(t, want, time.Since(began), "when a restart takes %s", restart)
		})
	}
}

func TestAFaultIsHealedIfItsInjectionPanics(t *testing.T) {
	healed := false
	assert.Panics(t, func() {
		_, _ = Inject(t.Context(), nil, "half done",
			func(context.Context) error { panic("a mistake in the fault") },
			func(context.Context) error {
				healed = true
				return nil
			})
	})
	assert.True(t, healed)
}
