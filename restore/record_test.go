package restore

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
	"warren/test/released"
)

// A restore fills the nodes' volumes from an archive and then deploys nodes on them. If it is interrupted
// between those steps, the next run may use the filled volumes only until the deadline DeployBy. Volumes on
// which nodes have already been deployed have no deadline. "A" and "B" are the IDs of two archives.
func TestVolumesThatWereFilledLongAgoAreFilledAgain(t *testing.T) {
	now := time.Now()
	nodes := []string{"rabbit1"}
	record := restoreRecord{Archive: "A", DeployBy: now}
	filled := []nodeVolume{{node: "rabbit1", archiveID: "A"}}
	deployed := []nodeVolume{{node: "rabbit1", archiveID: "A", engineHasNodes: true}}
	before := now.Add(-time.Second)
	after := now.Add(time.Second)

	assert.True(t, record.canDeploy("A", nodes, filled, before))
	assert.False(t, record.canDeploy("A", nodes, filled, after), "messages could expire while the nodes boot")
	assert.True(t, record.canDeploy("A", nodes, deployed, after), "deployed volumes may contain new messages")
	assert.False(t, record.canDeploy("A", nodes, nil, before), "a volume is missing")
	assert.False(t, restoreRecord{Archive: "B"}.canDeploy("A", nodes, deployed, now), "the archive is different")
}

func TestTheRecordOfAnUnfinishedRestoreKeepsItsKeys(t *testing.T) {
	released.AssertRecordIsKept(t, "restore.json", new(restoreRecord))
	released.AssertRecordIsKept(t, "checkpoint.json", new(checkpoint))
}

// Without its record, a restore would forget the messages in its holding queues.
func TestARecordThatCannotBeReadIsNotTakenForAFinishedRestore(t *testing.T) {
	s := openDev(t, fakeproject.New(t, ""))
	require.NoError(t, s.CheckRestored())
	for content, want := range map[string]string{
		`{"archive": "A", "progr`: "restore.json, which records an unfinished restore, cannot be read",
		`{"format": 2}`:           "it has format version 2",
	} {
		require.NoError(t, os.WriteFile(s.RestoreRecordFile(), []byte(content), 0o600))
		assert.ErrorContains(t, s.CheckRestored(), "is not finished")
		_, err := (&Target{stack: s}).isFilled(t.Context(), "A", nil)
		assert.ErrorContains(t, err, want)
	}
}
