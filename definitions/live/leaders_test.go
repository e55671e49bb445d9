package live

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/doctor"
	"warren/topology"
)

// RabbitMQ gives a new queue to the node with the fewest leaders, but does not count the queues that are
// still being declared. `warren status` must not warn about the result of a first deployment.
func TestNewQueuesHaveBalancedLeaders(t *testing.T) {
	for _, count := range []int{3, 4, 8, 9, 16, 31, 120} {
		var status doctor.Status
		for _, name := range []string{"rabbit@a", "rabbit@b", "rabbit@c"} {
			status.Nodes = append(status.Nodes, doctor.NodeStatus{
				NodeOutput: topology.NodeOutput{Name: name, NodeName: name}, State: "running",
				VMListening: true, AMQP: true,
			})
		}
		var mutex sync.Mutex
		leaders := make([]int, len(status.Nodes))
		b := &fakeBroker{onChange: func(_ *http.Request, change string) int {
			if strings.HasPrefix(change, "PUT queues/") {
				mutex.Lock()
				node := slices.Index(leaders, slices.Min(leaders))
				mutex.Unlock()
				time.Sleep(20 * time.Millisecond) // Requests that are sent together overlap.
				mutex.Lock()
				defer mutex.Unlock()
				leaders[node]++
				status.Queues = append(status.Queues,
					plan.Queue{Type: plan.Quorum, Leader: plan.NodeName(status.Nodes[node].NodeName)})
			}
			return http.StatusCreated
		}}
		var file strings.Builder
		for i := range count {
			fmt.Fprintf(&file, "- {name: q%d, type: quorum}\n", i)
		}
		require.NoError(t, declare(t, b, parse(t, "queues:\n"+file.String())))

		require.Len(t, status.Queues, count)
		for _, problem := range status.Problems() {
			assert.NotEqual(t, doctor.Kind("leaders-unbalanced"), problem.Kind, "leaders by node: %v", leaders)
		}
	}
}
