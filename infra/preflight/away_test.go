package preflight

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology/stackconfig"
)

// A deployment goes on without a host if that leaves most nodes and is not what is to change.
func TestReach(t *testing.T) {
	nodes := []string{"rabbit1", "rabbit2", "rabbit3"}
	deployed := LastDeployment{Known: true, Deployed: true, Nodes: nodes}
	two := LastDeployment{Known: true, Deployed: true, Nodes: nodes[:2]}
	off := errors.New("no route")
	for _, c := range []struct {
		name  string
		last  LastDeployment
		down  [3]error
		away  []string
		fails string
	}{
		{"all answer", deployed, [3]error{}, nil, ""},
		{"one is off", deployed, [3]error{nil, nil, off}, []string{"h3"}, ""},
		{"two are off", deployed, [3]error{off, nil, off}, nil, "host h3 does not answer"},
		{"nothing was deployed yet", LastDeployment{Known: true}, [3]error{nil, nil, off}, nil,
			"host h3 does not answer"},
		{"a node is new", two,
			[3]error{nil, nil, off}, nil, "nodes can't be added or removed while host h3 does not answer"},
		{"a node is new and all answer", two, [3]error{}, nil, ""},
	} {
		cluster, err := stackconfig.New(enginetest.Stack, stackconfig.Config{Hosts: hosts()})
		require.NoError(t, err)
		var members engine.Group
		for i, h := range cluster.Hosts {
			members = append(members, (&enginetest.Fake{Down: c.down[i]}).On(h.Name))
		}
		reached, away, err := Reachable(t.Context(), members, cluster, c.last)
		if c.fails != "" {
			assert.ErrorContains(t, err, c.fails, c.name)
			continue
		}
		require.NoError(t, err, c.name)
		assert.Equal(t, c.away, away, c.name)
		assert.Len(t, reached, 3-len(away), c.name)
	}
}

// Whoever prepares machines for a first deployment is told all at once.
func TestAFirstDeploymentNamesTheProblemsOfTheOtherHostsToo(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, stackconfig.Config{Hosts: hosts(), MemoryLimit: "4TiB"})
	require.NoError(t, err)
	var members engine.Group
	for i, h := range cluster.Hosts {
		fake := &enginetest.Fake{}
		if i == 2 {
			fake.Down = errors.New("no route")
		}
		members = append(members, fake.On(h.Name))
	}
	_, _, err = Reachable(t.Context(), members, cluster, LastDeployment{Known: true})
	require.ErrorContains(t, err, "host h3 does not answer")
	assert.ErrorContains(t, err, "host h1: ")
	assert.ErrorContains(t, err, "warren:memoryLimit")
}
