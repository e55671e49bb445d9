package fault

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology/stackconfig"
)

// On several hosts, the nodes would be killed for nothing: the volumes of most are on engines of others.
func TestVolumesAreSwappedOnOneEngineOnly(t *testing.T) {
	var engine enginetest.Fake
	c := enginetest.Open(t, stackconfig.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	require.ErrorContains(t, CanMountDisks(t.Context(), c), "needs one engine")
	on, err := NodesOnFaultyDisks(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, on)
	assert.Empty(t, engine.Requests())
}
