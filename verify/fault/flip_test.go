package fault

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// flipJournal flips bits in a journal of which the node reads the n-th, and returns what the disk was told.
func flipJournal(t *testing.T, seed uint64, n int) (evidence string, flips []string, err error) {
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
	c := enginetest.Open(t, stackconfig.Config{})
	evidence, err = FlipJournal(t.Context(), c, victims{nodes: c.Nodes()[:1], seed: seed})
	return evidence, flips, err
}

func TestSameSeedFlipsTheSameBits(t *testing.T) {
	_, flips, err := flipJournal(t, 7, 2)
	require.NoError(t, err)
	require.Len(t, flips, 2)
	assert.NotEqual(t, flips[0], flips[1])
	_, again, _ := flipJournal(t, 7, 2)
	assert.Equal(t, flips, again)
	_, others, _ := flipJournal(t, 8, 2)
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
			evidence, flips, err := flipJournal(t, 7, test.readAt)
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
