//go:build cluster

package hosts

import (
	"context"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/livestack"
	"warren/topology"
)

// labResources lists the files, interfaces, iptables rules, mounts and processes that belong to the named
// lab. A lab is a set of simulated hosts.
func labResources(t *testing.T, name string) []string {
	t.Helper()
	var resources []string
	for _, pattern := range []string{
		stateRoot + "/" + name, runRoot + "/" + name, "/run/netns/wh-" + name + "-*",
		"/sys/fs/cgroup/*/warren-hosts/" + name, "/sys/fs/cgroup/warren-hosts/" + name,
	} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		resources = append(resources, paths...)
	}
	links, err := net.Interfaces()
	require.NoError(t, err)
	for _, link := range links {
		if strings.HasPrefix(link.Name, "wh-"+name) {
			resources = append(resources, link.Name)
		}
	}
	for _, table := range []string{"filter", "nat"} {
		rules, err := commandOutput(t.Context(), "iptables", "-w", "-t", table, "-S")
		require.NoError(t, err)
		for rule := range strings.Lines(rules) {
			if strings.Contains(rule, "warren-hosts:"+name) {
				resources = append(resources, rule)
			}
		}
	}
	mounts, err := mountinfo.GetMounts(nil)
	require.NoError(t, err)
	resources = append(resources, mountsBelow(mounts, filepath.Join(stateRoot, name),
		filepath.Join(runRoot, name))...)
	all, err := allProcesses()
	require.NoError(t, err)
	for _, p := range all {
		for _, host := range []string{"h1", "h2", "h3"} {
			if (Host{Name: host, lab: name}).owns(p) {
				resources = append(resources, strings.Join(p.args, " "))
			}
		}
	}
	return resources
}

func pingEngine(ctx context.Context, h Host) error {
	docker, err := engine.Connect(topology.Host{Engine: h.Engine})
	if err != nil {
		return err
	}
	defer docker.Close()
	return docker.Ping(ctx)
}

func skipUnlessRoot(t *testing.T) {
	t.Helper()
	if err := checkMachine(runtime.GOOS, os.Geteuid()); err != nil {
		t.Skip(err)
	}
}

func TestLabLifecycle(t *testing.T) {
	skipUnlessRoot(t)
	const name = "labtest"
	l, err := Up(t.Context(), name, netip.Prefix{}, 2)
	require.NoError(t, err)
	livestack.CleanUp(t, func() { _ = l.Down(context.WithoutCancel(t.Context())) })
	_, err = Up(t.Context(), name, netip.Prefix{}, 2)
	require.ErrorContains(t, err, "lab labtest already exists")
	_, err = Up(t.Context(), "labtest2", l.Network, 1)
	require.ErrorContains(t, err, "is in use on this machine")

	first, second := l.Hosts[0], l.Hosts[1]
	pingFromFirst := func(target string) error {
		return run(t.Context(), "nsenter", "--net="+first.namespaceFile(), "ping", "-c1", "-W1", target)
	}
	if _, err := exec.LookPath("ping"); err == nil {
		require.NoError(t, pingFromFirst(second.Address.String()),
			"the machine's packet filter must allow traffic over the bridge")
	}
	// Key is the path of the lab's SSH key. It is empty if sshd is not installed.
	if l.Key != "" {
		args := append(l.SSHOptions(), "root@"+second.Address.String(), "docker", "info", "--format",
			"{{.DockerRootDir}}")
		root, err := commandOutput(t.Context(), "ssh", args...)
		require.NoError(t, err)
		assert.Equal(t, second.dataDir(), strings.TrimSpace(root),
			"an SSH session must use the host's own Docker engine")
	}

	require.NoError(t, l.PowerOff(t.Context(), second))
	require.Error(t, pingEngine(t.Context(), second))
	require.NoError(t, pingEngine(t.Context(), first))
	require.NoError(t, l.PowerOn(t.Context(), second))
	require.NoError(t, pingEngine(t.Context(), second))

	reopened, err := Open(name)
	require.NoError(t, err)
	assert.NotEmpty(t, labResources(t, name))
	require.NoError(t, reopened.Down(t.Context()))
	assert.Empty(t, labResources(t, name))
}

func TestDownRemovesPartlyCreatedLab(t *testing.T) {
	skipUnlessRoot(t)
	const name = "labhalf"
	// Simulate an Up that was killed partway through: the first host is running, and the second has only its
	// network namespace.
	l, err := reserveLab(t.Context(), name, netip.Prefix{}, 2)
	require.NoError(t, err)
	require.NoError(t, l.createNetwork(t.Context()))
	require.NoError(t, l.PowerOn(t.Context(), l.Hosts[0]))
	require.NoError(t, run(t.Context(), "ip", "netns", "add", l.Hosts[1].namespace()))

	reopened, err := Open(name)
	require.NoError(t, err)
	require.NoError(t, reopened.Down(t.Context()))
	assert.Empty(t, labResources(t, name))
}
