//go:build cluster

package compare

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
)

// TestMigration covers a migration from RabbitMQ 3.10, and an aborted migration.
//
//cluster:long
func TestMigration(t *testing.T) {
	testMigration(t, newStack(t), "3.10")
}

// TestMigrationFromRabbitMQ4 is like TestMigration, but also covers the messaging patterns (see
// patterns_test.go) that RabbitMQ 3.10 does not support.
//
//cluster:long
func TestMigrationFromRabbitMQ4(t *testing.T) {
	testMigration(t, newStack(t), "4.3")
}

// testMigration runs the test applications through a migration from the given RabbitMQ release series, and
// through an aborted migration. The applications' consumers must receive the same messages as in an
// undisturbed run, in which no migration takes place.
func testMigration(t *testing.T, s *stack, series string) {
	old := newOldCluster(t, s, series)
	undisturbed := s.runUndisturbed(t, old.broker)
	// A migration covers all virtual hosts, so the two subtests cannot run at the same time.
	for _, test := range []struct {
		// column is the heading of the result's column in the table in README.md.
		name, column string
		play         func(*testing.T, oldCluster, applicationGroup)
	}{
		{"migrate", "migrate from " + series, migrate},
		{"abort", "abort to " + series, abort},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := s.newDisturbedRun(t, old.broker, test.name)
			defer func() {
				if t.Failed() {
					_, _ = old.migrate(t, "finish", "--force") // This fails if no migration is in progress.
				}
				r.deleteVHosts(t, s.broker)
				r.deleteVHosts(t, old.broker)
			}()
			test.play(t, old, r)
			r.verify(t, test.column, undisturbed)
		})
	}
}

// migrate moves all applications to the stack, consumers first.
func migrate(t *testing.T, old oldCluster, apps applicationGroup) {
	s := old.stack
	startPollers(t, old, apps)
	fillDestinations(t, old, apps)
	// Start the applications that the two calls above have not started.
	apps.where(func(a *application) bool { return !a.polls && a.published == 0 }).start(old.broker)
	// Disconnect the clients that hold unacknowledged messages, so that the retry delay of those messages
	// begins.
	apps.where(func(a *application) bool { return a.usesDelayedRetry }).each((*application).disconnect)

	apps.each((*application).checkDelayPending)
	output, err := old.migrate(t, "start")
	if err != nil {
		// The command refused to start because it cannot preserve the messaging patterns of some applications.
		// These applications stay on the old cluster, and must still find all their messages there. The migration
		// then starts with --accept-changes.
		apps.each(func(a *application) {
			a.refused = a.refusal != nil && a.refusal.beforeMigration && a.refusal.explanation.MatchString(output)
			if a.refused {
				a.startConsumers(old.broker)
				a.finish(old.broker)
			}
		})
		apps = apps.where(func(a *application) bool { return !a.refused })
		_, err = old.migrate(t, "start", "--accept-changes")
		require.NoError(t, err)
	}
	awaitFirstMessages(t, old, apps)

	apps.each(func(a *application) {
		if a.polls {
			// A consumer that still polls the old cluster must keep receiving that cluster's messages.
			a.publishBatch(old.broker)
			a.awaitDeliveries(a.published)
			a.disconnect()
			a.publishBatch(old.broker)
		}
		a.startConsumers(s.broker)
	})

	// Rerun `migrate start` until each application has received its messages, or the command has refused to
	// move them. Each run links the queues whose consumers have moved, which means that it creates a shovel to
	// the stack for each. It also prints why any other queue is not linked.
	output = ""
	isWaiting := func(a *application) bool {
		// Keep waiting after a refusal because of a full destination queue, since a consumer is emptying that
		// queue.
		return a.checkReceived(a.published) != nil &&
			(a.secondBatchTiming == intoDestination || !a.outputShowsRefusal(output))
	}
	assert.NoError(t, wait.WhileProgressing(t.Context(), s.idleTimeout(), 10*time.Second, "the messages",
		func(context.Context) error {
			if len(apps.where(isWaiting)) == 0 {
				return nil
			}
			output, err = old.migrate(t, "start")
			if err != nil {
				return wait.Abort(err)
			}
			count := len(apps.where(isWaiting))
			return wait.AtStage(count, fmt.Errorf("%d applications are waiting", count))
		}))

	// An application whose messages have not all reached the stack must still find them in the old cluster.
	apps.each(func(a *application) {
		if a.checkReceived(a.published) == nil {
			a.finish(s.broker)
			return
		}
		if isWaiting(a) {
			a.recordStep("migrate", errors.New("not all messages reached the stack"))
			a.idleTimeout = 5 * time.Second // The full timeout has already passed once.
		}
		a.refused = a.outputShowsRefusal(output)
		a.disconnectConsumers()
		a.startConsumers(old.broker)
		a.finish(old.broker)
	})
	finishArgs := []string{"finish"}
	for _, a := range apps.where((*application).isStream) {
		finishArgs = append(finishArgs, "--leave", a.subject)
	}
	assert.NoError(t, old.migrateEventually(t, finishArgs...))
}

