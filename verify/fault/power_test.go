package fault

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// A power failure that costs no message shows nothing, so it comes while the journal is not synced.
func TestPowerIsCutWhileTheJournalIsNotSynced(t *testing.T) {
	const metadata, wal = "coordination/x/1.wal", "quorum/x/1.wal"
	unsynced, looks := metadata, 0
	var atCut string
	engine := enginetest.Fake{
		Run: func(command []string) (string, int) {
			switch sent := strings.Join(command, " "); {
			case strings.Contains(sent, `"do":"status"`):
				if looks++; looks == 3 {
					unsynced = wal
				}
			case strings.Contains(sent, `"do":"cut"`):
				atCut = unsynced
			}
			return `{"unsynced": ["mnesia/` + unsynced + `"], "lost": {"files": ["mnesia/` + unsynced + `"]}}`, 0
		},
		Answers: map[string]http.HandlerFunc{
			"GET /containers/json": enginetest.Says(
				`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, stackconfig.Config{})
	evidence, err := LosePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
	require.NoError(t, err)
	assert.Equal(t, wal, atCut)
	assert.Contains(t, evidence, "lost 0 bytes of 1 files and 0 directory entries, its journal among them")
}

// On a slow machine, all may be synced when the command to cut the power arrives. Then nothing of a journal
// would be lost, and the fault would show nothing.
func TestPowerIsCutAgainIfTheJournalWasSynced(t *testing.T) {
	for _, test := range []struct {
		name    string
		inTime  int // the number of the cut that comes while the journal is not synced
		cuts    int
		refused string
	}{
		{"the third is in time", 3, 3, ""},
		{"none is in time", 0, cuts, "the power was cut 10 times, and each time rabbit1 had synced all"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var did []string
			engine := enginetest.Fake{
				Run: func(command []string) (string, int) {
					sent := strings.Join(command, " ")
					unsynced := "quorum/x/1.wal"
					for _, do := range []string{"cut", "clear", "lose"} {
						if strings.Contains(sent, `"do":"`+do+`"`) {
							did = append(did, do)
						}
					}
					if strings.Contains(sent, `"do":"cut"`) && strings.Count(strings.Join(did, " "), "cut") != test.inTime {
						unsynced = "rabbit.log"
					}
					return `{"unsynced": ["mnesia/` + unsynced + `"], "lost": {"files": ["mnesia/` + unsynced + `"]}}`, 0
				},
				Answers: map[string]http.HandlerFunc{
					"GET /containers/json": enginetest.Says(
						`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
				},
			}
			engine.Start(t)
			c := enginetest.Open(t, stackconfig.Config{})
			_, err := LosePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
			want := slices.Repeat([]string{"cut", "clear"}, test.cuts)
			if test.refused != "" {
				require.ErrorContains(t, err, test.refused)
			} else {
				require.NoError(t, err)
				want[len(want)-1] = "lose"
			}
			assert.Equal(t, want, did)
		})
	}
}
