//go:build cluster

package erlang_test

import (
	_ "embed"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq/erlang"
	"warren/operate/doctor"
	"warren/test/livetest"
)

//go:embed testdata/unbounded.erl
var unboundedSource string

func unbounded(function string) erlang.Call {
	return erlang.Custom("unbounded", unboundedSource, function)
}

//cluster:shared
func TestAnUnboundedInspectionIsStopped(t *testing.T) {
	c := livetest.Open(t)
	node := c.Nodes()[0]
	before, err := c.Condition(t.Context(), node.Container)
	require.NoError(t, err)
	memory := strconv.FormatInt(before.MemoryLimit/20>>20, 10) + " MiB of memory"
	budgets := map[string]string{
		"heap": memory, "binaries": memory, "children": memory, "result": memory, "processes": "40 processes",
	}

	// An inspection that never ends occupies one slot. The others share the second slot.
	var hanging sync.WaitGroup
	if !testing.Short() {
		hanging.Go(func() {
			assert.ErrorContains(t, c.Call(t.Context(), node, unbounded("time"), nil), "budget of 60 seconds")
		})
	}
	for function, budget := range budgets {
		err := c.Call(t.Context(), node, unbounded(function), nil)
		assert.ErrorContains(t, err, "exceeded its budget of "+budget, function)
	}
	hanging.Wait()

	var survivors int
	require.NoError(t, c.Call(t.Context(), node, unbounded("survivors"), &survivors))
	assert.Zero(t, survivors)
	after, err := c.Condition(t.Context(), node.Container)
	require.NoError(t, err)
	assert.Equal(t, before.Restarts, after.Restarts)
	status, err := doctor.Check(t.Context(), c)
	require.NoError(t, err)
	assert.True(t, status.Healthy(), status.Problems())
}

// Together, the arguments of these queues need more memory than an inspection may use.
//
//cluster:long
//cluster:shared
func TestLargeArgumentsDoNotUseUpTheBudget(t *testing.T) {
	c := livetest.Open(t)
	for i := range 20 {
		livetest.DeclareQueue(t, c, "large-"+strconv.Itoa(i),
			map[string]any{"x-queue-type": "classic", "flags": make([]bool, 55_000)})
	}
	for _, call := range []erlang.Call{
		erlang.Loss("restart", map[string]bool{"imminent": true, "allNodes": false, "drains": true}),
		erlang.Node("quorum_groups", nil), erlang.Replicas("survey", nil),
		erlang.Doctor("limited_queues", nil), erlang.Doctor("crashed_queues", nil),
	} {
		assert.NoError(t, c.Call(t.Context(), c.Nodes()[0], call, nil))
	}
}
