package bench

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/certificate"
)

// Every deployment of the benchmarks' temporary (scratch) stack must repeat its earlier settings. Omitting
// the image would cause an upgrade, and omitting the heartbeat setting of the last rolling restart would
// cause another rolling restart.
func TestEveryDeploymentKeepsStackSettings(t *testing.T) {
	const image = "warren:image=warren/rabbitmq:3.10"
	s := scratchStack{settings: []string{image}}
	assert.Equal(t, []string{image}, s.config())
	// The benchmarks trigger a rolling restart by changing the heartbeat, which they set to 30 s plus the
	// number of rolling restarts so far.
	s.restartCount = 2
	assert.Equal(t, []string{image, "warren:heartbeatSeconds=32"}, s.config())
}

func TestRunningScratchStackIsReused(t *testing.T) {
	b := &Bench{scratch: &scratchStack{settings: []string{largeMemorySetting}, restartCount: 1}}
	s, err := b.ensureScratch(t.Context(), largeMemorySetting)
	require.NoError(t, err)
	assert.Same(t, b.scratch, s)
}

func TestProtectedStackIsRejected(t *testing.T) {
	b := &Bench{Outputs: func(context.Context) (topology.Outputs, error) {
		return topology.Outputs{ManagementURL: "http://127.0.0.1:1", Protected: true}, nil
	}}
	_, err := b.clusterUnderTest(t.Context())
	require.ErrorContains(t, err, "warren:protect: false")
	assert.Nil(t, b.testedCluster)
}

// The benchmarks compare the stack under test with a control cluster that has RabbitMQ's default failure
// detection. The control cluster supports neither TLS nor several hosts. If the stack under test uses
// either, the control measurement is skipped, because it would compare two different setups.
func TestControlIsSkippedWithTLSOrHosts(t *testing.T) {
	ca, err := certificate.NewAuthority("dev", time.Now())
	require.NoError(t, err)
	for want, outputs := range map[string]topology.Outputs{
		"warren:tls":   {CACertificate: ca.Chain},
		"warren:hosts": {Hosts: []topology.Host{{Name: "h1", Engine: "unix:///nosuch.sock"}}},
	} {
		outputs.ManagementURL, outputs.Nodes = "http://127.0.0.1:1", make([]topology.NodeOutput, 3)
		c, err := cluster.Open(outputs)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close()) })
		_, err = matchingSettings(t.Context(), c)
		require.ErrorAs(t, err, new(skipError))
		assert.ErrorContains(t, err, want)
	}
}

func TestInstallationRefusesAnExistingStack(t *testing.T) {
	c := openFakeCluster(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"Volumes":[{"Name":"warren-bench-rabbit1-data"}]}`)
	})
	t.Setenv("DOCKER_HOST", c.Outputs().Hosts[0].Engine)
	_, err := newInstallation(t.Context())
	assert.ErrorContains(t, err, "a stack named bench already exists")
}
