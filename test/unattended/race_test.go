//go:build cluster

package unattended

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/parallel"
	"warren/internal/peer"
	"warren/internal/testimage"
	"warren/lab/hosts"
	"warren/operate/cluster"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestOneDisruptionAtATime runs twenty races between pairs of commands that take nodes out of service, on
// three hosts and under traffic. Two of the three nodes must be serving at all times.
//
//cluster:long
func TestOneDisruptionAtATime(t *testing.T) {
	r := newRaceSite(t)
	races := []struct {
		// first and second are described at [raceSite.command].
		first, second string
		// killFirst kills the first command as soon as its node has been asked to stop.
		killFirst bool
	}{
		{"stop rabbit1", "stop rabbit2", false},
		{"local-stop rabbit2", "local-stop rabbit3", false},
		{"backup", "stop rabbit3", false},
		{"replace rabbit1", "stop rabbit2", false},
		{"stop rabbit1", "stop rabbit3", true},
		{"local-stop rabbit3", "local-stop rabbit1", true},
		{"backup", "stop rabbit2", true},
		{"rolling-restart", "backup", false},
		{"backup", "backup", false},
		{"local-stop rabbit1", "stop rabbit2", false},
		{"replace rabbit2", "local-stop rabbit3", false},
		{"replace rabbit3", "backup", false},
		{"backup", "local-stop rabbit2", false},
		{"stop rabbit2", "stop rabbit3", false},
		{"local-stop rabbit1", "local-stop rabbit2", false},
		{"stop rabbit1", "backup", false},
		{"stop rabbit3", "stop rabbit1", false},
		{"local-stop rabbit3", "local-stop rabbit1", false},
		{"stop rabbit2", "backup", true},
		{"stop rabbit3", "local-stop rabbit2", false},
	}
	underTraffic(t, r.cluster, "races", func() {
		for _, race := range races {
			t.Run(fmt.Sprintf("%s,%s,killed=%t", race.first, race.second, race.killFirst), func(t *testing.T) {
				fewestServing := livetest.TrackMinimum(t, r.countServing)
				r.race(t, race.first, race.second, race.killFirst)
				assert.Equal(t, 2, fewestServing(), "the lowest number of serving nodes")
			})
		}
	})

	t.Run("the lock does not block repairs", func(t *testing.T) {
		c := r.cluster
		require.NoError(t, c.DisruptionLock().Acquire(t.Context(), "the test", nil))
		defer c.DisruptionLock().Release()
		for _, node := range c.Nodes()[:2] {
			require.NoError(t, c.Kill(t.Context(), node.Container))
		}
		r.stack.ForSubtest(t).MustUp()
		livetest.WaitHealthy(t, c)
	})
	t.Run("the lock outlasts the loss of a host", func(t *testing.T) {
		lock := r.cluster.DisruptionLock()
		require.NoError(t, lock.Acquire(t.Context(), "the test", nil))
		require.NoError(t, r.lab.PowerOff(t.Context(), r.lab.Hosts[0]))
		stop := r.start(t, "stop rabbit2")
		stop.awaitOutput(t, "locked by the test")
		lock.Release()
		<-stop.done
		assert.ErrorContains(t, stop.err, "exit status")
		assert.Contains(t, stop.output(t), "rabbit1 is down")
	})
}

// raceSite is a stack on three simulated hosts.
type raceSite struct {
	lab     *hosts.Lab
	stack   *livestack.Stack
	cluster *cluster.Cluster
	keyFile string
}

