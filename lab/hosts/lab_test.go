package hosts

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var testNetwork = netip.MustParsePrefix("10.77.0.0/24")

func TestLabsRequireLinuxAndRoot(t *testing.T) {
	assert.NoError(t, checkMachine("linux", 0))
	assert.ErrorContains(t, checkMachine("linux", 1000), "require root")
	assert.ErrorContains(t, checkMachine("darwin", 0), "require Linux")
	assert.ErrorContains(t, checkMachine("darwin", 501), "require Linux")
}

func TestHostLookup(t *testing.T) {
	l, err := newLab("lab", testNetwork, 2)
	require.NoError(t, err)
	h, err := l.Host("h2")
	require.NoError(t, err)
	assert.Equal(t, "10.77.0.12", h.Address.String())
	assert.Equal(t, "unix:///run/warren-hosts/lab/h2/docker.sock", h.Engine)
	_, err = l.Host("h3")
	assert.EqualError(t, err, "lab lab has no host h3")
}

func TestNewLabRejectsInvalidArguments(t *testing.T) {
	for _, c := range []struct {
		name    string
		network string
		count   int
		wantErr string
	}{
		{"a-lab", "10.77.0.0/24", 3, `invalid lab name "a-lab"`},
		{"ninechars", "10.77.0.0/24", 3, "invalid lab name"},
		{"lab", "10.77.0.0/24", 0, "cannot have 0 hosts"},
		{"lab", "10.77.0.0/24", 10, "cannot have 10 hosts"},
		{"lab", "10.77.0.0/16", 3, "invalid lab network"},
		{"lab", "10.77.0.1/24", 3, "invalid lab network"},
		{"lab", "fd00::/24", 3, "invalid lab network"},
	} {
		_, err := newLab(c.name, netip.MustParsePrefix(c.network), c.count)
		assert.ErrorContains(t, err, c.wantErr)
	}
}

func TestInterfaceNamesAndSocketPathsFitKernelLimits(t *testing.T) {
	// The longest valid lab name, of 8 characters, gives the longest interface names and socket paths.
	l, err := newLab(strings.Repeat("a", 8), testNetwork, maxHosts)
	require.NoError(t, err)
	const maxInterfaceName = 15 // IFNAMSIZ is 16, including the terminating NUL.
	assert.LessOrEqual(t, len(l.bridge()), maxInterfaceName)
	for _, h := range l.Hosts {
		assert.LessOrEqual(t, len(h.link()), maxInterfaceName)
		assert.LessOrEqual(t, len(h.socket()), 107, "the path of a Unix socket is limited to 107 bytes")
	}
}

func TestSelectProcessesFindsDaemonsAndDescendants(t *testing.T) {
	h := Host{Name: "h1", lab: "lab"}
	// proc returns a process whose arguments are separated by "|" in line.
	proc := func(pid, parent int, line string) process { return process{pid, parent, strings.Split(line, "|")} }
	all := []process{
		proc(1, 0, "init"),
		proc(10, 1, "dockerd|--config-file|/var/lib/warren-hosts/lab/h1/daemon.json"),
		proc(11, 10, "containerd|--config|/run/warren-hosts/lab/h1/exec/containerd/containerd.toml"),
		proc(12, 1, "/usr/bin/containerd-shim-runc-v2|-namespace|wh-lab-h1|-id|0a"),
		proc(13, 12, "/warren/agent|run"),
		proc(14, 13, "beam.smp"),
		proc(15, 1, "sshd: /usr/sbin/sshd -D -e -f /var/lib/warren-hosts/lab/h1/sshd_config [listener]"),
		proc(16, 1, "nsenter|--net=/run/netns/wh-lab-h1|dockerd"),
		// The remaining processes must not be selected. Process 22 is only a client of h1's engine, and the
		// others belong to another host, another lab or the machine itself.
		proc(20, 1, "dockerd|--config-file|/var/lib/warren-hosts/lab/h10/daemon.json"),
		proc(21, 1, "dockerd|--config-file|/var/lib/warren-hosts/lab2/h1/daemon.json"),
		proc(22, 1, "docker|-H|unix:///run/warren-hosts/lab/h1/docker.sock|ps"),
		proc(23, 1, "/usr/sbin/dockerd"),
		proc(24, 1, "sshd: root@pts/0"),
		proc(25, 1, "/usr/bin/containerd-shim-runc-v2|-namespace|wh-lab-h10|-id|0b"),
	}
	// The host's daemons come first, followed by their descendants 13 and 14.
	assert.Equal(t, []int{10, 11, 12, 15, 16, 13, 14}, h.selectProcesses(all))
}