// abort moves the producers to the stack, and then aborts the migration.
func abort(t *testing.T, old oldCluster, apps applicationGroup) {
	s := old.stack
	fillDestinations(t, old, apps)
	apps.where(func(a *application) bool { return a.published == 0 }).each(func(a *application) {
		a.declare(old.broker)
		// Messages that are published with a protocol other than AMQP 0-9-1 would prevent the migration from
		// starting, so they are published only in the stack.
		if !a.usesOtherProtocol {
			a.publishBatch(old.broker)
		}
		if a.usesDelayedRetry {
			a.disconnect()
		}
	})
	_, err := old.migrate(t, "start", "--accept-changes")
	require.NoError(t, err)
	awaitFirstMessages(t, old, apps)
	publishesEarly := func(a *application) bool { return a.secondBatchTiming == beforeCommand }
	apps.where(publishesEarly).each(func(a *application) {
		if a.queues[a.subject]["x-expires"] != nil {
			a.declare(s.broker) // Such applications redeclare their queue whenever they publish.
		}
		for a.published < 2*a.batchSize {
			a.publishBatch(s.broker)
		}
		a.disconnect()
	})

	// Retry the abort until it succeeds. After each refusal, the applications that the refusal mentions
	// consume their messages in whichever cluster contains them, which removes the obstacle.
	args := []string{"abort"}
	assert.NoError(t,
		wait.WhileProgressing(t.Context(), s.idleTimeout()+s.messageDelay, 5*time.Second, "the abort",
			func(context.Context) error {
				output, err := old.migrate(t, args...)
				if err == nil {
					return nil
				}
				refused := apps.where(func(a *application) bool { return !a.refused && a.outputShowsRefusal(output) })
				refused.each(func(a *application) {
					a.refused = true
					a.startConsumers(old.broker)
					if a.secondBatchTiming == intoDestination {
						a.awaitDeliveries(a.batchSize) // This makes room for the messages that are in the stack.
					} else {
						a.startConsumers(s.broker)
						a.awaitDeliveries(a.published)
					}
					a.disconnect()
				})
				// Two refusals cannot be resolved by consuming, and need --accept-changes. A stream keeps its messages
				// after they have been read, and the messages in a queue with an x-delivery-limit cannot be examined
				// without using up delivery attempts.
				if len(refused.where((*application).isStream)) > 0 || strings.Contains(output, "could not be checked") {
					args = []string{"abort", "--accept-changes"}
				}
				return wait.AtStage(len(apps.where(func(a *application) bool { return a.refused })), err)
			}))
	apps.each(func(a *application) {
		a.startConsumers(old.broker)
		a.finish(old.broker)
	})
}

// fillDestinations starts the applications whose queues have a length limit. It starts them on both
// clusters, so that those queues are full in both. This simulates producers that moved to the stack too
// early.
func fillDestinations(t *testing.T, old oldCluster, apps applicationGroup) {
	full := apps.where(func(a *application) bool { return a.secondBatchTiming == intoDestination })
	old.stack.addVHost(t, full[0].vhost)
	full.start(old.broker)
	full.start(old.stack.broker)
}

// startPollers starts the consumers that use basic.get, and waits until RabbitMQ's statistics show them.
func startPollers(t *testing.T, old oldCluster, apps applicationGroup) {
	for _, a := range apps.where(func(a *application) bool { return a.polls }) {
		a.declare(old.broker)
		a.startConsumers(old.broker)
		require.NoError(t, wait.Within(t.Context(), a.idleTimeout, time.Second, "statistics about polling",
			func(ctx context.Context) error {
				var queue struct {
					Statistics struct {
						EmptyGets int `json:"get_empty"`
					} `json:"message_stats"`
				}
				err := old.request(ctx, http.MethodGet, "queues/"+a.vhost+"/"+a.workQueue, nil, &queue)
				if err != nil {
					return err
				}
				if queue.Statistics.EmptyGets == 0 {
					return errors.New("the statistics show no basic.get calls yet")
				}
				return nil
			}))
	}
}

// awaitFirstMessages waits until the messages of the first application, which uses the simplest messaging
// pattern, have arrived in the stack.
func awaitFirstMessages(t *testing.T, old oldCluster, apps applicationGroup) {
	require.NoError(t, apps[0].awaitLength(old.stack.broker, apps[0].subject, apps[0].published))
}
