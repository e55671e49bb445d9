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
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/messages"
)

const (
	// pollInterval is the pause between two snapshots. A snapshot lists all queues of the old cluster and of
	// the stack.
	pollInterval = 2 * time.Second
	// statisticsDelay is how far RabbitMQ's statistics can lag. Queues and connections report every five
	// seconds, and the management plugin collects the reports every five seconds.
	statisticsDelay = 10 * time.Second
	// quietPeriod is how long queues must stay empty before a migration ends.
	quietPeriod = 2 * statisticsDelay
	// linkTimeout is how long Start and Finish wait without any progress before they give up. A link is a
	// shovel that moves a queue's messages from one cluster to the other.
	linkTimeout = time.Minute
	// drainTimeout is how long Abort waits without any message being moved before it gives up.
	drainTimeout = 5 * time.Minute
)

// Migration moves an old cluster into a stack.
type Migration struct {
	// Old and New are the definitions of the old cluster and of the stack.
	Old, New *live.State
	// Stack is the cluster that New was read from.
	Stack *cluster.Cluster
	// AMQP lists the addresses at which the stack's nodes reach the old cluster, without a user or a path.
	AMQP []*url.URL
	// CA is the PEM-encoded CA certificate of the old cluster. It is empty if the cluster uses a public CA.
	CA string
	// Validator validates definitions on a temporary node before they are declared in the stack.
	Validator live.Validator
	// Progress receives reports of what the migration is doing or waiting for.
	Progress progress.Func
	Options

	// declaredAt records when this process declared each queue in the stack.
	declaredAt map[definitions.ID]time.Time
	// examined contains the stack's queues whose messages this process has found safe to move back. Each value
	// is the state of the queue just before its messages were examined.
	examined map[definitions.ID]messages.Queue
	// missingWorkers lists the shovels that had no worker in the most recent snapshot.
	missingWorkers missingWorkers
}

// Options contains the decisions that only the operator can make. Queues and exchanges are specified by
// name, and a name matches in every virtual host.
type Options struct {
	// Move lists queues to link (to move with a shovel) even though Warren cannot verify that this is safe.
	// MoveAll selects all queues.
	Move    []string
	MoveAll bool
	// AcceptChanges allows Start and Abort to proceed even if something cannot be preserved.
	AcceptChanges bool
	// Leave lists the queues and exchanges whose messages Finish may leave in the old cluster.
	Leave []string
	// Force makes Finish end the migration regardless of what remains in the old cluster.
	Force bool
}

// Tolerates reports whether a migration may continue after an error from reading the old cluster.
func (o Options) Tolerates(err error) bool { return o.Force && errors.Is(err, live.ErrUnreachable) }

func (o Options) requestsMove(queue string) bool { return o.MoveAll || slices.Contains(o.Move, queue) }
func (o Options) leaves(name string) bool        { return slices.Contains(o.Leave, name) }

// record is the persistent state of a migration. It is stored in a global parameter in the stack.
type record struct {
	// exists is false if no migration was started, or if it has ended.
	exists bool
	// Created lists the definitions that Start declared. Abort removes them.
	Created []definitions.ID `json:"created,omitempty"`
	// Accepted lists the changes that the operator has accepted with [Options.AcceptChanges], so that the
	// operator does not have to accept any of them twice.
	Accepted []string `json:"accepted,omitempty"`
	// Samples contains the results of inspecting the messages in old queues.
	Samples []sample `json:"samples,omitempty"`
	// MaxMessageSize is the size of the largest message body that the stack accepts.
	MaxMessageSize int64 `json:"maxMessageSize"`
	// Aborting and Finishing are set once Abort or Finish has passed its checks.
	Aborting  bool `json:"aborting"`
	Finishing bool `json:"finishing"`
}

// errEnded stops a command that is still running after another command has ended the migration.
var errEnded = refuse("stopped linking queues", "another command has finished or aborted the migration")

// checkActive returns an error if another command has ended the migration, or has begun to end it.
func (r record) checkActive() error {
	if !r.exists || r.Aborting || r.Finishing {
		return errEnded
	}
	return nil
}

// recordPath is the management API path of the global parameter that stores the record.
var recordPath = live.Path("global-parameters", definitions.MigrationName)

func (m *Migration) readRecord(ctx context.Context) (record, error) {
	var parameter struct{ Value record }
	exists, err := m.New.Find(ctx, recordPath, &parameter)
	if err != nil {
		return record{}, fmt.Errorf("reading the migration's record: %w", err)
	}
	parameter.Value.exists = exists
	return parameter.Value, nil
}

// updateRecord changes the record. It rereads the record first, because `warren migrate start --follow` may
// be running at the same time as another command. A missing record is created only if change sets its exists
// field, so that a slow command cannot revive a migration that has ended.
func (m *Migration) updateRecord(ctx context.Context, change func(*record)) error {
	current, err := m.readRecord(ctx)
	if err != nil {
		return err
	}
	change(&current)
	if !current.exists {
		return errEnded
	}
	return m.New.Declare(ctx, []definitions.Item{definitions.NewItem(definitions.GlobalParameter,
		map[string]any{"name": definitions.MigrationName, "value": current})})
}

// waitUntil takes snapshots of both clusters until step returns nil. An error from step describes what is
// being waited for, except for a *refusalError, which ends the wait. The wait also fails if there is no
// progress for stallTimeout.
func (m *Migration) waitUntil(
	ctx context.Context, stallTimeout time.Duration, goal string, step func(snapshot) error,
) error {
	err := wait.WhileProgressing(ctx, stallTimeout, pollInterval, goal, m.poll(step))
	if refusal, refused := errors.AsType[*refusalError](err); refused {
		return refusal
	}
	if err != nil {
		return fmt.Errorf("%w\nNo messages were lost. Run the same command again to continue", err)
	}
	return nil
}

// poll adapts a step to the check function that package wait expects.
func (m *Migration) poll(step func(snapshot) error) func(context.Context) error {
	return func(ctx context.Context) error {
		snap, err := m.observe(ctx)
		if err == nil {
			err = step(snap)
		}
		if _, refused := errors.AsType[*refusalError](err); refused {
			return wait.Abort(err)
		}
		// A step that adds many links can outlast the wait. Its error is still reported, because it explains why
		// the wait has failed.
		if err != nil && !errors.Is(err, context.Cause(ctx)) {
			m.Progress.PrintLines(err.Error())
		}
		return err
	}
}

// refusalError explains why a step cannot proceed. Retrying would not help.
type refusalError struct {
	heading string
	reasons []string
}

func (e *refusalError) Error() string {
	return e.heading + ":\n  " + strings.Join(english.Truncate(e.reasons, maxLines), "\n  ")
}

// refuse returns an error that lists the reasons under a heading, or nil if there are no reasons.
func refuse(heading string, reasons ...string) error {
	if len(reasons) == 0 {
		return nil
	}
	return &refusalError{heading, reasons}
}

// maxLines is the number of lines after which a list is truncated.
const maxLines = 40
