package observe

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/internal/rabbitmq"
)

// hangingTools runs command-line tools that never finish.
type hangingTools struct{}

func (hangingTools) Run(ctx context.Context, _ rabbitmq.Command) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

func TestAnObserverOutsideGivesUpOnAHangingTool(t *testing.T) {
	rabbit := newOutside(rabbitmq.New(rabbitmq.Config{Tools: hangingTools{}})).rabbit
	queries := map[string]func(context.Context) error{
		"QuorumGroups":  func(ctx context.Context) error { _, _, err := rabbit.QuorumGroups(ctx, r1); return err },
		"Streams":       func(ctx context.Context) error { _, err := rabbit.Streams(ctx, r1); return err },
		"AppState":      func(ctx context.Context) error { _, err := rabbit.AppState(ctx, r1); return err },
		"InMaintenance": func(ctx context.Context) error { _, err := rabbit.InMaintenance(ctx, r1); return err },
		"SelfReport":    func(ctx context.Context) error { _, err := rabbit.SelfReport(ctx, r1); return err },
	}
	for name, query := range queries {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				started := time.Now()
				assert.ErrorIs(t, query(t.Context()), context.DeadlineExceeded)
				assert.Equal(t, outsideToolTimeout, time.Since(started))
			})
		})
	}
}
