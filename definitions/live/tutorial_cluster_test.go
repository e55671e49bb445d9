//go:build cluster

package live_test

import (
	"net/http"
	"os"
	"testing"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions/live"
	"warren/test/livestack"
	"warren/test/livetest"
)

// TestTutorialsSetupRuns declares the definitions of the tutorial stack on the release series that the
// tutorial uses. The requests in the tutorial's own setup script must then succeed without changing
// anything.
//
//cluster:long
func TestTutorialsSetupRuns(t *testing.T) {
	stack := livestack.New(t, map[string]any{
		"warren:image": "warren/rabbitmq:3.10", "warren:application": "examples/application/tutorial.yaml",
		"warren:nodeTypes": map[string]string{"rabbit2": "ram"},
	})
	c := livetest.Connect(t, stack.MustUp())
	require.Equal(t, []string{"examples/application/tutorial.yaml"}, c.Outputs().Application)
	content, err := os.ReadFile("../../examples/application/tutorial.yaml")
	require.NoError(t, err)
	countByOutcome, err := applyFile(t, c, string(content), live.Options{})
	require.NoError(t, err)
	// The definitions are the queue, the exchange, the binding, and the default user with its permission.
	assert.Equal(t, map[live.Outcome]int{live.Present: 5}, countByOutcome,
		"the deployment should have declared all definitions")

	// These three calls repeat the requests of the tutorial's setup script.
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareQueue("/", "ha_queue", rabbithole.QueueSettings{Durable: true, Arguments: map[string]any{
			"x-queue-type": "quorum", "x-quorum-initial-group-size": 3,
			"x-max-length": 10_000, "x-overflow": "reject-publish",
		}})
	})
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareExchange("/", "ha_exchange", rabbithole.ExchangeSettings{Type: "direct", Durable: true})
	})
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeclareBinding("/", rabbithole.BindingInfo{
			Source: "ha_exchange", Destination: "ha_queue", DestinationType: "queue", RoutingKey: "ha_route",
		})
	})
	assert.Empty(t, planFor(t, c, string(content)).Changes)
}
