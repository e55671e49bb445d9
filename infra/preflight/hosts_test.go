package preflight

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// A deployment continues even though a host is unreachable, provided that a majority of the nodes is still
// reachable and no node is being added or removed.
func TestReachable(t *testing.T) {
	nodes := []string{"rabbit1", "rabbit2", "rabbit3"}
	deployed := LastDeployment{Deployed: true, Nodes: nodes}
	twoNodes := LastDeployment{Deployed: true, Nodes: nodes[:2]}
	errDown := errors.New("no route")
	for _, c := range []struct {
		name string
		last LastDeployment
		// down contains the connection error of each of the three hosts, or nil if the host responds.
		down [3]error
		// unreachable lists the hosts that Reachable must report.
		unreachable []string
		wantErr     string
	}{
		{"all hosts respond", deployed, [3]error{}, nil, ""},
		{"one host is down", deployed, [3]error{nil, nil, errDown}, []string{"h3"}, ""},
		{"two hosts are down", deployed, [3]error{errDown, nil, errDown}, nil, "host h3 does not answer"},
		{"nothing was deployed yet", LastDeployment{}, [3]error{nil, nil, errDown}, nil,
			"host h3 does not answer"},
		{"a node is new", twoNodes,
			[3]error{nil, nil, errDown}, nil, "nodes cannot be added or removed while host h3 does not answer"},
		{"a node is new and all hosts respond", twoNodes, [3]error{}, nil, ""},
	} {
		cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: threeHosts()})
		require.NoError(t, err)
		var engines engine.Group
		for i, h := range cluster.Hosts {
			engines = append(engines, (&enginetest.Fake{DialError: c.down[i]}).ClientFor(h.Name))
		}
		reachable, unreachable, err := Reachable(t.Context(), engines, cluster, c.last)
		if c.wantErr != "" {
			assert.ErrorContains(t, err, c.wantErr, c.name)
			continue
		}
		require.NoError(t, err, c.name)
		assert.Equal(t, c.unreachable, unreachable, c.name)
		assert.Len(t, reachable, 3-len(unreachable), c.name)
	}
}

// An operator who prepares machines for a first deployment should see all problems at once.
func TestAFirstDeploymentNamesTheProblemsOfTheOtherHostsToo(t *testing.T) {
	// No host has 4 TiB of memory, so each host that responds has a problem to report.
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: threeHosts(), MemoryLimit: "4TiB"})
	require.NoError(t, err)
	var engines engine.Group
	for i, h := range cluster.Hosts {
		fake := &enginetest.Fake{}
		if i == 2 {
			fake.DialError = errors.New("no route")
		}
		engines = append(engines, fake.ClientFor(h.Name))
	}
	_, _, err = Reachable(t.Context(), engines, cluster, LastDeployment{})
	require.ErrorContains(t, err, "host h3 does not answer")
	assert.ErrorContains(t, err, "host h1: ")
	assert.ErrorContains(t, err, "warren:memoryLimit")
}
