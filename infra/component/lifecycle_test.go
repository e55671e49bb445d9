package component

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/plan"
	"warren/agent/reconcile"
	"warren/test/enginetest"
	"warren/topology"
)

func TestRemove(t *testing.T) {
	remove := func(owner, inputs string) (*enginetest.Fake, error) {
		docker := &enginetest.Fake{States: []enginetest.State{{Labels: map[string]string{
			topology.LabelStack: "dev", topology.LabelOwner: owner, topology.LabelInputs: inputs,
		}}}}
		return docker, removeContainer(t.Context(), docker.Client(), "old", "dev", "us")
	}
	docker, err := remove("us", "ports=1")
	require.NoError(t, err)
	assert.Equal(t, [][]string{{"old"}, {"old"}}, [][]string{docker.Stopped, docker.Removed})

	docker, err = remove("us", "")
	require.NoError(t, err)
	assert.Contains(t, docker.Requests(), "POST /containers/old/rename", "the provider will want to stop it")
	assert.Empty(t, docker.Removed)

	docker, err = remove("them", "ports=1")
	require.ErrorContains(t, err, "was not made from this stack's state")
	assert.Empty(t, docker.Stopped)

	assert.NoError(t, removeContainer(t.Context(), (&enginetest.Fake{}).Client(), "gone", "dev", "us"))
}

func TestAwait(t *testing.T) {
	refused, err := json.Marshal(reconcile.Result{Refusals: []plan.Refusal{{
		Kind: plan.DurableQueues, Rule: plan.RuleDurable, Nodes: []plan.NodeName{"rabbit@rabbit5"},
		Queues: []plan.QueueID{{VHost: "/", Name: "orders"}},
	}}})
	require.NoError(t, err)
	starting, healthy := enginetest.State{}, enginetest.State{Health: container.Healthy}
	unhealthy := enginetest.State{Health: container.Unhealthy}
	job, server := Goal{Container: "c", Failure: "Failed.", Job: true}, Goal{Container: "c", Failure: "Failed."}
	join := Goal{Container: "c", Failure: "Failed.", Job: true, Subject: "node"}
	for name, c := range map[string]struct {
		goal   Goal
		states []enginetest.State
		result []byte
		fails  string
	}{
		"a job succeeds":           {job, []enginetest.State{starting, healthy}, nil, ""},
		"a job refuses":            {job, []enginetest.State{starting, unhealthy}, refused, "orders"},
		"a job is gone":            {job, nil, nil, "The container c is gone"},
		"a job was stopped":        {job, []enginetest.State{{Exited: true}}, nil, "Failed."},
		"a job keeps crashing":     {job, []enginetest.State{{Restarts: 7}, {Restarts: 10}}, nil, "Failed."},
		"a job has crashed before": {job, []enginetest.State{{Restarts: 7}, {Restarts: 9}, healthy}, nil, ""},
		"its node keeps crashing": {join, []enginetest.State{starting, starting, starting, {Restarts: 3}}, nil,
			"node"},
		"a server is slow":         {server, []enginetest.State{unhealthy, unhealthy, healthy}, nil, ""},
		"a server stays unhealthy": {server, []enginetest.State{unhealthy}, nil, "Failed."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				docker := &enginetest.Fake{States: c.states, Run: enginetest.Prints(string(c.result))}
				if err := awaitGoal(t.Context(), docker.Client(), c.goal, func(string) {}); c.fails == "" {
					assert.NoError(t, err)
				} else {
					assert.ErrorContains(t, err, c.fails)
				}
			})
		})
	}
}

// A large replica takes longer to copy than the 20 minutes that the provider waits.
func TestAJobMayTakeLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		states := append(make([]enginetest.State, 30*time.Minute/interval),
			enginetest.State{Health: container.Healthy})
		docker := &enginetest.Fake{States: states, Run: enginetest.Prints(`{"reason": "orders has caught up"}`)}
		var waits string
		require.NoError(t, awaitGoal(t.Context(), docker.Client(), Goal{Container: "job", Job: true},
			func(text string) { waits = text }))
		assert.Equal(t, "orders has caught up", waits)
	})
}

func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		docker := &enginetest.Fake{States: []enginetest.State{{}, {Exited: true}}}
		require.NoError(t, runToEnd(t.Context(), docker.Client(), "trial"))
		assert.Equal(t, []string{"trial"}, docker.Started)

		docker = &enginetest.Fake{
			States: []enginetest.State{{Exited: true, ExitCode: 1}},
			Logs:   map[string]string{"trial": "no such setting"},
		}
		assert.ErrorContains(t, runToEnd(t.Context(), docker.Client(), "trial"), "no such setting")
	})
}
