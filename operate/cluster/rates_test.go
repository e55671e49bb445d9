package cluster

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

func TestTheQueueThatGrowsFastestComesFirst(t *testing.T) {
	c, _ := clusterWithHandler(t, func(w http.ResponseWriter, _ *http.Request) {
		// RabbitMQ omits the statistics that a queue has never had, and encodes an object without fields as [].
		_, _ = io.WriteString(w, `[
			{"vhost": "/", "name": "busy", "message_stats":
				{"publish_details": {"rate": 900}, "deliver_get_details": {"rate": 899}}},
			{"vhost": "/", "name": "draining", "message_stats": {"deliver_get_details": {"rate": 20}}},
			{"vhost": "/", "name": "idle", "message_stats": {"publish_details": {"rate": 0.0}}},
			{"vhost": "/", "name": "new"},
			{"vhost": "/", "name": "other-statistics", "message_stats": []},
			{"vhost": "shop", "name": "slow", "message_stats":
				{"publish_details": {"rate": 50}, "deliver_get_details": {"rate": 4.5}}}]`)
	})
	rates, err := c.QueueRates(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []QueueRates{
		{plan.QueueID{VHost: "shop", Name: "slow"}, 50, 4.5},
		{plan.QueueID{VHost: "/", Name: "busy"}, 900, 899},
		{plan.QueueID{VHost: "/", Name: "draining"}, 0, 20},
	}, rates)
}
