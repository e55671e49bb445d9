package preflight

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// limited is an engine that grants a process so many open files, and no more.
type limited struct {
	*enginetest.Fake
	granted int64
	// disk is what a container of an engine elsewhere says about its disk.
	disk    string
	created []*container.HostConfig
}

func newLimited(t *testing.T, local bool) *limited {
	l := &limited{Fake: &enginetest.Fake{Local: local, Logs: map[string]string{}}}
	l.Answers = map[string]http.HandlerFunc{
		"POST /containers/create": func(w http.ResponseWriter, r *http.Request) {
			var asked container.CreateRequest
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&asked))
			l.created = append(l.created, asked.HostConfig)
			enginetest.Says(`{"Id": "probe"}`)(w, r)
		},
		"POST /containers/probe/start": l.start,
	}
	return l
}

func (l *limited) start(w http.ResponseWriter, r *http.Request) {
	if !l.Local {
		l.Logs["probe"] = l.disk
		return
	}
	limit := l.granted
	for _, u := range l.created[len(l.created)-1].Ulimits {
		if limit = u.Hard; limit > l.granted {
			enginetest.Fails(http.StatusInternalServerError,
				"OCI runtime create failed: error setting rlimit type 7: operation not permitted")(w, r)
			return
		}
	}
	l.Logs["probe"] = fmt.Sprintln(limit)
}

func TestConnectionsForWhichTheEngineGrantsTooFewFilesAreRefused(t *testing.T) {
	docker := newLimited(t, true)
	docker.granted = 20_000
	ports := livestack.FreePorts(t)
	assert.NoError(t, check(t, docker.Fake, topology.Config{Ports: ports}))

	many := func(n int) topology.Config { return topology.Config{ConnectionMax: n, Ports: ports} }
	err := check(t, docker.Fake, many(5905))
	assert.ErrorContains(t, err, "warren:connectionMax is 5905. A node then needs 20002 open files, "+
		"and the Docker engine allows 20000: write at most 5904")
	assert.NoError(t, check(t, docker.Fake, many(5904)))
	assert.Len(t, docker.Removed, len(docker.created), "nothing is left of a trial")
	docker.granted = 1 << 30
	assert.NoError(t, check(t, docker.Fake, many(500_000)))

	assert.NoError(t, check(t, &enginetest.Fake{Local: true}, many(5905)),
		"what can't be tried out is not refused")
}

// A container that was created with too high a limit has never started. Its label must not be believed.
func TestOnlyRunningNodesKeepTheirLimitOnOpenFiles(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Ports: livestack.FreePorts(t)})
	require.NoError(t, err)
	for running, want := range map[bool]int{true: 50_000, false: 20_000} {
		docker := newLimited(t, true)
		docker.granted = 20_000
		node := Place{Name: cluster.ContainerName(cluster.Nodes[0])}
		found := &LiveState{Containers: map[Place]Container{node: {OpenFiles: 50_000, Running: running}}}
		limit, problems, err := machine{Client: docker.Client()}.openFiles(t.Context(), cluster, found)
		require.NoError(t, err)
		assert.Empty(t, problems)
		assert.Equal(t, want, limit)
	}
}

func TestTheDiskOfAnEngineElsewhereIsLookedAt(t *testing.T) {
	docker := newLimited(t, false)
	docker.disk = "1000 4096\n"
	assert.ErrorContains(t, check(t, docker.Fake, topology.Config{}), "0.0 GiB of free disk space")
	docker.disk = "1000000000 4096\n"
	assert.NoError(t, check(t, docker.Fake, topology.Config{}))
	assert.Len(t, docker.Removed, len(docker.created), "nothing is left of a trial")
	docker.disk = "stat: not found\n"
	assert.NoError(t, check(t, docker.Fake, topology.Config{}), "what can't be tried out is not refused")
}

func TestNamesThatOthersHaveAreRefused(t *testing.T) {
	labels := map[string]string{topology.LabelStack: "test-x"}
	docker := &enginetest.Fake{Containers: []container.Summary{
		{Names: []string{"/warren-test-x-rabbit1"}, Labels: labels},
		{Names: []string{"/warren-test-x-rabbit1-join"}, Labels: labels},
		{Names: []string{"/warren-test-haproxy"}},
		{Names: []string{"/warren-test-x-rabbit2"},
			Labels: map[string]string{topology.LabelStack: enginetest.Stack}},
		{Names: []string{"/other"}},
	}}
	err := check(t, docker, topology.Config{Nodes: topology.NodesConfig{
		List: []topology.Node{{Name: "x-rabbit1"}, {Name: "x-rabbit2"}, {Name: "x-rabbit3"}},
	}})
	var problems *Error
	assert.ErrorAs(t, err, &problems)
	assert.Len(t, problems.Problems, 3)
	for _, says := range []string{
		"the container warren-test-x-rabbit1 belongs to stack test-x, but node x-rabbit1 of stack test needs " +
			"that name",
		"the container warren-test-x-rabbit1-join belongs to stack test-x, but the join job of node",
		"the container warren-test-haproxy is not Warren's, but the load balancer",
	} {
		assert.ErrorContains(t, err, says)
	}
}

// Each host has names of its own: those of its load balancer and of what gives it the virtual address.
func TestNamesThatOthersHaveOnAHostAreRefused(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		topology.Config{Hosts: hosts(), VirtualAddress: "192.0.2.99"})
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
	assert.Contains(t, problems[0], "the container warren-test-haproxy-h2 is not Warren's, but the load")
	assert.Contains(t, problems[2], "but keepalived of stack test needs that name")

	problems, err = nameProblems(t.Context(), docker.Client(), cluster, "h1")
	require.NoError(t, err)
	assert.Empty(t, problems, "the stack needs these names on another host")
}
