package fault

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// TestContainersThatAreGoneHaveNothingLeft: the doctor asks for leftovers, and a missing container may be
// what is wrong.
func TestContainersThatAreGoneHaveNothingLeft(t *testing.T) {
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/":                enginetest.Missing,
		"GET /containers/{name}/json": enginetest.Missing,
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})

	left, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, left)
}

// A run that was killed while it looked for faulty disks leaves a container that belongs to no node.
func TestWhatBelongsToNoNodeIsHealed(t *testing.T) {
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/":         enginetest.Missing,
		"GET /containers/json": enginetest.Says(`[{"Id": "probe"}]`),
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	left, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Equal(t, []string{"engine: a container probe that injects a fault"}, left)
	require.NoError(t, HealAll(t.Context(), c))
	assert.Contains(t, engine.Requests(), "DELETE /containers/probe")
	assert.Contains(t, engine.Requests(), "POST /containers/"+c.Nodes()[0].Container+"/start")
}
