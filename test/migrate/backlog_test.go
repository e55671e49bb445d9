//go:build cluster

package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livetest"
)

// measureBacklog prints how fast a migration moves a backlog, beside a shovel with RabbitMQ's defaults
// between the same queues. They take turns. As a benchmark, it judges nothing and needs a quiet machine.
func measureBacklog(p pair) {
	if os.Getenv("WARREN_BENCH") == "" {
		p.t.Skip("a benchmark: set WARREN_BENCH=1")
	}
	const messages, rounds = 100_000, 3
	p.declare(backlog, 1)
	p.migrate("start")
	p.migrate("finish", "--force")
	bare := "parameters/shovel/a/bare"
	sides := []struct {
		name       string
		start, end func()
		rates      []float64
	}{
		{name: "warren migrate", start: func() { _ = p.command("start", "--move-all").Run() },
			end: func() { p.migrate("finish", "--force") }},
		{name: "a bare shovel", end: func() { p.send(p.new, http.MethodDelete, bare, nil) }, start: func() {
			from := fmt.Sprintf("amqp://%s:%s@%s/a", user, password, p.flags[3][len("amqp://"):])
			_ = p.new.Send(p.t.Context(), p.new.Nodes()[0], time.Minute, http.MethodPut, bare, map[string]any{
				"value": map[string]any{
					"src-uri": from, "src-queue": backlog.Name, "dest-uri": "amqp:///a", "dest-queue": backlog.Name,
				}})
		}},
	}
	connection, err := amqp.Dial(endpoint(p.new, backlog.VHost))
	require.NoError(p.t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(p.t, err)
	reach := func(n int) time.Time { // a side that does not start fails here
		require.NoError(p.t, wait.Progress(p.t.Context(), livetest.Patience, 50*time.Millisecond, "the backlog",
			func(context.Context) error {
				queue, err := channel.QueueDeclarePassive(backlog.Name, true, false, false, false, nil)
				if err == nil && queue.Messages < n {
					err = wait.At(queue.Messages, errors.New("it is on its way"))
				}
				return err
			}))
		return time.Now()
	}
	for round := range 2 * rounds {
		side := &sides[round%2]
		newPrograms(p.t, p.old).fill(backlog, messages)
		go side.start()
		first := reach(1)
		side.rates = append(side.rates, messages/reach(messages).Sub(first).Seconds())
		side.end()
		_, err := channel.QueuePurge(backlog.Name, false)
		require.NoError(p.t, err)
	}
	for _, side := range sides {
		slices.Sort(side.rates)
		p.t.Logf("%s: %.0f messages a second", side.name, side.rates)
	}
	p.t.Logf("ratio of the medians: %.2f", sides[0].rates[rounds/2]/sides[1].rates[rounds/2])
}
