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

// The shell sends SIGHUP twice when its terminal closes. The process must survive both signals, so that it
// can heal the faults that it has injected into a cluster.
func TestAClosedTerminalIsAnInterrupt(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("SIGHUP is ignored, probably because of nohup")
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
		for _, noticeDisabled := range []bool{false, true} {
			ctx, interrupt := context.WithCancel(t.Context())
			var out strings.Builder
			stop := PrintNoticeOnCancel(ctx, &out)
			if noticeDisabled {
				stop()
			}
			interrupt()
			synctest.Wait()
			assert.Equal(t, !noticeDisabled, strings.Contains(out.String(), "Repairing the cluster before exiting"))
		}
	})
}
