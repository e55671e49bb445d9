package restore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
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
