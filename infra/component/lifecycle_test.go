package component

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/reconcile"
	"warren/internal/plan"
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
	refused, err := json.Marshal(reconcile.JobStatus{Refusals: []plan.Refusal{{
		Kind: plan.DurableQueues, Rule: plan.RuleDurable, Nodes: []plan.NodeName{"rabbit@rabbit5"},
		Queues: []plan.QueueID{{VHost: "/", Name: "orders"}},
	}}})
	require.NoError(t, err)
	type states = []enginetest.State
	running, healthy := enginetest.State{}, enginetest.State{Health: container.Healthy}
	unhealthy := enginetest.State{Health: container.Unhealthy}
	done, failed := enginetest.State{Exited: true}, enginetest.State{Exited: true, ExitCode: 1}
	job, server := goal{container: "c", failure: "Failed.", job: true}, goal{container: "c", failure: "Failed."}
	join := goal{container: "c", failure: "Failed.", job: true, subject: "node"}
	for name, c := range map[string]struct {
		goal          goal
		states        states
		status, fails string
	}{
		"a job succeeds":              {job, states{running, done}, "", ""},
		"a job refuses":               {job, states{running, failed}, string(refused), "orders"},
		"a job makes no progress":     {job, states{failed}, `{"waiting": "x serves"}`, "It waits until x serves."},
		"a job is gone":               {job, nil, "", "The container c is gone"},
		"a job was killed":            {job, states{{Exited: true, ExitCode: 137}}, "", "Failed."},
		"its node keeps crashing":     {join, states{running, running, running, {Restarts: 3}}, "", "node"},
		"a server keeps crashing":     {server, states{{Restarts: 7}, {Restarts: 10}, healthy}, "", "Failed."},
		"a server has crashed before": {server, states{{Restarts: 7}, {Restarts: 9}, healthy}, "", ""},
		"a server has ended":          {server, states{done}, "", "Failed."},
		"a server is slow":            {server, states{unhealthy, unhealthy, healthy}, "", ""},
		"a server stays unhealthy":    {server, states{unhealthy}, "", "Failed."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				docker := &enginetest.Fake{States: c.states, Files: map[string]string{topology.JobStatusPath: c.status}}
				engine := docker.Client()
				defer engine.Close() // a connection for a request that was given up would outlive the bubble
				if err := awaitGoal(t.Context(), engine, c.goal, func(string) {}); c.fails == "" {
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
		docker := &enginetest.Fake{
			States: append(make([]enginetest.State, 30*time.Minute/interval), enginetest.State{Exited: true}),
			Files:  map[string]string{topology.JobStatusPath: `{"waiting": "orders has caught up"}`},
		}
		var waits string
		require.NoError(t, awaitGoal(t.Context(), docker.Client(), goal{container: "job", job: true},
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
