//go:build cluster

package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// What is received is what was sent, through a quorum and a classic queue of a real broker. This test draws
// the messages that the fake broker gets. All others on a real cluster are in ../test/clients.
func TestEveryFieldThroughTheBroker(t *testing.T) {
	const patience = 2 * time.Minute
	data, err := os.ReadFile(os.Getenv("WARREN_TEST_OUTPUTS"))
	require.NoError(t, err, "set WARREN_TEST_OUTPUTS to a file with the JSON outputs of a running stack")
	var outputs struct{ AMQPURL, Username, Password string }
	require.NoError(t, json.Unmarshal(data, &outputs))
	uri, err := url.Parse(outputs.AMQPURL)
	require.NoError(t, err)
	uri.User, uri.Path, uri.RawPath = url.UserPassword(outputs.Username, outputs.Password), "//", "/%2F"
	c, err := NewClient([]string{uri.String()})
	require.NoError(t, err)
	defer func() { _ = c.Close(within(t, patience)) }()

	for _, kind := range []QueueType{Quorum, Classic} {
		t.Run(string(kind), func(t *testing.T) {
			queue := fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano())
			_, err := c.DeclareQueue(within(t, patience), Queue{Name: queue, Type: kind})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, c.DeleteQueue(within(t, patience), queue)) })
			received := make(chan Delivery, 1)
			consumer, err := c.NewConsumer(queue, func(_ context.Context, d Delivery) error {
				received <- d
				return nil
			})
			require.NoError(t, err)
			var running sync.WaitGroup
			running.Go(func() { _ = consumer.Run(t.Context()) }) // it ends with the test
			t.Cleanup(running.Wait)
			p := newClosedProducer(t, []string{uri.String()})
			setChecks(t, schedules(t, 200))
			rapid.Check(t, func(rt *rapid.T) {
				sent := drawMessage(drawHeaders(3)).Draw(rt, "message")
				sent.RoutingKey = queue
				if rapid.Bool().Draw(rt, "with user") {
					sent.UserID = outputs.Username
				}
				require.NoError(rt, p.Publish(context.Background(), sent))
				checkArrived(rt, sent, (<-received).Message)
			})
		})
	}
}
