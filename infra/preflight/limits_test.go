package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/engine"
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

func (l *limited) ContainerCreate(
	_ context.Context, config *container.Config, host *container.HostConfig, _ *network.NetworkingConfig,
	_ *ocispec.Platform, _ string,
) (container.CreateResponse, error) {
	l.created = append(l.created, host)
	if config.Entrypoint[0] == "stat" {
		l.Logs["trial"] = enginetest.Log(l.disk)
	}
	return container.CreateResponse{ID: "trial"}, nil
}

func (l *limited) ContainerStart(context.Context, string, container.StartOptions) error {
	limit := l.granted
	if !l.Local {
		return nil // it is asked about its disk
	}
	for _, u := range l.created[len(l.created)-1].Ulimits {
		if limit = u.Hard; limit > l.granted {
			return errors.New("OCI runtime create failed: error setting rlimit type 7: operation not permitted")
		}
	}
	l.Logs["trial"] = enginetest.Log(fmt.Sprintln(limit))
	return nil
}

func (l *limited) ContainerWait(
	context.Context, string, container.WaitCondition,
) (<-chan container.WaitResponse, <-chan error) {
	ended := make(chan container.WaitResponse, 1)
	ended <- container.WaitResponse{}
	return ended, nil
}

func TestConnectionsForWhichTheEngineGrantsTooFewFilesAreRefused(t *testing.T) {
	docker := &limited{Fake: &enginetest.Fake{Logs: map[string]io.Reader{}, Local: true}, granted: 20_000}
	ports := livestack.FreePorts(t)
	assert.NoError(t, checkOn(t, docker, stackconfig.Config{Ports: ports}))
	assert.Empty(t, docker.created, "the default takes no trial")

	many := func(n int) stackconfig.Config { return stackconfig.Config{ConnectionMax: n, Ports: ports} }
	err := checkOn(t, docker, many(5905))
	assert.ErrorContains(t, err, "warren:connectionMax is 5905. A node then needs 20002 open files, "+
		"and the Docker engine allows 20000: write at most 5904")
	assert.NoError(t, checkOn(t, docker, many(5904)))
	assert.Len(t, docker.Removed, len(docker.created), "nothing is left of a trial")
	docker.granted = 1 << 30
	assert.NoError(t, checkOn(t, docker, many(500_000)))

	assert.NoError(t, checkOn(t, docker.Fake, many(5905)), "what can't be tried out is not refused")
}

func TestTheDiskOfAnEngineElsewhereIsLookedAt(t *testing.T) {
	docker := &limited{Fake: &enginetest.Fake{Logs: map[string]io.Reader{}}, disk: "1000 4096\n"}
	assert.ErrorContains(t, checkOn(t, docker, stackconfig.Config{}), "0.0 GiB of free disk space")
	docker.disk = "1000000000 4096\n"
	assert.NoError(t, checkOn(t, docker, stackconfig.Config{}))
	assert.Len(t, docker.Removed, 2, "nothing is left of a trial")
	docker.disk = "stat: not found\n"
	assert.NoError(t, checkOn(t, docker, stackconfig.Config{}), "what can't be tried out is not refused")
}

func TestNamesThatOthersHaveAreRefused(t *testing.T) {
	labels := map[string]string{topology.LabelStack: "test-x"}
	docker := &enginetest.Fake{Containers: []container.Summary{
		{Names: []string{"/warren-test-x-rabbit1"}, Labels: labels},
		{Names: []string{"/warren-test-x-rabbit1-membership"}, Labels: labels},
		{Names: []string{"/warren-test-haproxy"}},
		{Names: []string{"/warren-test-x-rabbit2"},
			Labels: map[string]string{topology.LabelStack: enginetest.Stack}},
		{Names: []string{"/other"}},
	}}
	err := checkOn(t, docker, stackconfig.Config{Nodes: stackconfig.NodesConfig{
		List: []stackconfig.NodeConfig{{Name: "x-rabbit1"}, {Name: "x-rabbit2"}, {Name: "x-rabbit3"}},
	}})
	var problems *Error
	assert.ErrorAs(t, err, &problems)
	assert.Len(t, problems.Problems, 3)
	for _, says := range []string{
		"the container warren-test-x-rabbit1 belongs to stack test-x, but node x-rabbit1 of stack test needs " +
			"that name",
		"the container warren-test-x-rabbit1-membership belongs to stack test-x, but the membership of node",
		"the container warren-test-haproxy is not Warren's, but the load balancer",
	} {
		assert.ErrorContains(t, err, says)
	}
}

// Each host has names of its own: those of its load balancer and of what gives it the virtual address.
func TestNamesThatOthersHaveOnAHostAreRefused(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		stackconfig.Config{Hosts: hosts(), VirtualAddress: "192.0.2.99"})
	require.NoError(t, err)
	docker := &enginetest.Fake{Containers: []container.Summary{
		{Names: []string{"/warren-test-haproxy-h2"}},
		{Names: []string{"/warren-test-haproxy-h2-config"}},
		{Names: []string{"/warren-test-keepalived-h2"}},
		{Names: []string{"/warren-test-rabbit2"}},
	}}
	problems, err := nameProblems(t.Context(), docker, cluster, "h2")
	require.NoError(t, err)
	require.Len(t, problems, 4)
	assert.Contains(t, problems[0], "the container warren-test-haproxy-h2 is not Warren's, but the load")
	assert.Contains(t, problems[2], "but keepalived of stack test needs that name")

	problems, err = nameProblems(t.Context(), docker, cluster, "h1")
	require.NoError(t, err)
	assert.Empty(t, problems, "the stack needs these names on another host")
}

var _ engine.Client = (*limited)(nil)
