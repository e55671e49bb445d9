package main

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/cluster"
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

func TestStatusShowsTheRatesAsTextAndAsJSON(t *testing.T) {
	rates := []cluster.QueueRates{
		{QueueID: plan.QueueID{VHost: "/", Name: "slow"}, Published: 50, Delivered: 4.5},
		{QueueID: plan.QueueID{VHost: "/", Name: "draining"}, Delivered: 20},
	}
	var out bytes.Buffer
	require.NoError(t, statusFormat{allQueues: true, rates: rates}.print(&out, doctor.Status{}, firingAlerts{}))
	assert.Regexp(t, `QUEUE +PUBLISHED/S +DELIVERED/S +GROWTH/S\n.*slow.* 50.0 +4.5 +\+45.5\n`+
		`.*draining.* 0.0 +20.0 +-20.0\n`, out.String())

	out.Reset()
	require.NoError(t, statusFormat{json: true, rates: rates}.print(&out, doctor.Status{}, firingAlerts{}))
	var status struct{ Rates []map[string]any }
	require.NoError(t, json.Unmarshal(out.Bytes(), &status))
	require.Len(t, status.Rates, 2)
	assert.Equal(t, map[string]any{"vhost": "/", "name": "slow", "published": 50.0, "delivered": 4.5},
		status.Rates[0])

	out.Reset()
	require.NoError(t, statusFormat{allQueues: true}.print(&out, doctor.Status{}, firingAlerts{}))
	assert.NotContains(t, out.String(), "PUBLISHED/S", "an idle cluster has no table of rates")
}