func TestParseStat(t *testing.T) {
	// The process name, "a) b (c)", contains parentheses and spaces.
	state, parent, ok := parseStat("42 (a) b (c)) S 7 42 42 0")
	assert.Equal(t, "S", state)
	assert.Equal(t, 7, parent)
	assert.True(t, ok)
	_, _, ok = parseStat("")
	assert.False(t, ok)
}

func TestMountsBelow(t *testing.T) {
	table := []*mountinfo.Info{
		{Mountpoint: "/"},
		{Mountpoint: "/var/lib/warren-hosts/lab/h1/docker/a"},
		{Mountpoint: "/var/lib/warren-hosts/lab/h10/docker/a"},
		{Mountpoint: "/run/warren-hosts/lab/h1/a b"},
	}
	assert.Equal(t, []string{"/var/lib/warren-hosts/lab/h1/docker/a", "/run/warren-hosts/lab/h1/a b"},
		mountsBelow(table, "/var/lib/warren-hosts/lab/h1", "/run/warren-hosts/lab/h1"))
}

func TestHasCommentMatchesWholeComment(t *testing.T) {
	rule := strings.Fields("-A FORWARD -i wh-lab -m comment --comment warren-hosts:lab -j ACCEPT")
	assert.True(t, hasComment(rule, "warren-hosts:lab"))
	assert.False(t, hasComment(rule, "warren-hosts:lab2"))
}

func TestConfig(t *testing.T) {
	l, err := newLab("lab", testNetwork, 2)
	require.NoError(t, err)
	assert.Equal(t, `config:
  warren:protect: false
  warren:image: warren/rabbitmq
  warren:haproxyImage: warren/haproxy:3.2
  warren:application: examples/application/app.yaml
  warren:tls: "off" # The simulated network does not leave this machine.
  warren:hosts:
    - {name: h1, zone: a, address: 10.77.0.11, engine: "unix:///run/warren-hosts/lab/h1/docker.sock"}
    - {name: h2, zone: b, address: 10.77.0.12, engine: "unix:///run/warren-hosts/lab/h2/docker.sock"}
`, l.Config())
}

// A Docker engine that receives a third signal exits without stopping its containers gracefully, so
// signalAndWait must not repeat the signal while it waits.
func TestEachProcessIsSignalledOnlyOnce(t *testing.T) {
	signalLog := filepath.Join(t.TempDir(), "signalLog")
	// This process creates signalLog once it is ready for signals, and then appends a line to it for every
	// SIGTERM. It exits about half a second after the first SIGTERM.
	slow := exec.CommandContext(t.Context(), "bash", "-c",
		`trap 'echo >>"$0"' TERM; touch "$0"; until [ -s "$0" ]; do sleep 0.1; done; sleep 0.5`, signalLog)
	require.NoError(t, slow.Start())
	exited := make(chan struct{})
	go func() { _ = slow.Wait(); close(exited) }()
	require.Eventually(t, func() bool { return exists(signalLog) }, time.Minute, pollInterval)
	listRunning := func() ([]int, error) {
		select {
		case <-exited:
			return nil, nil
		default:
			return []int{slow.Process.Pid}, nil
		}
	}
	require.NoError(t, signalAndWait(t.Context(), time.Minute, "the process", listRunning, syscall.SIGTERM))
	lines, err := os.ReadFile(signalLog)
	require.NoError(t, err)
	assert.Equal(t, "\n", string(lines))
}

func TestHardwareAddressIsDerivedFromIPAddress(t *testing.T) {
	assert.Equal(t, "02:00:0a:4d:00:0c", Host{Address: netip.MustParseAddr("10.77.0.12")}.hardwareAddress())
}
