package preflight

import (
	"context"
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

func TestCheckHostChanges(t *testing.T) {
	host := func(name, engine string) topology.Host { return topology.Host{Name: name, Engine: engine} }
	current := threeHosts() // h1 is at ssh://a, h2 at ssh://b, and h3 at ssh://c.
	for name, c := range map[string]struct {
		previous []topology.Host
		// ids maps the addresses of the engines that respond to their engine IDs.
		ids     map[string]string
		wantErr string
	}{
		"nothing has changed": {previous: current},
		"a removed host responds": {
			previous: append(threeHosts(), host("h4", "ssh://d")), ids: map[string]string{"ssh://d": "4"},
		},
		"a removed host is lost": {
			previous: append(threeHosts(), host("h4", "ssh://d")), wantErr: "host h4 is not in warren:hosts any more",
		},
		"a host was renamed": {
			previous: []topology.Host{{Name: "node-a", Engine: "ssh://a", Address: current[0].Address}},
			ids:      map[string]string{"ssh://a": "1", "ssh://b": "2"}, wantErr: "host node-a is now called h1",
		},
		// Cloned machines share an engine ID, so h4 must not be mistaken for an old name of h1.
		"a removed host was cloned from the same template": {
			previous: append(threeHosts(), host("h4", "ssh://d")),
			ids:      map[string]string{"ssh://a": "1", "ssh://d": "1"},
		},
		"two hosts were swapped": {
			previous: []topology.Host{
				{Name: "h1", Engine: current[0].Engine, Address: current[0].Address},
				{Name: "h2", Engine: current[2].Engine, Address: current[2].Address},
				{Name: "h3", Engine: current[1].Engine, Address: current[1].Address},
			},
			ids:     map[string]string{"ssh://a": "1", "ssh://b": "1", "ssh://c": "1"},
			wantErr: "now has the engine or the address that host",
		},
		"a host has a new engine address": {
			previous: []topology.Host{host("h1", "tcp://a:1")},
			ids:      map[string]string{"tcp://a:1": "1", "ssh://a": "1"},
		},
		"a lost host was replaced under the same name": {
			previous: []topology.Host{host("h1", "tcp://a:1")}, ids: map[string]string{"ssh://a": "1"},
		},
		"a running host was replaced under the same name": {
			previous: []topology.Host{host("h1", "tcp://a:1")},
			ids:      map[string]string{"tcp://a:1": "0", "ssh://a": "1"},
			wantErr:  "Give the new host another name",
		},
	} {
		cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: current})
		require.NoError(t, err)
		engineID := func(_ context.Context, h topology.Host) (string, error) {
			if id, ok := c.ids[h.Engine]; ok {
				return id, nil
			}
			return "", errors.New("no route")
		}
		err = CheckHostChanges(t.Context(), cluster, LastDeployment{Deployed: true, Hosts: c.previous}, engineID)
		if c.wantErr == "" {
			assert.NoError(t, err, name)
			continue
		}
		var problems *Error
		require.ErrorAs(t, err, &problems, name)
		require.NotEmpty(t, problems.Problems, name)
		assert.Contains(t, problems.Problems[0], c.wantErr, name)
	}
}
