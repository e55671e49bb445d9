package preflight

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// limitedEngine is a fake Docker engine that limits the number of open files. It simulates probe
// containers, the short-lived containers with which the checks measure an engine's open file limit and its
// free disk space.
type limitedEngine struct {
	*enginetest.Fake
	// maxOpenFiles is the highest open file limit that the engine allows.
	maxOpenFiles int64
	// diskProbeOutput is the output of the disk probe on a remote engine.
	diskProbeOutput string
	// created records the configuration of each probe container.
	created []*container.HostConfig
}

func newLimitedEngine(t *testing.T, local bool) *limitedEngine {
	l := &limitedEngine{Fake: &enginetest.Fake{Local: local, Logs: map[string]string{}}}
	l.Handlers = map[string]http.HandlerFunc{
		"POST /containers/create": func(w http.ResponseWriter, r *http.Request) {
			var request container.CreateRequest
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&request))
			l.created = append(l.created, request.HostConfig)
			enginetest.RespondJSON(`{"Id": "probe"}`)(w, r)
		},
		"POST /containers/probe/start": l.start,
	}
	return l
}

// start simulates the start of a probe container. A remote engine prints the output of the disk probe. A
// local engine prints the open file limit, or fails if the container requests more than maxOpenFiles.
func (l *limitedEngine) start(w http.ResponseWriter, r *http.Request) {
	if !l.Local {
		l.Logs["probe"] = l.diskProbeOutput
		return
	}
	limit := l.maxOpenFiles
	for _, u := range l.created[len(l.created)-1].Ulimits {
		limit = u.Hard
		if limit > l.maxOpenFiles {
			enginetest.RespondError(http.StatusInternalServerError,
				"OCI runtime create failed: error setting rlimit type 7: operation not permitted")(w, r)
			return
		}
	}
	l.Logs["probe"] = fmt.Sprintln(limit)
}

func TestConnectionMaxAboveTheOpenFileLimitIsRefused(t *testing.T) {
	docker := newLimitedEngine(t, true)
	docker.maxOpenFiles = 20_000
	ports := livestack.FreePorts(t)
	assert.NoError(t, runPreflight(t, docker.Fake, topology.Config{Ports: ports}))

	// A node needs 2 open files per connection plus 8192, so 5904 connections need exactly the 20,000 allowed.
	withConnections := func(n int) topology.Config { return topology.Config{ConnectionMax: n, Ports: ports} }
	err := runPreflight(t, docker.Fake, withConnections(5905))
	assert.ErrorContains(t, err, "warren:connectionMax is 5905. A node then needs 20002 open files, "+
		"and the Docker engine allows 20000: set it to at most 5904")
	assert.NoError(t, runPreflight(t, docker.Fake, withConnections(5904)))
	assert.Len(t, docker.Removed, len(docker.created), "all probe containers must be removed")
	docker.maxOpenFiles = 1 << 30
	assert.NoError(t, runPreflight(t, docker.Fake, withConnections(500_000)))

	// A plain Fake does not simulate the probe container, so the limit cannot be measured.
	assert.NoError(t, runPreflight(t, &enginetest.Fake{Local: true}, withConnections(5905)),
		"a check that cannot run must not block the deployment")
}

// A node's container has a label with its open file limit (50,000 here). A running container keeps that
// limit. If the container is not running, the limit may be too high for it to start, so the engine's limit
// (20,000 here) is measured again.
func TestOnlyRunningNodesKeepTheirLimitOnOpenFiles(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Ports: livestack.FreePorts(t)})
	require.NoError(t, err)
	for running, want := range map[bool]int{true: 50_000, false: 20_000} {
		docker := newLimitedEngine(t, true)
		docker.maxOpenFiles = 20_000
		node := ObjectKey{Name: cluster.ContainerName(cluster.Nodes[0])}
		live := &LiveState{Containers: map[ObjectKey]Container{node: {OpenFiles: 50_000, Running: running}}}
		limit, problems, err := machine{Client: docker.Client()}.openFileLimit(t.Context(), cluster, live)
		require.NoError(t, err)
		assert.Empty(t, problems)
		assert.Equal(t, want, limit)
	}
}

