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

// TestDestroyWithoutAHost destroys a stack while one of its hosts is off, and removes what is left there as
// it was told.
func TestDestroyWithoutAHost(t *testing.T) {
	l, hosts := newLab(t, "destroy", 3)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts, "warren:ports": nil})
	s.MustUp()
	off, others := hosts[1:2], []topology.Host{hosts[0], hosts[2]}
	require.NotEmpty(t, leftovers(t, off, s.Cluster))
	require.NoError(t, l.PowerOff(t.Context(), l.Hosts[1]))

	said := s.Down()
	t.Log(said)
	assert.Empty(t, leftovers(t, others, s.Cluster))
	_, remedy, found := strings.Cut(said, "Host h2 did not answer.")
	require.True(t, found)

	require.NoError(t, l.PowerOn(t.Context(), l.Hosts[1]))
	assert.NotEmpty(t, leftovers(t, off, s.Cluster), "it has what it had")
	for line := range strings.Lines(remedy) {
		if arguments, command := strings.CutPrefix(line, "    docker "); command {
			runOn(t, l.Hosts[1], strings.Fields(arguments)...)
		}
	}
	assert.Empty(t, leftovers(t, off, s.Cluster))
}

// runOn runs docker as on a host.
func runOn(t *testing.T, host hosts.Host, arguments ...string) {
	t.Helper()
	docker := exec.CommandContext(t.Context(), "docker", arguments...)
	docker.Env = append(os.Environ(), "DOCKER_HOST="+host.Engine)
	said, err := docker.CombinedOutput()
	require.NoErrorf(t, err, "%s: %s", strings.Join(arguments, " "), said)
}
