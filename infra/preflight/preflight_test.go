package preflight

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// observeNewStack observes a stack that has never been deployed.
func observeNewStack(t *testing.T, docker engine.Group, cluster *topology.Cluster) (*LiveState, error) {
	t.Helper()
	reached, unreachable, err := Reachable(t.Context(), docker, cluster, LastDeployment{})
	if err != nil {
		return nil, err
	}
	require.Empty(t, unreachable)
	return Observe(t.Context(), reached, cluster, LastDeployment{})
}

// runPreflight runs the preflight checks for a new stack with the given settings.
func runPreflight(t *testing.T, docker *enginetest.Fake, config topology.Config) error {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	live, err := observeNewStack(t, docker.Group(), cluster)
	if err != nil {
		return err
	}
	_, err = Check(t.Context(), docker.Group(), cluster, live, Desired(cluster, "COOKIE", ""))
	return err
}

func TestPreflightPasses(t *testing.T) {
	assert.NoError(t, runPreflight(t, &enginetest.Fake{}, topology.Config{}))
}

func TestPreflightNoEngine(t *testing.T) {
	err := runPreflight(t, &enginetest.Fake{DialError: errors.New("no route")}, topology.Config{})
	assert.ErrorContains(t, err, "no Docker engine answers at tcp://elsewhere:2375 (")
	assert.ErrorContains(t, err, "no route): install or start one, or set DOCKER_HOST")
}

func TestPreflightReportsAllProblemsAtOnce(t *testing.T) {
	err := runPreflight(t, &enginetest.Fake{
		Memory: 1 << 30,
		Containers: []container.Summary{{
			Names: []string{"/other"},
			Ports: []container.PortSummary{{IP: netip.IPv4Unspecified(), PublicPort: 5673}},
		}},
	}, topology.Config{Image: "rabbitmq:4.3", MemoryLimit: "1GiB"})
	var preflightErr *Error
	require.ErrorAs(t, err, &preflightErr)
	require.Len(t, preflightErr.Problems, 2)
	assert.ErrorContains(t, err, "3 nodes of 1.0 GiB and the load balancer would need 3.4 GiB of memory, "+
		"but the machine has only 1.0 GiB")
	assert.ErrorContains(t, err, "port 5673 (rabbit1, AMQP) belongs to the container other")
	assert.ErrorContains(t, err, "loadBalancerAmqp: 21000", "the error must show the settings for other ports")
}

func TestChecksThatCannotRunAreReported(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: threeHosts()})
	require.NoError(t, err)
	// The engine refuses to create containers, so the checks that run in a container cannot run.
	docker := &enginetest.Fake{
		Handlers: map[string]http.HandlerFunc{"POST /containers/create": enginetest.NotFound},
	}
	group := engine.Group{docker.ClientFor("h1"), docker.ClientFor("h2"), docker.ClientFor("h3")}
	live, err := observeNewStack(t, group, cluster)
	require.NoError(t, err)
	report, err := Check(t.Context(), group, cluster, live, Desired(cluster, "COOKIE", "owner"))
	require.NoError(t, err)
	assert.Empty(t, report.OpenFiles)
	for _, check := range []string{
		"host h2: the free disk space", "host h2: the host's address", "host h2: the limit on open files",
		"whether the hosts reach each other's ports",
	} {
		assert.Contains(t, strings.Join(report.NotRun, "\n"), check+" was not checked")
	}
}

func TestPreflightDisk(t *testing.T) {
	// No disk has 4000 TB free. The error states that limit in GiB.
	config := topology.Config{DiskFreeLimit: "4000TB", Ports: livestack.FreePorts(t)}
	err := runPreflight(t, &enginetest.Fake{Local: true, DataRoot: t.TempDir()}, config)
	assert.ErrorContains(t, err, "warren:diskFreeLimit (3.6 PiB)")

	// If the engine's directory is not accessible from this process, a container measures the disk. Here it
	// prints that one block of 4096 bytes is free. "created" is the ID of the containers that the fake engine
	// creates.
	inaccessible := &enginetest.Fake{Local: true, DataRoot: "/absent",
		Logs: map[string]string{"created": "1 4096"}}
	assert.ErrorContains(t, runPreflight(t, inaccessible, config), "has 4.0 KiB of free disk space")
}

func TestPreflightPorts(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	port := listener.Addr().(*net.TCPAddr).Port
	ports := livestack.FreePorts(t)
	ports.Stats = port
	config := topology.Config{Ports: ports}
	containerPublishingPort := func(stack string) []container.Summary {
		return []container.Summary{{
			Names:  []string{"/c"},
			Labels: map[string]string{topology.LabelStack: stack},
			Ports:  []container.PortSummary{{IP: netip.MustParseAddr("127.0.0.1"), PublicPort: uint16(port)}},
		}}
	}

	err = runPreflight(t, &enginetest.Fake{Local: true}, config)
	assert.ErrorContains(t, err, "port "+strconv.Itoa(port)+" (load balancer, statistics) cannot be used: "+
		"another process listens there")

	err = runPreflight(t, &enginetest.Fake{Local: true, Containers: containerPublishingPort("other")}, config)
	assert.ErrorContains(t, err, "belongs to the container c")

	err = runPreflight(t, &enginetest.Fake{Local: true, Containers: containerPublishingPort(enginetest.Stack)},
		config)
	assert.NoError(t, err, "the stack's own container")

	// A crashing container restarts repeatedly, and the container list only shows its ports some of the time.
	// They must therefore be read from the container's configuration, which PublishedPorts simulates. Port 1
	// is an arbitrary second port.
	crashing := container.Summary{
		ID: "crashing", State: container.StateRestarting,
		Labels: map[string]string{topology.LabelStack: enginetest.Stack},
	}
	for _, state := range []container.ContainerState{container.StateRestarting, container.StateExited} {
		crashing.State = state
		err = runPreflight(t, &enginetest.Fake{
			Local: true, Containers: []container.Summary{crashing},
			PublishedPorts: map[string][]int{"crashing": {1, port}},
		}, config)
		assert.NoError(t, err, "the stack's own container is %s", state)
	}
	crashing.Labels = map[string]string{topology.LabelStack: "other"}
	err = runPreflight(t, &enginetest.Fake{
		Local: true, Containers: []container.Summary{crashing},
		PublishedPorts: map[string][]int{"crashing": {port}},
	}, config)
	assert.ErrorContains(t, err, "another process listens there")

	config.BindAddress = "192.0.2.1"
	err = runPreflight(t, &enginetest.Fake{Local: true}, config)
	assert.ErrorContains(t, err, "this machine has no address 192.0.2.1: correct warren:bindAddress")
}

func TestPreflightRefusesWhatThePlannerRefuses(t *testing.T) {
	for name, tc := range map[string]struct {
		// label is set to value on the container of rabbit2, to describe how that node was deployed.
		label, value, wantErr string
	}{
		"a downgrade": {topology.LabelSeries, "9.0", "9.0"},
		"another Erlang cookie": {topology.LabelCookie,
			topology.Secrets{ErlangCookie: "ANOTHER"}.CookieFingerprint(enginetest.Stack), "Erlang cookie"},
		// The error names the series to upgrade to first.
		"a series that is skipped": {topology.LabelSeries, "4.0", "4.2"},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := enginetest.Nodes("healthy", "healthy", "healthy")
			nodes[1].Labels[tc.label] = tc.value
			err := runPreflight(t, &enginetest.Fake{VolumeCount: 3, Containers: nodes}, topology.Config{})
			assert.ErrorContains(t, err, tc.wantErr)
			assert.ErrorContains(t, err, "rabbit2")
		})
	}
}