func TestTheDiskOfARemoteEngineIsChecked(t *testing.T) {
	docker := newLimitedEngine(t, false)
	// The disk probe prints the number of free blocks and the block size.
	docker.diskProbeOutput = "1000 4096\n"
	assert.ErrorContains(t, runPreflight(t, docker.Fake, topology.Config{}), "B of free disk space")
	docker.diskProbeOutput = "1000000000 4096\n"
	assert.NoError(t, runPreflight(t, docker.Fake, topology.Config{}))
	assert.Len(t, docker.Removed, len(docker.created), "all probe containers must be removed")
	docker.diskProbeOutput = "stat: not found\n"
	assert.NoError(t, runPreflight(t, docker.Fake, topology.Config{}),
		"a check that cannot run must not block the deployment")
}

func TestARunningNodeReportsTheFreeDiskSpace(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	node := cluster.Nodes[0]
	const reported, probed = 5000, 1000 * 4096
	for name, c := range map[string]struct {
		container Container
		want      int64
	}{
		"its data is in a volume":          {Container{Running: true}, reported},
		"its data is on a disk of its own": {Container{Running: true, DataDirectory: "/srv/data"}, probed},
		"it has stopped":                   {Container{}, probed},
	} {
		docker := newLimitedEngine(t, false)
		docker.diskProbeOutput = "1000 4096\n"
		live := &LiveState{
			Containers: map[ObjectKey]Container{{"", cluster.ContainerName(node)}: c.container},
			Observed:   plan.State{Nodes: []plan.Node{{Name: plan.NodeName(node.NodeName()), FreeDisk: reported}}},
		}
		free, err := machine{Client: docker.Client()}.freeDisk(t.Context(), cluster, live)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, free, name)
	}
}

func TestNameConflictsAreRefused(t *testing.T) {
	// The stack under test is named "test". Its node x-rabbit1 and the node rabbit1 of the stack "test-x" both
	// need the container name warren-test-x-rabbit1. The first three containers are conflicts. The fourth
	// already belongs to the stack under test, and the fifth has a name that the stack does not need.
	labels := map[string]string{topology.LabelStack: "test-x"}
	docker := &enginetest.Fake{Containers: []container.Summary{
		{Names: []string{"/warren-test-x-rabbit1"}, Labels: labels},
		{Names: []string{"/warren-test-x-rabbit1-join"}, Labels: labels},
		{Names: []string{"/warren-test-haproxy"}},
		{Names: []string{"/warren-test-x-rabbit2"},
			Labels: map[string]string{topology.LabelStack: enginetest.Stack}},
		{Names: []string{"/other"}},
	}}
	err := runPreflight(t, docker, topology.Config{Nodes: topology.NodesConfig{
		List: []topology.Node{{Name: "x-rabbit1"}, {Name: "x-rabbit2"}, {Name: "x-rabbit3"}},
	}})
	var preflightErr *Error
	assert.ErrorAs(t, err, &preflightErr)
	assert.Len(t, preflightErr.Problems, 3)
	for _, want := range []string{
		"the container warren-test-x-rabbit1 belongs to stack test-x, but node x-rabbit1 of stack test needs " +
			"that name",
		"the container warren-test-x-rabbit1-join belongs to stack test-x, but the join job of node",
		"the container warren-test-haproxy does not belong to Warren, but the load balancer",
	} {
		assert.ErrorContains(t, err, want)
	}
}

// The names of the load balancer and keepalived containers differ on each host.
func TestNameConflictsAreCheckedPerHost(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		topology.Config{Hosts: threeHosts(), VirtualAddress: "192.0.2.99"})
	require.NoError(t, err)
	docker := &enginetest.Fake{Containers: []container.Summary{
		{Names: []string{"/warren-test-haproxy-h2"}},
		{Names: []string{"/warren-test-haproxy-h2-config"}},
		{Names: []string{"/warren-test-keepalived-h2"}},
		{Names: []string{"/warren-test-rabbit2"}},
	}}
	problems, err := nameProblems(t.Context(), docker.Client(), cluster, "h2")
	require.NoError(t, err)
	require.Len(t, problems, 4)
	assert.Contains(t, problems[0],
		"the container warren-test-haproxy-h2 does not belong to Warren, but the load")
	assert.Contains(t, problems[2], "but keepalived of stack test needs that name")

	problems, err = nameProblems(t.Context(), docker.Client(), cluster, "h1")
	require.NoError(t, err)
	assert.Empty(t, problems, "the stack needs these names on another host")
}
