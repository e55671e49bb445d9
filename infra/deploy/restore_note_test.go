package deploy

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestVolumesThatWereFilledLongAgoAreFilledAgain(t *testing.T) {
	now := time.Now()
	r := Restoration{ID: "A", Nodes: []string{"rabbit1"}}
	note := restoreNote{Archive: "A", Filled: Filled{DeployBy: now}}
	filled := []nodeVolume{{node: "rabbit1", archive: "A"}}
	deployed := []nodeVolume{{node: "rabbit1", archive: "A", deployed: true}}

	assert.True(t, note.canDeploy(r, filled, now.Add(-time.Second)))
	assert.False(t, note.canDeploy(r, filled, now.Add(time.Second)), "messages could expire during the boot")
	assert.True(t, note.canDeploy(r, deployed, now.Add(time.Second)), "the volumes can have new messages")
	assert.False(t, note.canDeploy(r, nil, now.Add(-time.Second)), "a volume is missing")
	assert.False(t, restoreNote{Archive: "B"}.canDeploy(r, deployed, now), "another archive")
}
