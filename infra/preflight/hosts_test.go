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

// A deployment goes on without a host if that leaves most nodes and is not what is to change.
func TestReach(t *testing.T) {
	nodes := []string{"rabbit1", "rabbit2", "rabbit3"}
	deployed := LastDeployment{Deployed: true, Nodes: nodes}
	two := LastDeployment{Deployed: true, Nodes: nodes[:2]}
	off := errors.New("no route")
	for _, c := range []struct {
		name        string
		last        LastDeployment
		down        [3]error
		unreachable []string
		fails       string
	}{
		{"all answer", deployed, [3]error{}, nil, ""},
		{"one is off", deployed, [3]error{nil, nil, off}, []string{"h3"}, ""},
		{"two are off", deployed, [3]error{off, nil, off}, nil, "host h3 does not answer"},
		{"nothing was deployed yet", LastDeployment{}, [3]error{nil, nil, off}, nil,
			"host h3 does not answer"},
		{"a node is new", two,
			[3]error{nil, nil, off}, nil, "nodes can't be added or removed while host h3 does not answer"},
		{"a node is new and all answer", two, [3]error{}, nil, ""},
	} {
		cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: hosts()})
		require.NoError(t, err)
		var members engine.Group
		for i, h := range cluster.Hosts {
			members = append(members, (&enginetest.Fake{Down: c.down[i]}).On(h.Name))
		}
		reached, unreachable, err := Reachable(t.Context(), members, cluster, c.last)
		if c.fails != "" {
			assert.ErrorContains(t, err, c.fails, c.name)
			continue
		}
		require.NoError(t, err, c.name)
		assert.Equal(t, c.unreachable, unreachable, c.name)
		assert.Len(t, reached, 3-len(unreachable), c.name)
	}
}

// Whoever prepares machines for a first deployment is told all at once.
func TestAFirstDeploymentNamesTheProblemsOfTheOtherHostsToo(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: hosts(), MemoryLimit: "4TiB"})
	require.NoError(t, err)
	var members engine.Group
	for i, h := range cluster.Hosts {
		fake := &enginetest.Fake{}
		if i == 2 {
			fake.Down = errors.New("no route")
		}
		members = append(members, fake.On(h.Name))
	}
	_, _, err = Reachable(t.Context(), members, cluster, LastDeployment{})
	require.ErrorContains(t, err, "host h3 does not answer")
	assert.ErrorContains(t, err, "host h1: ")
	assert.ErrorContains(t, err, "warren:memoryLimit")
}

func TestHostsThatAreGone(t *testing.T) {
	host := func(name, engine string) topology.Host { return topology.Host{Name: name, Engine: engine} }
	now := hosts() // h1 at ssh://a, h2 at ssh://b, h3 at ssh://c
	for name, c := range map[string]struct {
		was   []topology.Host
		ids   map[string]string
		fails string
	}{
		"nothing has changed": {was: now},
		"one has left and answers": {
			was: append(hosts(), host("h4", "ssh://d")), ids: map[string]string{"ssh://d": "4"},
		},
		"one has left and is lost": {
			was: append(hosts(), host("h4", "ssh://d")), fails: "host h4 is not in warren:hosts any more",
		},
		"one has another name": {
			was: []topology.Host{{Name: "node-a", Engine: "ssh://a", Address: now[0].Address}},
			ids: map[string]string{"ssh://a": "1", "ssh://b": "2"}, fails: "host node-a is now called h1",
		},
		"one has left that was made from the same template": {
			was: append(hosts(), host("h4", "ssh://d")), ids: map[string]string{"ssh://a": "1", "ssh://d": "1"},
		},
		"two have changed places": {
			was: []topology.Host{
				{Name: "h1", Engine: now[0].Engine, Address: now[0].Address},
				{Name: "h2", Engine: now[2].Engine, Address: now[2].Address},
				{Name: "h3", Engine: now[1].Engine, Address: now[1].Address},
			},
			ids:   map[string]string{"ssh://a": "1", "ssh://b": "1", "ssh://c": "1"},
			fails: "now has the engine or the address that host",
		},
		"one has moved": {
			was: []topology.Host{host("h1", "tcp://a:1")}, ids: map[string]string{"tcp://a:1": "1", "ssh://a": "1"},
		},
		"one has been replaced under its name, and is lost": {
			was: []topology.Host{host("h1", "tcp://a:1")}, ids: map[string]string{"ssh://a": "1"},
		},
		"one has been replaced under its name, and answers": {
			was: []topology.Host{host("h1", "tcp://a:1")}, ids: map[string]string{"tcp://a:1": "0", "ssh://a": "1"},
			fails: "Give the new host another name",
		},
	} {
		cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: now})
		require.NoError(t, err)
		identify := func(_ context.Context, h topology.Host) (string, error) {
			if id, answers := c.ids[h.Engine]; answers {
				return id, nil
			}
			return "", errors.New("no route")
		}
		err = CheckHostChanges(t.Context(), cluster, LastDeployment{Deployed: true, Hosts: c.was}, identify)
		if c.fails == "" {
			assert.NoError(t, err, name)
			continue
		}
		var problems *Error
		require.ErrorAs(t, err, &problems, name)
		require.NotEmpty(t, problems.Problems, name)
		assert.Contains(t, problems.Problems[0], c.fails, name)
	}
}
