package backup

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/backup/archive"
)

func queueID(name string) plan.QueueID { return plan.QueueID{VHost: "/", Name: name} }

// twoNodeBackup returns a snapshot of a cluster with the nodes a and b, and a backup plan that copies only
// node a.
func twoNodeBackup() (snapshot, plan.BackupPlan) {
	return snapshot{state: plan.State{Nodes: []plan.Node{{Name: "rabbit@a"}, {Name: "rabbit@b"}}}},
		plan.BackupPlan{Nodes: []plan.NodeName{"rabbit@a"}}
}

func TestPartialBackupMustBeRequested(t *testing.T) {
	s, p := twoNodeBackup()
	p.Down = []plan.QueueID{queueID("orders")}
	// A draft is an archive that is being written.
	var d draft
	assert.ErrorContains(t, d.applyPlan(s, p, Options{}), `cannot be saved: "orders" in /`)
	require.NoError(t, d.applyPlan(s, p, Options{Partial: true}))
	assert.ErrorContains(t, d.CheckComplete(), `"orders" in /`)
	assert.NoError(t, archive.Manifest{}.CheckComplete())
}

func TestOmissionsListMessagesStoredOnlyOnOtherNodes(t *testing.T) {
	s, p := twoNodeBackup()
	// The hasMQTT parameter of omissions specifies whether the MQTT plugin is enabled.
	assert.Empty(t, s.omissions(p, false))
	require.NoError(t, json.Unmarshal(
		[]byte(`{"exchanges": [{"vhost": "/", "name": "later", "type": "x-delayed-message"}]}`), &s.definitions))
	omissions := strings.Join(s.omissions(p, true), "\n")
	assert.Contains(t, omissions, "retained MQTT messages on b,")
	assert.Regexp(t, `delayed-message exchanges on b,.*"later" in /`, omissions)
	// Once both nodes are copied, nothing is omitted.
	p.Nodes = append(p.Nodes, "rabbit@b")
	assert.Empty(t, s.omissions(p, true))
}
