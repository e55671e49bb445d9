//go:build cluster

package hosts

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/lab/hosts"
	"warren/test/livestack"
	"warren/topology"
)

// TestDestroyWithoutAHost destroys a stack while one of its hosts is powered off. It then cleans up that
// host with the commands that `warren down` printed.
//
//cluster:long
func TestDestroyWithoutAHost(t *testing.T) {
	l, stackHosts := newLab(t, "destroy", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": stackHosts, "warren:ports": nil})
	s.MustUp()
	poweredOffHosts := stackHosts[1:2]
	others := []topology.Host{stackHosts[0], stackHosts[2]}
	require.NotEmpty(t, leftovers(t, poweredOffHosts, s.Cluster))
	require.NoError(t, l.PowerOff(t.Context(), l.Hosts[1]))

	output := s.Down()
	t.Log(output)
	assert.Empty(t, leftovers(t, others, s.Cluster))
	_, remedy, found := strings.Cut(output, "Host h2 did not answer.")
	require.True(t, found)

	require.NoError(t, l.PowerOn(t.Context(), l.Hosts[1]))
	assert.NotEmpty(t, leftovers(t, poweredOffHosts, s.Cluster),
		"the host must still have the stack's resources")
	for line := range strings.Lines(remedy) {
		if arguments, isCommand := strings.CutPrefix(line, "    docker "); isCommand {
			runDockerOn(t, l.Hosts[1], strings.Fields(arguments)...)
		}
	}
	assert.Empty(t, leftovers(t, poweredOffHosts, s.Cluster))
}

// runDockerOn runs the docker command against the engine of a host.
func runDockerOn(t *testing.T, host hosts.Host, arguments ...string) {
	t.Helper()
	docker := exec.CommandContext(t.Context(), "docker", arguments...)
	docker.Env = append(os.Environ(), "DOCKER_HOST="+host.Engine)
	output, err := docker.CombinedOutput()
	require.NoErrorf(t, err, "%s: %s", strings.Join(arguments, " "), output)
}
