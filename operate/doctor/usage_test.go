package doctor

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

func TestOnlyLargeUsersOfMemoryAreNamed(t *testing.T) {
	bystanders := inspection{
		Sizes:   []queueSize{{QueueID: haQueue, Memory: 20 << 20}},
		Clients: []userClients{{User: "web", Connections: 200, Channels: 400}},
	}
	describe := func(found inspection) string {
		s := Status{service: service{inspections: map[string]inspection{"rabbit1": found}}}
		return s.topMemory(NodeStatus{Name: "rabbit1", MemoryUsed: 200 << 20, MemoryWatermark: 600 << 20})
	}
	assert.Contains(t, describe(bystanders), "the cause is not known")

	withBacklog := bystanders
	withBacklog.Sizes = append(withBacklog.Sizes,
		queueSize{QueueID: plan.QueueID{VHost: "/", Name: "backlog"}, Memory: 400 << 20})
	assert.Equal(t, "; much of the memory is used by: the queue backlog (400.0 MiB)", describe(withBacklog))

	withLeak := bystanders
	withLeak.Clients = append(withLeak.Clients, userClients{User: "leaky", Connections: 5, Channels: 10_000})
	assert.Contains(t, describe(withLeak), "10000 channels of the user leaky")
	assert.NotContains(t, describe(withLeak), "web")
}
