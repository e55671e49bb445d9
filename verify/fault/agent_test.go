package fault

import (
	"encoding/base64"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
)

// clusterReporting returns a cluster whose agents report the given nodes in turn, and then repeat the last.
func clusterReporting(t *testing.T, config topology.Config, nodes ...string) *cluster.Cluster {
	state := "exited"
	engine := &enginetest.Fake{
		Run: func([]string) (string, int) {
			node := nodes[0]
			if len(nodes) > 1 {
				nodes = nodes[1:]
			}
			return "HTTP/1.0 200 OK\r\n\r\n" + `{"phase": "running", "node": ` + node + "}", 0
		},
		Handlers: map[string]http.HandlerFunc{
			"POST /containers/{name}/start": func(http.ResponseWriter, *http.Request) { state = "running" },
			"GET /containers/{name}/json": func(w http.ResponseWriter, r *http.Request) {
				enginetest.RespondJSON(`{"State": {"Status": "`+state+`"}, "HostConfig": {}}`)(w, r)
			},
		},
	}
	engine.Start(t)
	return enginetest.Open(t, config)
}

func TestRepairsSince(t *testing.T) {
	c := clusterReporting(t, topology.Config{}, `{"repairs": {"vm-frozen": 2, "boot-stalled": 0}}`)
	now, err := CountRepairs(t.Context(), c)
	require.NoError(t, err)
	// The third node has lost its volume.
	added := now.Since(Repairs{"vm-frozen on rabbit1": 2, "vm-frozen on rabbit2": 1, "vm-frozen on rabbit3": 4})
	assert.Equal(t, "vm-frozen on rabbit2 (1), vm-frozen on rabbit3 (2)", added.String())
	assert.Equal(t, 3, added.Total())
}

func TestHealingOnlyRepairsWhatTheAgentLeaves(t *testing.T) {
	for _, test := range []struct {
		name, problem      string
		autoRepair, byHand bool
	}{
		{"the agent repairs", `{"kind": "raft-system-stopped", "obstacle": "the disk is full"}`, true, false},
		{"no budget", `{"kind": "raft-system-stopped", "exhausted": true}`, true, true},
		{"turned off", `{"kind": "raft-system-stopped"}`, false, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			config := topology.Config{AutoRepair: &test.autoRepair}
			c := clusterReporting(t, config, `{"problems": [`+test.problem+`]}`, `{}`)
			byHand, err := awaitAgent(t.Context(), c, c.Nodes()[0])
			require.NoError(t, err)
			assert.Equal(t, test.byHand, byHand)
		})
	}
}

func TestFullDiskMustStopTheRaftSystem(t *testing.T) {
	c := clusterReporting(t, topology.Config{}, `{}`, `{"booting": true}`, `{"withoutQueues": true}`)
	require.ErrorContains(t, checkRaftStopped(t.Context(), c, c.Nodes()[0]), "are running")
	require.ErrorContains(t, checkRaftStopped(t.Context(), c, c.Nodes()[0]), "has restarted")
	require.NoError(t, checkRaftStopped(t.Context(), c, c.Nodes()[0]))
}

func TestHealingWaitsForARepairThatTheAgentHasBegun(t *testing.T) {
	response := `{"result": [{"kind": "vhost-stopped", "error": "RabbitMQ is restarting it"}]}`
	engine := &enginetest.Fake{Run: func([]string) (string, int) {
		output := "warren-answer:" + base64.StdEncoding.EncodeToString([]byte(response))
		response = `{"result": []}`
		return output, 0
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	require.NoError(t, callRestartStopped(t.Context(), c, c.Nodes()[0]))
}
