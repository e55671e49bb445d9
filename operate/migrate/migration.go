package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/wait"
	"warren/operate/cluster"
)

const (
	// pollInterval is the pause between two observations. Each lists all queues of both clusters.
	pollInterval = 2 * time.Second
	// statisticsDelay is how far RabbitMQ's statistics can lag. Queues and connections report every five
	// seconds, and the management plugin collects the reports every five seconds.
	statisticsDelay = 10 * time.Second
	// quietPeriod is how long queues must stay empty before a migration ends.
	quietPeriod = 2 * statisticsDelay
	// linkTimeout is how long start and finish wait without any progress.
	linkTimeout = time.Minute
	// drainTimeout is how long abort waits without any message moving.
	drainTimeout = 5 * time.Minute
)

// Migration is the move of an old cluster into a stack.
type Migration struct {
	// Old and New are the definitions of the old cluster and of the stack.
	Old, New *live.State
	// Stack is the cluster that New was read from.
	Stack *cluster.Cluster
	// AMQP lists the addresses at which the stack's nodes reach the old cluster, without a user or a path.
	AMQP []*url.URL
	// CA is the PEM certificate of the old cluster's certificate authority. It is empty for a public one.
	CA string
	// Trial validates definitions before the stack gets them.
	Trial live.Trial
	// Progress is told what a step is doing or waiting for.
	Progress func(string)
	Options

	// declared holds the time at which this process declared each queue in the stack.
	declared map[definitions.ID]time.Time
}

// Options are the decisions that only the operator can make. Queues and exchanges are given by name, and a
// name matches in every virtual host.
type Options struct {
	// Move names queues to link even though Warren cannot tell that this is safe. MoveAll names all queues.
	Move    []string
	MoveAll bool
	// AcceptChanges allows start and abort to go ahead although something cannot be preserved.
	AcceptChanges bool
	// Leave names the queues and exchanges whose messages finish may leave in the old cluster.
	Leave []string
	// Force makes finish end the migration whatever is left in the old cluster.
	Force bool
}

func (o Options) moves(queue string) bool { return o.MoveAll || slices.Contains(o.Move, queue) }

// record is what the stack remembers about a migration, in a global parameter.
type record struct {
	// exists is false if no migration was started, or if it has ended.
	exists bool
	// Created lists the definitions that start has declared, which abort removes again.
	Created []definitions.ID `json:"created,omitempty"`
	// Accepted lists the changes that the operator has accepted, so that start asks only once.
	Accepted []string `json:"accepted,omitempty"`
	// Samples holds what start has found out about the messages in old queues.
	Samples []sample `json:"samples,omitempty"`
	// MaxMessageSize is the size of the largest message body that the stack accepts.
	MaxMessageSize int64 `json:"maxMessageSize"`
	// Aborting and Finishing are set once abort or finish has passed its checks.
	Aborting  bool `json:"aborting"`
	Finishing bool `json:"finishing"`
}

var recordPath = live.Path("global-parameters", definitions.MigrationName)

func (m *Migration) readRecord(ctx context.Context) (record, error) {
	var parameter struct{ Value record }
	exists, err := m.New.Find(ctx, recordPath, &parameter)
	if err != nil {
		return record{}, fmt.Errorf("read the record of the migration: %w", err)
	}
	parameter.Value.exists = exists
	return parameter.Value, nil
}

// updateRecord changes the record, or creates it. It reads it again first, because `start --follow` may be
// running beside another command.
func (m *Migration) updateRecord(ctx context.Context, change func(*record)) error {
	current, err := m.readRecord(ctx)
	if err != nil {
		return err
	}
	change(&current)
	return m.New.Declare(ctx, []definitions.Item{definitions.NewItem(definitions.GlobalParameter,
		map[string]any{"name": definitions.MigrationName, "value": current})})
}

// until observes both clusters repeatedly until step returns nil. An error from step says what it is waiting
// for, unless it is a refusal, which ends the wait. It gives up when nothing has progressed for stall.
func (m *Migration) until(
	ctx context.Context, stall time.Duration, goal string, step func(snapshot) error,
) error {
	err := wait.Progress(ctx, stall, pollInterval, goal, m.poll(step))
	if refusal, refused := errors.AsType[*refusalError](err); refused {
		return refusal
	}
	if err != nil {
		return fmt.Errorf("%w\nNo message is lost. Run the same command again to continue", err)
	}
	return nil
}

// poll turns a step into a check for package wait.
func (m *Migration) poll(step func(snapshot) error) func(context.Context) error {
	return func(ctx context.Context) error {
		seen, err := m.observe(ctx)
		if err == nil {
			err = step(seen)
		}
		if _, refused := errors.AsType[*refusalError](err); refused {
			return wait.Abort(err)
		}
		if err != nil && ctx.Err() == nil {
			m.Progress(err.Error())
		}
		return err
	}
}

// refusalError says why a step does not go ahead. Waiting would not help.
type refusalError struct {
	heading string
	reasons []string
}

func (e *refusalError) Error() string {
	return e.heading + ":\n  " + strings.Join(shorten(e.reasons), "\n  ")
}

// refuse returns an error that lists the reasons under a heading, or nil if there are no reasons.
func refuse(heading string, reasons ...string) error {
	if len(reasons) == 0 {
		return nil
	}
	return &refusalError{heading, reasons}
}

// shorten replaces the end of a long list of lines with their number.
func shorten(lines []string) []string {
	const maxLines = 40
	if len(lines) <= maxLines {
		return lines
	}
	return append(slices.Clone(lines[:maxLines]), fmt.Sprintf("and %d more", len(lines)-maxLines))
}
