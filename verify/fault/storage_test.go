package fault

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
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
	c := enginetest.Open(t, topology.Config{})
	evidence, err := losePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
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
		{"none is in time", 0, maxCuts, "the power was cut 10 times, and each time rabbit1 had synced all"},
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
			c := enginetest.Open(t, topology.Config{})
			_, err := losePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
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

// flipInJournal flips bits in a journal of which the node reads the n-th, and returns what the disk was told.
func flipInJournal(t *testing.T, seed uint64, n int) (evidence string, flips []string, err error) {
	t.Helper()
	engine := enginetest.Fake{
		Run: func(command []string) (string, int) {
			if told := command[len(command)-1]; strings.Contains(told, `"do":"flip"`) {
				flips = append(flips, told)
			}
			read := 0
			if len(flips) == n {
				read = 2
			}
			return fmt.Sprintf(`{"power": true, "flips": [{"file": "a.wal", "offset": 7, "read": %d}]}`, read), 0
		},
		Answers: map[string]http.HandlerFunc{
			"GET /containers/json": enginetest.Says(
				`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
			// A node that the engine has started in vain is not waited for.
			"GET /containers/{name}/json": enginetest.Says(
				`{"State": {"Status": "exited"}, "HostConfig": {}, "RestartCount": 2}`),
			"POST /containers/{name}/start": enginetest.Says(""),
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	evidence, err = flipJournal(t.Context(), c, victims{nodes: c.Nodes()[:1], seed: seed})
	return evidence, flips, err
}

func TestSameSeedFlipsTheSameBits(t *testing.T) {
	_, flips, err := flipInJournal(t, 7, 2)
	require.NoError(t, err)
	require.Len(t, flips, 2)
	assert.NotEqual(t, flips[0], flips[1])
	_, again, _ := flipInJournal(t, 7, 2)
	assert.Equal(t, flips, again)
	_, others, _ := flipInJournal(t, 8, 2)
	assert.NotEqual(t, flips, others)
}

// A bit that nobody reads breaks nothing: another one is flipped, and in the end the fault is refused.
func TestFlippedBitMustBeRead(t *testing.T) {
	for _, test := range []struct {
		name    string
		readAt  int // the number of the flip whose byte the node reads
		flips   int
		refused string
	}{
		{"the third is read", 3, 3, ""},
		{"none is read", 0, 5, "rabbit1 has read none of 5 flipped bits, the last of which was in a.wal"},
	} {
		t.Run(test.name, func(t *testing.T) {
			evidence, flips, err := flipInJournal(t, 7, test.readAt)
			assert.Len(t, flips, test.flips)
			if test.refused != "" {
				require.ErrorContains(t, err, test.refused)
				return
			}
			require.NoError(t, err)
			assert.Contains(t, evidence, "it was read 2 times, and rabbit1 does not serve")
		})
	}
}

// On several hosts, the nodes would be killed for nothing: the volumes of most are on engines of others.
func TestVolumesAreSwappedOnOneEngineOnly(t *testing.T) {
	var engine enginetest.Fake
	c := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	require.ErrorContains(t, CanMountDisks(t.Context(), c), "needs one engine")
	on, err := nodesOnFaultyDisks(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, on)
	assert.Empty(t, engine.Requests())
}
