package node

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func FuzzEveryPulseGivesOneLine(f *testing.F) {
	f.Add([]byte(`{"tickSeconds":60,"members":3,"present":1,"draining":false,"lost":["quorum_queues"]}`))
	f.Add([]byte(`{"tickSeconds":-1,"members":0,"present":-1}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		var pulse pulseReport
		if json.Unmarshal(raw, &pulse) != nil {
			return
		}
		var memory pulseTracker
		now := time.Now()
		memory.Add(pulse, now)
		verdict := readinessOf(memory.snapshot(now.Add(time.Second)))
		require.Contains(t, words, verdict.State)
		require.NotContains(t, verdict.Reason, "\n")
	})
}

func TestDeskRemembersOnlySoManyAskers(t *testing.T) {
	desk, now := newAgentCheckHandler(nil), time.Now()
	for i := range 2 * maxBalancers {
		desk.note(fmt.Sprint(i), stateReady, now)
	}
	require.Len(t, desk.balancers, maxBalancers)
	desk.note("later", stateReady, now.Add(2*balancerTimeout))
	require.Len(t, desk.balancers, 1)
}
