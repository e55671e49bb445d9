//go:build cluster

package engine

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

func TestTheEngineIsAskedForOpenFiles(t *testing.T) {
	docker, err := Connect(topology.Host{})
	require.NoError(t, err)
	cluster, err := stackconfig.New("dev", stackconfig.Config{})
	require.NoError(t, err)
	before, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)

	few, err := docker.OpenFiles(t.Context(), cluster.Image, 1024)
	require.NoError(t, err)
	assert.Equal(t, 1024, few)
	most, err := docker.OpenFiles(t.Context(), cluster.Image, 1<<30)
	require.NoError(t, err)
	assert.Less(t, most, 1<<30, "no kernel grants that")
	assert.GreaterOrEqual(t, most, 1024)
	t.Logf("the engine grants %d, which is enough for %d connections", most, topology.MostConnections(most))

	free, err := docker.FreeDisk(t.Context(), cluster.Image)
	require.NoError(t, err)
	assert.Positive(t, free)

	for address, want := range map[string]bool{"127.0.0.1": true, "192.0.2.1": false} {
		has, err := docker.HasAddress(t.Context(), cluster.Image, address)
		require.NoError(t, err)
		assert.Equal(t, want, has, address)
	}

	after, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)
	was := func(c container.Summary) bool {
		return slices.ContainsFunc(before, func(b container.Summary) bool { return b.ID == c.ID })
	}
	for _, c := range after {
		if !was(c) {
			assert.NotRegexp(t, "ulimit|stat -f|true", c.Command, "nothing is left")
		}
	}
}
