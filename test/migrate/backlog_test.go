//go:build cluster

package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livetest"
)

// TestMigrationSpeedComparedWithAShovel is a benchmark. See measureBacklog.
//
//cluster:manual
func TestMigrationSpeedComparedWithAShovel(t *testing.T) {
	if os.Getenv("WARREN_BENCH") == "" {
		t.Skip("set WARREN_BENCH=1 to run this benchmark")
	}
	measureBacklog(newPair(t).forTest(t))
}

// measureBacklog reports how fast a migration moves a backlog, compared with a shovel that has RabbitMQ's
// default settings and connects the same queues. The two run alternately. This is a benchmark, so it does
// not assert on the rates, and it needs an otherwise idle machine.
func measureBacklog(p clusterPair) {
	const messages = 100_000
	const rounds = 3
	// The queue is on node 1 of the old cluster.
	p.declare(backlogQueue, 1)
	// Start and finish a migration once, so that the queue and the user also exist in the stack.
	p.migrate("start")
	p.migrate("finish", "--force")
	// The plain shovel is called "bare", and is in the virtual host "a".
	shovelPath := "parameters/shovel/a/bare"
	methods := []struct {
		name       string
		start, end func()
		rates      []float64
	}{
		{name: "warren migrate", start: func() { _ = p.command("start", "--move-all").Run() },
			end: func() { p.migrate("finish", "--force") }},
		{name: "a plain shovel", end: func() { p.send(p.new, http.MethodDelete, shovelPath, nil) }, start: func() {
			from := fmt.Sprintf("amqp://%s:%s@%s/a", user, password, strings.TrimPrefix(p.oldAMQPURL(), "amqp://"))
			_ = p.new.Send(p.t.Context(), p.new.Nodes()[0], time.Minute, http.MethodPut, shovelPath, map[string]any{
				"value": map[string]any{
					"src-uri": from, "src-queue": backlogQueue.Name, "dest-uri": "amqp:///a",
					"dest-queue": backlogQueue.Name,
				}})
		}},
	}
	connection, err := amqp.Dial(endpoint(p.new, backlogQueue.VHost))
	require.NoError(p.t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(p.t, err)
	// awaitLength waits until the queue in the stack contains at least n messages, and returns the current
	// time. It fails the test if the queue stops growing before that.
	awaitLength := func(n int) time.Time {
		require.NoError(p.t,
			wait.WhileProgressing(p.t.Context(), livetest.RecoveryTimeout, 50*time.Millisecond, "the backlog",
				func(context.Context) error {
					queue, err := channel.QueueDeclarePassive(backlogQueue.Name, true, false, false, false, nil)
					if err != nil {
						return err
					}
					if queue.Messages < n {
						return wait.AtStage(queue.Messages, errors.New("messages are still moving"))
					}
					return nil
				}))
		return time.Now()
	}
	for round := range 2 * rounds {
		method := &methods[round%2]
		newWorkload(p.t, p.old).fill(backlogQueue, messages)
		go method.start()
		first := awaitLength(1)
		last := awaitLength(messages)
		method.rates = append(method.rates, messages/last.Sub(first).Seconds())
		method.end()
		_, err := channel.QueuePurge(backlogQueue.Name, false)
		require.NoError(p.t, err)
	}
	for _, method := range methods {
		slices.Sort(method.rates)
		p.t.Logf("%s: %.0f messages per second", method.name, method.rates)
	}
	p.t.Logf("ratio of the medians: %.2f", methods[0].rates[rounds/2]/methods[1].rates[rounds/2])
}
