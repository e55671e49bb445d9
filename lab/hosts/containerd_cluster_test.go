//go:build cluster

package hosts

import (
	"context"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/livestack"
	"warren/topology"
)

const (
	// systemContainerdSocket is where dockerd looks for the machine's containerd.
	systemContainerdSocket = "/run/containerd/containerd.sock"
	// unsharedVariable is set for a test process that has its own mount and network namespaces.
	unsharedVariable = "WARREN_TEST_UNSHARED"
)

// Most machines run containerd as a system service. This test starts such a containerd in private mount and
// network namespaces, so that no other engine finds it, and a failure cannot affect the real network.
func TestHostsKeepTheirOwnNetworkBesideASystemContainerd(t *testing.T) {
	skipUnlessRoot(t)
	if os.Getenv(unsharedVariable) == "" {
		rerunUnshared(t)
		return
	}
	startSystemContainerd(t)
	const name = "labown"
	l, err := Up(t.Context(), name, netip.Prefix{}, 3,
		Docker{}, Docker{Newest: true}, Docker{Newest: true, ContainerdStore: true})
	require.NoError(t, err)
	livestack.CleanUp(t, func() { _ = l.Down(context.WithoutCancel(t.Context())) })
	require.NoError(t, l.Load(t.Context(), topology.NetworkToolsImage))

	for _, h := range l.Hosts {
		assertOwnNetwork(t, h, "after its first start")
		require.NoError(t, l.RestartEngine(t.Context(), h))
		assertOwnNetwork(t, h, "after a restart of its engine")
		require.NoError(t, l.PowerOff(t.Context(), h))
		require.NoError(t, l.PowerOn(t.Context(), h))
		assertOwnNetwork(t, h, "after a power failure")
	}

	t.Log("a delay is refused on a host that does use the machine's containerd")
	h := l.Hosts[1] // This needs the newest engine. Docker 20.10 uses dockerd's namespace with any containerd.
	require.NoError(t, os.RemoveAll(h.containerdSocket()))
	require.NoError(t, os.Symlink(systemContainerdSocket, h.containerdSocket()))
	require.NoError(t, l.RestartEngine(t.Context(), h))
	require.ErrorContains(t, l.delayHost(t.Context(), h, time.Millisecond),
		"refusing to change the network of another machine")
	require.NoError(t, l.PowerOff(t.Context(), h))
	require.NoError(t, l.PowerOn(t.Context(), h))
	assertOwnNetwork(t, h, "after the restart that the error recommends")

	require.NoError(t, l.Down(t.Context()))
	assert.Empty(t, labResources(t, name))
}

// rerunUnshared runs the current test in a process that has its own mount and network namespaces.
func rerunUnshared(t *testing.T) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "unshare", "--mount", "--net", "--propagation", "private",
		os.Args[0], "-test.run", "^"+t.Name()+"$")
	if deadline, ok := t.Deadline(); ok {
		command.Args = append(command.Args, "-test.timeout", time.Until(deadline).String())
	}
	command.Env = append(os.Environ(), unsharedVariable+"=1")
	// Unlike a pipe, a file stays writable if this process is interrupted while the other one cleans up.
	logFile, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	defer logFile.Close()
	command.Stdout = logFile
	command.Stderr = logFile
	runErr := command.Run()
	output, err := os.ReadFile(logFile.Name())
	require.NoError(t, err)
	require.NoError(t, runErr, "%s", output)
}

// startSystemContainerd starts a containerd at the default socket, after hiding the machine's own.
func startSystemContainerd(t *testing.T) {
	t.Helper()
	dir := filepath.Dir(systemContainerdSocket)
	require.NoError(t, os.MkdirAll(dir, 0o711))
	require.NoError(t, livestack.MountDisk(dir, "1g"))
	configPath := filepath.Join(dir, "config.toml")
	config := containerdConfig(filepath.Join(dir, "root"), dir, systemContainerdSocket)
	require.NoError(t, os.WriteFile(configPath, config, 0o600))
	containerd := exec.CommandContext(t.Context(), "containerd", "--config", configPath)
	require.NoError(t, containerd.Start())
	livestack.CleanUp(t, func() {
		_ = containerd.Process.Kill() // It may have exited already.
		_ = containerd.Wait()
	})
	require.Eventually(t, func() bool { return exists(systemContainerdSocket) }, startTimeout, pollInterval)
}

// assertOwnNetwork checks that a container with `--network host` is in the host's network namespace, and
// sees exactly the host's interfaces.
func assertOwnNetwork(t *testing.T, h Host, when string) {
	t.Helper()
	const script = `readlink /proc/self/ns/net; ip -brief link | cut -d ' ' -f 1`
	onHost, err := h.Command(t.Context(), "sh", "-c", script).Output()
	require.NoError(t, err)
	docker, err := engine.Connect(topology.Host{Engine: h.Engine})
	require.NoError(t, err)
	defer docker.Close()
	inContainer, err := docker.Run(t.Context(),
		&container.Config{Image: topology.NetworkToolsImage, Entrypoint: []string{"sh", "-c", script}},
		&container.HostConfig{NetworkMode: "host"})
	require.NoError(t, err)
	require.Equal(t, strings.Fields(string(onHost)), strings.Fields(inContainer.Stdout), "%s %s", h.Name, when)
	require.NoError(t, docker.CheckHostNetwork(t.Context(), h.Address.String()), "%s %s", h.Name, when)
}