func newRaceSite(t *testing.T) raceSite {
	t.Helper()
	lab := labtest.Start(t, "race", 3)
	require.NoError(t, lab.Load(t.Context(), testimage.Reference(), topology.LocalHAProxyImage))
	var configured []topology.Host
	for _, h := range lab.Hosts {
		configured = append(configured, topology.Host{Name: h.Name, Engine: h.Engine, Address: h.Address.String()})
	}
	s := livestack.New(t, map[string]any{"warren:hosts": configured, "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	livetest.WaitHealthy(t, c)
	return raceSite{lab: lab, stack: s, cluster: c, keyFile: filepath.Join(t.TempDir(), "key")}
}

// countServing returns the number of nodes that accept clients. It fails if a node is merely slow to answer.
func (r raceSite) countServing(ctx context.Context) (int, error) {
	serving, err := parallel.Map(r.cluster.Nodes(), func(node topology.NodeOutput) (bool, error) {
		err := r.cluster.CheckAMQP(ctx, node)
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
			return false, err
		}
		return err == nil, ctx.Err()
	})
	return len(slices.DeleteFunc(serving, func(serves bool) bool { return !serves })), err
}

// race runs two commands against each other, and then waits until the cluster is healthy again.
func (r raceSite) race(t *testing.T, firstName, secondName string, killFirst bool) {
	// A deployment takes much longer than the other commands to reach its first node. The test therefore holds
	// the lock until both commands are waiting for it.
	lock := r.cluster.DisruptionLock()
	defer lock.Release()
	isDeployment := firstName == "rolling-restart" || strings.HasPrefix(firstName, "replace")
	if isDeployment {
		require.NoError(t, lock.Acquire(t.Context(), "the test", nil))
	}
	first := r.start(t, firstName)
	if killFirst {
		first.awaitOutput(t, "Stopping rabbit")
		r.awaitStopping(t, regexp.MustCompile(`Stopping (rabbit\d)`).FindStringSubmatch(first.output(t))[1])
		require.NoError(t, first.command.Process.Kill())
	}
	second := r.start(t, secondName)
	if isDeployment {
		first.awaitOutput(t, "locked by the test")
		second.awaitOutput(t, "locked by the test")
		lock.Release()
	}

	// A stop or a backup refuses while another node is stopped, but a deployment waits for that node.
	racers := []*racer{first, second}
	for _, p := range racers {
		if strings.Contains(p.name, "stop") {
			<-p.done
		}
	}
	for _, p := range racers {
		if _, name, isStop := strings.Cut(p.name, "stop "); isStop && strings.Contains(p.output(t), "Stopping") {
			r.startAgain(t, name)
		}
	}
	for _, p := range racers {
		<-p.done
		t.Logf("%s (error: %v):\n%.3000s", p.name, p.err, p.output(t))
		if wasKilled := killFirst && p == first; p.err != nil && !wasKilled {
			assert.Regexp(t, `rabbit\d is down`, p.output(t))
		}
	}
	if !killFirst {
		assert.Regexp(t, "locked by (`warren |a deployment)", first.output(t)+second.output(t))
	}
	livetest.WaitHealthy(t, r.cluster)
}

// awaitStopping waits until the agent of a node has been asked to stop.
func (r raceSite) awaitStopping(t *testing.T, name string) {
	t.Helper()
	host := r.lab.Hosts[slices.IndexFunc(r.cluster.Nodes(), func(n topology.NodeOutput) bool {
		return n.Name == name
	})]
	agents := peer.NewClient(nil)
	require.Eventually(t, func() bool {
		status, err := agents.Status(t.Context(), host.Address.String())
		return err == nil && status.Phase == peer.Stopping
	}, timeout, 20*time.Millisecond)
}

// startAgain waits until a node has stopped, and starts it.
func (r raceSite) startAgain(t *testing.T, name string) {
	t.Helper()
	node, err := r.cluster.Node(name)
	require.NoError(t, err)
	_, err = r.cluster.DockerOn(node.Host).WaitForExit(t.Context(), node.Container)
	require.NoError(t, err)
	require.NoError(t, r.cluster.Start(t.Context(), node.Container))
}

// command returns one of these commands:
//
//	stop NODE        warren stop
//	local-stop NODE  warren stop, on a machine that can reach only the node's own engine
//	backup           warren backup
//	rolling-restart  pulumi up, after a change to the settings of all nodes
//	replace NODE     pulumi up, for one step of a rolling restart
func (r raceSite) command(t *testing.T, name string) *exec.Cmd {
	t.Helper()
	s := r.stack.ForSubtest(t)
	up := []string{"up", "--yes", "--skip-preview", "--stack", s.Name}
	verb, nodeName, _ := strings.Cut(name, " ")
	switch verb {
	case "stop":
		return s.Warren("stop", nodeName)
	case "local-stop":
		return s.Warren("stop", nodeName, "--outputs", r.writeLocalOutputs(t, nodeName))
	case "backup":
		return s.Warren("backup", filepath.Join(t.TempDir(), "archive"), "--key", r.keyFile, "--yes")
	case "rolling-restart":
		s.Configure(map[string]any{"warren:heartbeatSeconds": 17})
		return s.Command(t.Context(), "pulumi", up...)
	default:
		return s.Command(t.Context(), "pulumi", append(up, "--replace", "**:Container::"+nodeName)...)
	}
}

// writeLocalOutputs returns a file with stack outputs in which only the engine of one node can be reached.
func (r raceSite) writeLocalOutputs(t *testing.T, nodeName string) string {
	t.Helper()
	node, err := r.cluster.Node(nodeName)
	require.NoError(t, err)
	outputs := r.cluster.Outputs()
	outputs.Hosts = slices.Clone(outputs.Hosts)
	for i, host := range outputs.Hosts {
		if host.Name != node.Host {
			outputs.Hosts[i].Engine = "unix:///nonexistent"
		}
	}
	text, err := json.Marshal(outputs)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "outputs.json")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	return path
}

// racer is a command that runs in the background.
type racer struct {
	name, logPath string
	command       *exec.Cmd
	// done is closed when the command has exited with err.
	done chan struct{}
	err  error
}

func (r raceSite) start(t *testing.T, name string) *racer {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer log.Close()
	p := &racer{name: name, logPath: log.Name(), command: r.command(t, name), done: make(chan struct{})}
	p.command.Stdout, p.command.Stderr = log, log
	require.NoError(t, p.command.Start())
	go func() {
		p.err = p.command.Wait()
		close(p.done)
	}()
	return p
}

func (p *racer) output(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(p.logPath)
	require.NoError(t, err)
	return string(text)
}

// awaitOutput waits until the command has printed text. The test fails if the command exits without doing so.
func (p *racer) awaitOutput(t *testing.T, text string) {
	t.Helper()
	deadline := time.After(timeout)
	for !strings.Contains(p.output(t), text) {
		select {
		case <-p.done:
			require.Contains(t, p.output(t), text)
		case <-deadline:
			require.Contains(t, p.output(t), text)
		case <-time.After(20 * time.Millisecond):
		}
	}
}
