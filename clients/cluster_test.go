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

// Every field of a message survives a round trip through a quorum queue and a classic queue on a real
// broker. All other cluster tests of the client library are in ../test/clients. This one is here because it
// needs drawMessage, the generator of random messages, which it shares with this package's unit tests.
//
//cluster:shared
func TestEveryFieldThroughTheBroker(t *testing.T) {
	const timeout = 2 * time.Minute
	data, err := os.ReadFile(os.Getenv("WARREN_TEST_OUTPUTS"))
	require.NoError(t, err, "set WARREN_TEST_OUTPUTS to a file with the JSON outputs of a running stack")
	var outputs struct{ AMQPURL, Username, Password string }
	require.NoError(t, json.Unmarshal(data, &outputs))
	uri, err := url.Parse(outputs.AMQPURL)
	require.NoError(t, err)
	uri.User = url.UserPassword(outputs.Username, outputs.Password)
	// Select the default virtual host, whose name is "/".
	uri.Path = "//"
	uri.RawPath = "/%2F"
	c, err := NewClient([]string{uri.String()})
	require.NoError(t, err)
	defer func() { _ = c.Close(testContext(t, timeout)) }()

	for _, kind := range []QueueType{Quorum, Classic} {
		t.Run(string(kind), func(t *testing.T) {
			queue := fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano())
			_, err := c.DeclareQueue(testContext(t, timeout), Queue{Name: queue, Type: kind})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, c.DeleteQueue(testContext(t, timeout), queue)) })
			received := make(chan Delivery, 1)
			consumer, err := c.NewConsumer(queue, func(_ context.Context, d Delivery) error {
				received <- d
				return nil
			})
			require.NoError(t, err)
			var running sync.WaitGroup
			running.Go(func() { _ = consumer.Run(t.Context()) }) // runs until the test ends
			t.Cleanup(running.Wait)
			p := newTestProducer(t, []string{uri.String()})
			setRapidChecks(t, scheduleCount(t, 200))
			rapid.Check(t, func(rt *rapid.T) {
				// The headers are nested at most three levels deep.
				sent := drawMessage(drawHeaders(3)).Draw(rt, "message")
				sent.RoutingKey = queue
				if rapid.Bool().Draw(rt, "with user") {
					sent.UserID = outputs.Username
				}
				require.NoError(rt, p.Publish(context.Background(), sent))
				requireSameMessage(rt, sent, (<-received).Message)
			})
		})
	}
}
