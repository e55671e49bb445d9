package main

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/doctor"
	"warren/topology"
)

// The JSON output must report the health and the problems of a cluster with one node down. It must not
// include the digest of the Erlang cookie.
func TestStatusAsJSON(t *testing.T) {
	nodeNames := []string{"rabbit@rabbit1", "rabbit@rabbit2"}
	degraded := doctor.Status{Nodes: []doctor.NodeStatus{
		{
			NodeOutput: topology.NodeOutput{Name: "rabbit1", NodeName: nodeNames[0], Type: topology.Disc},
			State:      "running", VMListening: true, AMQP: true, ActualType: topology.Disc,
			Members: nodeNames, Running: nodeNames[:1], CookieDigest: "do not show this",
		},
		{
			NodeOutput: topology.NodeOutput{Name: "rabbit2", NodeName: nodeNames[1], Type: topology.Disc},
			State:      "exited", Error: "container exited",
		},
	}}
	var out bytes.Buffer
	require.NoError(t, statusFormat{json: true}.print(&out, degraded, firingAlerts{}))
	var status struct {
		Healthy  bool
		Problems []doctor.Problem
		Nodes    []struct{ Name, State string }
	}
	require.NoError(t, json.Unmarshal(out.Bytes(), &status))
	assert.False(t, status.Healthy)
	assert.EqualValues(t, "node-down", status.Problems[0].Kind)
	assert.Equal(t, "exited", status.Nodes[1].State)
	assert.NotContains(t, out.String(), "do not show this")
}

// A node can be too busy to be inspected while it serves all its clients.
func TestACheckThatCouldNotBeMadeDoesNotAccuseTheCluster(t *testing.T) {
	assert.NoError(t, healthError(nil))
	assert.ErrorIs(t, healthError([]doctor.Kind{doctor.NotChecked}), errNotChecked)
	assert.ErrorIs(t, healthError([]doctor.Kind{doctor.NotChecked, doctor.RaftSystemStopped}), errUnhealthy)
}
