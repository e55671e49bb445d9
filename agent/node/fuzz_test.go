package node

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A pulse is the JSON health report that a RabbitMQ node sends to its agent. The agent derives its response
// to HAProxy's agent check from the pulses. Whatever a pulse contains, that response must be a single line
// with a state that HAProxy knows.
func FuzzEveryPulseGivesOneLine(f *testing.F) {
	f.Add([]byte(`{"tickSeconds":60,"members":3,"present":1,"draining":false,"lost":["quorum_queues"]}`))
	f.Add([]byte(`{"tickSeconds":-1,"members":0,"present":-1}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		var pulse pulseReport
		if err := json.Unmarshal(raw, &pulse); err != nil {
			return
		}
		var tracker pulseTracker
		now := time.Now()
		tracker.addPulse(pulse, now)
		result := readinessOf(tracker.snapshot(now.Add(time.Second)))
		require.Contains(t, haproxyStates, result.State)
		require.NotContains(t, result.Reason, "\n")
	})
}

func TestAgentCheckLimitsTrackedLoadBalancers(t *testing.T) {
	handler := newAgentCheckHandler(nil)
	now := time.Now()
	for i := range 2 * maxBalancers {
		handler.recordResponse(fmt.Sprint(i), stateReady, now)
	}
	require.Len(t, handler.balancers, maxBalancers)
	// By this time all earlier entries have expired, so they are dropped to make room for the new one.
	handler.recordResponse("later", stateReady, now.Add(2*balancerTimeout))
	require.Len(t, handler.balancers, 1)
}
