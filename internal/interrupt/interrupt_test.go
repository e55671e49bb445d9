package interrupt

import (
	"context"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// What was broken on purpose is healed before the end. The shell tells it twice that its terminal is gone.
func TestAClosedTerminalIsAnInterrupt(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("this runs under nohup")
	}
	ctx, stop := Context(t.Context())
	defer stop()
	for range 2 {
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
		<-ctx.Done()
	}
}

func TestAnInterruptIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, stopped := range []bool{false, true} {
			ctx, interrupt := context.WithCancel(t.Context())
			var out strings.Builder
			stop := Explain(ctx, &out)
			if stopped {
				stop()
			}
			interrupt()
			synctest.Wait()
			assert.Equal(t, !stopped, strings.Contains(out.String(), "The cluster is repaired first"))
		}
	})
}
