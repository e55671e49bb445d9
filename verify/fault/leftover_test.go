package fault

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// `warren doctor` checks for leftovers, which are the remains of faults that were not healed. That check
// must still work when one of the stack's containers is missing.
func TestMissingContainersHaveNoLeftovers(t *testing.T) {
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/":                enginetest.NotFound,
		"GET /containers/{name}/json": enginetest.NotFound,
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})

	leftovers, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, leftovers)
}

// Faulty disks are listed by a helper container that has no node label. If `warren verify` is killed while
// that container exists, the container is left behind, and HealAll must remove it.
func TestContainerWithoutNodeIsRemoved(t *testing.T) {
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/":         enginetest.NotFound,
		"GET /containers/json": enginetest.RespondJSON(`[{"Id": "probe"}]`),
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	leftovers, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Equal(t, []string{"engine: a container probe that injects a fault"}, leftovers)
	require.NoError(t, HealAll(t.Context(), c))
	assert.Contains(t, engine.Requests(), "DELETE /containers/probe")
	assert.Contains(t, engine.Requests(), "POST /containers/"+c.Nodes()[0].Container+"/start")
}
