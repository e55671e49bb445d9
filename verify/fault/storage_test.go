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

// A power failure that cannot lose a message proves nothing, so it must happen while the WAL has unsynced
// data.
func TestPowerIsCutWhileWALIsUnsynced(t *testing.T) {
	const metadata, wal = "coordination/x/1.wal", "quorum/x/1.wal"
	// The fake disk first reports only the metadata store as unsynced. From the third status command on, it
	// reports the WAL of the quorum queues.
	unsynced := metadata
	statusCalls := 0
	var unsyncedAtCut string
	engine := enginetest.Fake{
		Run: func(command []string) (string, int) {
			switch sent := strings.Join(command, " "); {
			case strings.Contains(sent, `"do":"status"`):
				statusCalls++
				if statusCalls == 3 {
					unsynced = wal
				}
			case strings.Contains(sent, `"do":"cut"`):
				unsyncedAtCut = unsynced
			}
			return `{"unsynced": ["mnesia/` + unsynced + `"], "lost": {"files": ["mnesia/` + unsynced + `"]}}`, 0
		},
		Handlers: map[string]http.HandlerFunc{
			"GET /containers/json": enginetest.RespondJSON(
				`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	evidence, err := losePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
	require.NoError(t, err)
	assert.Equal(t, wal, unsyncedAtCut)
	assert.Contains(t, evidence,
		"lost 0 bytes in 1 files and 0 directory entries, including part of its write-ahead log")
}

// On a slow machine, the WAL may have been synced by the time the power is cut. Nothing in the WAL would be
// lost then, so the fault must restore the power and try again. The disk command "cut" cuts the power,
// "clear" restores it, and "lose" discards the unsynced data.
func TestPowerIsCutAgainIfWALWasSynced(t *testing.T) {
	for _, test := range []struct {
		name string
		// inTime is the number (starting at 1) of the power cut that finds the WAL unsynced, or 0 if none does.
		inTime  int
		cuts    int
		wantErr string
	}{
		{"the third cut is in time", 3, 3, ""},
		{"no cut is in time", 0, maxCuts,
			"the power was cut 10 times, but each time rabbit1 had already synced all"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var commands []string
			engine := enginetest.Fake{
				Run: func(command []string) (string, int) {
					sent := strings.Join(command, " ")
					unsynced := "quorum/x/1.wal"
					for _, name := range []string{"cut", "clear", "lose"} {
						if strings.Contains(sent, `"do":"`+name+`"`) {
							commands = append(commands, name)
						}
					}
					// At all power cuts except inTime, only the node's log file is unsynced.
					if strings.Contains(sent, `"do":"cut"`) && strings.Count(strings.Join(commands, " "), "cut") != test.inTime {
						unsynced = "rabbit.log"
					}
					return `{"unsynced": ["mnesia/` + unsynced + `"], "lost": {"files": ["mnesia/` + unsynced + `"]}}`, 0
				},
				Handlers: map[string]http.HandlerFunc{
					"GET /containers/json": enginetest.RespondJSON(
						`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
				},
			}
			engine.Start(t)
			c := enginetest.Open(t, topology.Config{})
			_, err := losePower(t.Context(), c, nodeVictims("", c.Nodes()[0]))
			want := slices.Repeat([]string{"cut", "clear"}, test.cuts)
			if test.wantErr != "" {
				require.ErrorContains(t, err, test.wantErr)
			} else {
				require.NoError(t, err)
				want[len(want)-1] = "lose"
			}
			assert.Equal(t, want, commands)
		})
	}
}

// flipInWAL runs the fault that flips a bit in the WAL, against a fake node. Each time the node does not
// read the flipped bit, the fault flips another one. The fake node reads only the nth flipped bit, and
// reads it twice. If n is 0, it reads none. flipInWAL returns the fault's evidence and the flip commands
// that the disk received.
func flipInWAL(t *testing.T, seed uint64, n int) (evidence string, flips []string, err error) {
	t.Helper()
	engine := enginetest.Fake{
		Run: func(command []string) (string, int) {
			if diskCommand := command[len(command)-1]; strings.Contains(diskCommand, `"do":"flip"`) {
				flips = append(flips, diskCommand)
			}
			read := 0
			if len(flips) == n {
				read = 2
			}
			return fmt.Sprintf(`{"power": true, "flips": [{"file": "a.wal", "offset": 7, "read": %d}]}`, read), 0
		},
		Handlers: map[string]http.HandlerFunc{
			"GET /containers/json": enginetest.RespondJSON(
				`[{"Id": "disk", "Labels": {"` + topology.LabelNode + `": "rabbit1"}}]`),
			// After a flip, the fault waits for the node to serve clients. Reporting that the container has exited
			// and been restarted twice ends that wait.
			"GET /containers/{name}/json": enginetest.RespondJSON(
				`{"State": {"Status": "exited"}, "HostConfig": {}, "RestartCount": 2}`),
			"POST /containers/{name}/start": enginetest.RespondJSON(""),
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	evidence, err = flipWAL(t.Context(), c, victims{nodes: c.Nodes()[:1], randomSeed: seed})
	return evidence, flips, err
}

func TestSameSeedFlipsTheSameBits(t *testing.T) {
	// The arguments are the seed, and the number of the flipped bit that the node reads.
	_, flips, err := flipInWAL(t, 7, 2)
	require.NoError(t, err)
	require.Len(t, flips, 2)
	assert.NotEqual(t, flips[0], flips[1])
	_, sameSeedFlips, _ := flipInWAL(t, 7, 2)
	assert.Equal(t, flips, sameSeedFlips)
	_, otherSeedFlips, _ := flipInWAL(t, 8, 2)
	assert.NotEqual(t, flips, otherSeedFlips)
}

// A flipped bit that is never read has no effect, so the fault flips another bit, and eventually fails.
func TestFlippedBitMustBeRead(t *testing.T) {
	for _, test := range []struct {
		name string
		// readAt is the number of the flipped bit that the node reads, or 0 if it reads none.
		readAt  int
		flips   int
		wantErr string
	}{
		{"the third bit is read", 3, 3, ""},
		{"no bit is read", 0, 5, "rabbit1 read none of the 5 flipped bits (the last was in a.wal)"},
	} {
		t.Run(test.name, func(t *testing.T) {
			evidence, flips, err := flipInWAL(t, 7, test.readAt)
			assert.Len(t, flips, test.flips)
			if test.wantErr != "" {
				require.ErrorContains(t, err, test.wantErr)
				return
			}
			require.NoError(t, err)
			assert.Contains(t, evidence, "it was read 2 times, and rabbit1 does not serve")
		})
	}
}

// Faulty disks are refused on a stack with several hosts, before any request is sent. Mounting them would
// kill the nodes and then fail, because most of the volumes are on other engines.
func TestFaultyDisksNeedSingleEngine(t *testing.T) {
	var engine enginetest.Fake
	c := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	require.ErrorContains(t, CanMountDisks(t.Context(), c), "needs a single Docker engine")
	nodes, err := nodesOnFaultyDisks(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, nodes)
	assert.Empty(t, engine.Requests())
}
