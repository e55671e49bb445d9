package doctor

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/internal/wait"
)

func TestFatalProblemAbortsTheWait(t *testing.T) {
	// A problem that is not fatal is waited for until the one-minute timeout. A fatal problem ends the wait at
	// once.
	for kind, want := range map[Kind]time.Duration{"node-not-up": time.Minute, NodeWithoutQueues: 0} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := wait.WhileProgressing(t.Context(), time.Minute, observeInterval, healthyClusterGoal,
				func(context.Context) error {
					// The check always finds two problems. fatalKinds lists the kinds that are fatal.
					return newCheckError([]Problem{{Kind: "node-down"}, {Kind: kind}}, []Kind{NodeWithoutQueues})
				})
			assert.ErrorAs(t, err, new(*UnhealthyError))
			assert.Equal(t, want, time.Since(start), kind)
		})
	}
}
