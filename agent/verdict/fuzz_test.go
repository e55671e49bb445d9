package verdict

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
		var pulse Pulse
		if json.Unmarshal(raw, &pulse) != nil {
			return
		}
		var memory Memory
		now := time.Now()
		memory.Add(pulse, now)
		verdict := Judge(memory.Seen(now.Add(time.Second)))
		require.Contains(t, words, verdict.State)
		require.NotContains(t, verdict.Reason, "\n")
	})
}

func TestDeskRemembersOnlySoManyAskers(t *testing.T) {
	desk, now := NewDesk(nil), time.Now()
	for i := range 2 * maxAskers {
		desk.note(fmt.Sprint(i), Serves, now)
	}
	require.Len(t, desk.askers, maxAskers)
	desk.note("later", Serves, now.Add(2*askerLasts))
	require.Len(t, desk.askers, 1)
}
