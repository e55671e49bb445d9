//go:build cluster

package livestack

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optdestroy"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/topology"
)

// Stack is a stack that belongs to a single test. It is always removed when the test ends.
type Stack struct {
	*Deployment

	t *testing.T
}

// New creates an empty stack of Warren's own Pulumi program, and assigns it free ports.
func New(t *testing.T, config map[string]any) *Stack {
	t.Helper()
	d, err := newWarrenDeployment(t.Context(), t.TempDir(), map[string]any{"warren:memoryLimit": "512MiB"})
	require.NoError(t, err)
	s := newStack(t, d)
	s.Configure(config)
	return s
}

// NewExample creates an empty stack of one of the example projects, and assigns it free ports. The examples
// name their cluster "<project>-<stack>".
func NewExample(t *testing.T, dir, project string) *Stack {
	t.Helper()
	d, err := newDeployment(t.Context(), t.TempDir(), filepath.Join("examples", dir),
		map[string]any{
			project + ":ports": FreePorts(t),
			project + ":image": testimage.Reference(), project + ":haproxyImage": topology.LocalHAProxyImage,
		})
	require.NoError(t, err)
	d.Cluster = project + "-" + d.Name
	return newStack(t, d)
}

// Clone creates an empty stack with the same name and settings as original, but with its own project, state
// and passphrase. This simulates a second clone of the repository on the same Docker engine. The clone
// removes no Docker objects when the test ends.
func Clone(t *testing.T, original *Stack) *Stack {
	t.Helper()
	d, err := newNamedDeployment(t.Context(), original.Name, t.TempDir(), ".", maps.Clone(original.config))
	require.NoError(t, err)
	t.Cleanup(func() { d.Docker.Close() })
	d.Cluster = d.Name
	return &Stack{Deployment: d, t: t}
}

// ChangePassphrase re-encrypts the stack's state with a new passphrase.
func (s *Stack) ChangePassphrase(passphrase string) {
	s.t.Helper()
	change := s.Command(s.t.Context(), "pulumi", "stack", "change-secrets-provider", "passphrase",
		"--stack", s.Name)
	change.Stdin = strings.NewReader(passphrase + "\n" + passphrase + "\n")
	output, err := change.CombinedOutput()
	require.NoErrorf(s.t, err, "%s", output)
	s.env["PULUMI_CONFIG_PASSPHRASE"] = passphrase
	require.NoError(s.t, s.Pulumi.Workspace().SetEnvVars(s.env))
}

// Rename renames the stack in Pulumi. Its Docker objects keep the old name.
func (s *Stack) Rename(name string) {
	s.t.Helper()
	output, err := s.Command(s.t.Context(), "pulumi", "stack", "rename", name, "--stack",
		s.Name).CombinedOutput()
	require.NoErrorf(s.t, err, "%s", output)
	s.Name = name
	s.Pulumi, err = auto.SelectStack(s.t.Context(), name, s.Pulumi.Workspace())
	require.NoError(s.t, err)
}

func newStack(t *testing.T, d *Deployment) *Stack {
	s := &Stack{Deployment: d, t: t}
	t.Cleanup(func() { d.Docker.Close() })
	CleanUp(t, s.removeDockerObjects)
	return s
}

// ForSubtest returns a handle to the same stack that reports failures to t.
func (s *Stack) ForSubtest(t *testing.T) *Stack { return &Stack{Deployment: s.Deployment, t: t} }

// Configure applies changes to the stack's settings. A nil value removes a setting.
func (s *Stack) Configure(changes map[string]any) {
	s.t.Helper()
	require.NoError(s.t, s.configure(changes))
}

// WriteFile writes a file to the directory of the stack's project.
func (s *Stack) WriteFile(name string, content []byte) {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), content, 0o600))
}

// Up deploys the stack. An error includes Pulumi's complete output.
func (s *Stack) Up(ctx context.Context) (auto.UpResult, error) {
	s.t.Helper()
	start := time.Now()
	result, err := s.Pulumi.Up(ctx, optup.SuppressProgress())
	s.t.Logf("pulumi up: %.1f s", time.Since(start).Seconds())
	return result, err
}

// InterruptedUp starts a deployment, waits until the given number of node containers exist, and then sends
// Pulumi a signal, as Ctrl-C does.
func (s *Stack) InterruptedUp(nodes int, signal os.Signal) {
	s.t.Helper()
	up, output := s.startDeployment(s.Command(s.t.Context(), "pulumi", "up", "--yes", "--skip-preview",
		"--stack", s.Name))
	filter := s.filter()
	filter.Add("label", topology.RoleLabel(topology.RoleNode))
	nodesExist := func(ctx context.Context) error {
		containers, err := s.Docker.Containers(ctx, filter)
		if err != nil {
			return err
		}
		if len(containers) < nodes {
			return fmt.Errorf("only %d node containers exist", len(containers))
		}
		return nil
	}
	require.NoError(s.t, wait.Within(s.t.Context(), 10*time.Minute, 100*time.Millisecond, "nodes", nodesExist))
	require.NoError(s.t, up.Process.Signal(signal))
	start := time.Now()
	require.Error(s.t, up.Wait(), "the deployment finished before it was interrupted")
	s.t.Logf("pulumi up exited %.1f s after the signal:\n%s", time.Since(start).Seconds(), output)
}

// UpAndKill runs `warren up`, and kills both that command and Pulumi after a delay. It does not kill the
// processes that Pulumi has started. It returns false if the deployment finishes before the delay has
// passed.
func (s *Stack) UpAndKill(after time.Duration) (killed bool) {
	s.t.Helper()
	return s.upAndKillOn(time.After(after))
}

// UpAndKillDuringReconcile is like [Stack.UpAndKill], but the delay begins when the reconcile job starts.
// That job is the container that adjusts the cluster's members and replicas during a deployment.
func (s *Stack) UpAndKillDuringReconcile(after time.Duration) (killed bool) {
	s.t.Helper()
	return s.upAndKillOn(s.AfterReconcileStarts(after))
}

// AfterReconcileStarts returns a channel that is closed once the next deployment has started its reconcile
// job and the given delay has passed.
func (s *Stack) AfterReconcileStarts(after time.Duration) <-chan time.Time {
	s.t.Helper()
	name := (&topology.Cluster{Stack: s.Cluster}).ReconcileJobName()
	before, err := s.Docker.Inspect(s.t.Context(), name)
	require.NoError(s.t, err)
	return s.triggerAfter(after, func(ctx context.Context) bool {
		current, err := s.Docker.Inspect(ctx, name)
		return err == nil && current.ID != before.ID && current.State.Running
	})
}

// UpAndKillWhen is like [Stack.UpAndKill], but kills the deployment as soon as condition returns true.
func (s *Stack) UpAndKillWhen(condition func(context.Context) bool) (killed bool) {
	s.t.Helper()
	return s.upAndKillOn(s.triggerAfter(0, condition))
}

// triggerAfter returns a channel that is closed once condition has returned true and the given delay has
// passed. It polls condition until then, or until the test ends.
func (s *Stack) triggerAfter(delay time.Duration, condition func(context.Context) bool) <-chan time.Time {
	ctx := s.t.Context()
	trigger := make(chan time.Time)
	go func() {
		const interval = 100 * time.Millisecond
		for wait.Sleep(ctx, interval) == nil {
			if condition(ctx) {
				_ = wait.Sleep(ctx, delay) // Sleep fails only when the test ends.
				close(trigger)
				return
			}
		}
	}()
	return trigger
}

// upAndKillOn is like [Stack.UpAndKill], but kills the deployment when trigger fires.
func (s *Stack) upAndKillOn(trigger <-chan time.Time) (killed bool) {
	s.t.Helper()
	start := time.Now()
	up, output := s.startDeployment(s.Warren("up"))
	exited := make(chan error, 1)
	go func() { exited <- up.Wait() }()
	select {
	case err := <-exited:
		require.NoErrorf(s.t, err, "%s", output)
		return false
	case <-trigger:
	}
	elapsed := time.Since(start)
	// Suspend warren first, so that it cannot start another child process after the children have been listed.
	require.NoError(s.t, up.Process.Signal(syscall.SIGSTOP))
	childPIDs := children(up.Process.Pid)
	require.NoError(s.t, up.Process.Kill())
	for _, pid := range childPIDs {
		if name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); err == nil && string(name) == "pulumi\n" {
			_ = syscall.Kill(pid, syscall.SIGKILL) // An error means that it has just exited.
		}
	}
	// An error is expected, because the command has been killed.
	if err := <-exited; err != nil {
		s.t.Logf("pulumi: %v", err)
	}
	lines := strings.Split(strings.TrimSpace(output.String()), "\n")
	s.t.Logf("pulumi up was killed after %.1f s; its last output was: %s", elapsed.Seconds(),
		lines[len(lines)-1])
	return true
}

// children returns the IDs of the child processes of all threads of a process.
func children(pid int) (pids []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // The pattern is valid.
	for _, list := range lists {
		text, err := os.ReadFile(list)
		if err != nil {
			continue // The thread has exited.
		}
		for _, field := range strings.Fields(string(text)) {
			if child, err := strconv.Atoi(field); err == nil {
				pids = append(pids, child)
			}
		}
	}
	return pids
}

// WarrenUp deploys the stack with `warren up`. Unlike a plain `pulumi up`, that command first cleans up
// after a killed deployment.
func (s *Stack) WarrenUp() {
	s.t.Helper()
	start := time.Now()
	output, err := s.Warren("up").CombinedOutput()
	require.NoErrorf(s.t, err, "%s", output)
	s.t.Logf("warren up: %.1f s", time.Since(start).Seconds())
}

// Down destroys and deletes the stack as `make down` does, and returns the command's output.
func (s *Stack) Down() string {
	s.t.Helper()
	start := time.Now()
	output, err := s.Warren("down").CombinedOutput()
	require.NoErrorf(s.t, err, "%s", output)
	s.t.Logf("warren down: %.1f s", time.Since(start).Seconds())
	return string(output)
}

// Warren returns a warren command that operates on the stack.
func (s *Stack) Warren(args ...string) *exec.Cmd {
	s.t.Helper()
	return s.Command(s.t.Context(), s.warrenBinary(), append(args, "--stack", s.Name)...)
}

// Shell runs commands from the documentation in bash, and stops at the first command that fails. It
// replaces "prod" with the name of the stack. It returns the output, which is also included in the error.
func (s *Stack) Shell(commands ...string) (string, error) {
	s.t.Helper()
	// Build the warren command, which the script may call.
	s.warrenBinary()
	// Keep make from rebuilding the toolchain and the warren command, which are already up to date.
	script := strings.NewReplacer("prod", s.Name, "make ", "make -o tools -o bin/warren ").
		Replace(strings.Join(commands, "\n"))
	ctx, cancel := context.WithTimeout(s.t.Context(), 15*time.Minute) // A rolling restart can take 4 minutes.
	defer cancel()
	shell := s.Command(ctx, "bash", "-euo", "pipefail", "-c", script)
	shell.WaitDelay = time.Second
	output, err := shell.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%q: %w\n%s", commands, err, output)
	}
	return string(output), err
}

// Gateway returns the address at which containers on the stack's network reach this machine.
func (s *Stack) Gateway() string {
	s.t.Helper()
	name := (&topology.Cluster{Stack: s.Cluster}).NetworkName()
	inspected, err := s.Docker.NetworkInspect(s.t.Context(), name, client.NetworkInspectOptions{})
	require.NoError(s.t, err)
	return inspected.Network.IPAM.Config[0].Gateway.String()
}

// warrenBinary builds the warren command if necessary, and returns its path.
func (s *Stack) warrenBinary() string {
	s.t.Helper()
	require.NoError(s.t, buildWarren())
	return filepath.Join(s.dir, "bin", "warren")
}

// buildWarren builds the warren command in the repository, once per process.
var buildWarren = sync.OnceValue(func() error {
	return build(context.Background(), "bin/warren", "./cmd/warren")
})

// startDeployment starts up, a command that deploys the stack, in its own process group. It returns the
// command and a buffer that collects its output. Child processes survive when the command is killed, so the
// whole group is killed when the test ends.
func (s *Stack) startDeployment(up *exec.Cmd) (*exec.Cmd, *bytes.Buffer) {
	s.t.Helper()
	up.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var output bytes.Buffer
	up.Stdout = &output
	up.Stderr = &output
	up.WaitDelay = time.Second
	require.NoError(s.t, up.Start())
	s.t.Cleanup(func() { _ = syscall.Kill(-up.Process.Pid, syscall.SIGKILL) }) // It may be gone already.
	return up, &output
}

// MustUp deploys the stack and returns its outputs.
func (s *Stack) MustUp() topology.Outputs {
	s.t.Helper()
	result, err := s.Up(s.t.Context())
	require.NoError(s.t, err)
	return s.decodeOutputs(result.Outputs)
}

// UpExpectingNoChanges runs a deployment that must not change anything, and returns its output.
func (s *Stack) UpExpectingNoChanges() string {
	s.t.Helper()
	result, err := s.Up(s.t.Context())
	require.NoError(s.t, err)
	assert.Equal(s.t, []string{"same"}, slices.Collect(maps.Keys(*result.Summary.ResourceChanges)))
	return result.StdOut
}

// Outputs returns the outputs of the last deployment.
func (s *Stack) Outputs() topology.Outputs {
	s.t.Helper()
	outputs, err := s.Pulumi.Outputs(s.t.Context())
	require.NoError(s.t, err)
	return s.decodeOutputs(outputs)
}

func (s *Stack) decodeOutputs(values auto.OutputMap) topology.Outputs {
	s.t.Helper()
	text, err := outputsJSON(values)
	require.NoError(s.t, err)
	var outputs topology.Outputs
	require.NoError(s.t, json.Unmarshal(text, &outputs))
	return outputs
}

// Destroy destroys the stack, and returns how long that took.
func (s *Stack) Destroy() time.Duration {
	s.t.Helper()
	start := time.Now()
	_, err := s.Pulumi.Destroy(s.t.Context(), optdestroy.SuppressProgress())
	require.NoError(s.t, err)
	elapsed := time.Since(start)
	s.t.Logf("pulumi destroy: %.1f s", elapsed.Seconds())
	return elapsed
}

// DockerObjects returns the names of all of the stack's objects on the Docker engine.
func (s *Stack) DockerObjects(ctx context.Context) (containers, volumes, networks []string) {
	s.t.Helper()
	containers, volumes, networks, err := s.dockerObjects(ctx)
	require.NoError(s.t, err)
	return containers, volumes, networks
}

// AssertNothingLeft asserts that the stack has no objects on the Docker engine.
func (s *Stack) AssertNothingLeft() {
	s.t.Helper()
	containers, volumes, networks := s.DockerObjects(s.t.Context())
	assert.Empty(s.t, containers, "containers")
	assert.Empty(s.t, volumes, "volumes")
	assert.Empty(s.t, networks, "networks")
}

// removeDockerObjects removes all of the stack's Docker objects by force. If the test has failed, it first
// prints the containers' logs.
func (s *Stack) removeDockerObjects() {
	if s.t.Failed() {
		s.printLogs()
	}
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	if err := s.Docker.RemoveStack(ctx, s.Cluster); err != nil {
		s.t.Error(err)
	}
}

// printLogs prints the last log lines of the stack's containers on all its hosts.
func (s *Stack) printLogs() {
	hosts, hasHosts := s.config["warren:hosts"].([]topology.Host)
	if !hasHosts {
		hosts = []topology.Host{{}} // The zero value selects the default engine.
	}
	for _, host := range hosts {
		if err := s.printLogsOn(host); err != nil {
			s.t.Logf("cannot read the containers' logs: %v", err)
		}
	}
}

// printLogsOn prints the last log lines of the stack's containers on one host.
func (s *Stack) printLogsOn(host topology.Host) error {
	const (
		lines = 200
		// timeout is short, because the test may have powered off the host.
		timeout = 20 * time.Second
	)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	docker, err := engine.Connect(host)
	if err != nil {
		return err
	}
	defer docker.Close()
	containers, err := docker.Containers(ctx, s.filter())
	if err != nil {
		return err
	}
	for _, c := range containers {
		log, err := docker.Logs(ctx, c.ID, lines)
		if err != nil {
			s.t.Logf("cannot read the whole log of %s: %v", c.Names[0], err)
		}
		s.t.Logf("last log lines of %s (%s):\n%s", c.Names[0], c.Status, log)
	}
	return nil
}

// Run executes a command in a node's container.
func (s *Stack) Run(node string, command ...string) {
	s.t.Helper()
	args := append([]string{"exec", "warren-" + s.Cluster + "-" + node}, command...)
	out, err := exec.CommandContext(s.t.Context(), "docker", args...).CombinedOutput()
	require.NoErrorf(s.t, err, "%s: %s", strings.Join(command, " "), out)
}

// Remove removes containers by force. Pass their names without the stack's prefix, such as "rabbit1".
func (s *Stack) Remove(containers ...string) {
	s.t.Helper()
	for _, name := range containers {
		require.NoError(s.t, s.Docker.Remove(s.t.Context(), "warren-"+s.Cluster+"-"+name))
	}
}

// NodeIDs returns the IDs of the nodes' containers, sorted by container name.
func (s *Stack) NodeIDs() (ids []string) {
	s.t.Helper()
	filter := s.filter()
	filter.Add("label", topology.RoleLabel(topology.RoleNode))
	nodes, err := s.Docker.Containers(s.t.Context(), filter)
	require.NoError(s.t, err)
	slices.SortFunc(nodes, func(a, b container.Summary) int { return strings.Compare(a.Names[0], b.Names[0]) })
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

// SetSecret stores a setting as an encrypted value. A later call to Configure discards the setting, because
// Configure rewrites the stack's whole configuration file.
func (s *Stack) SetSecret(key, value string) {
	s.t.Helper()
	set := s.Command(s.t.Context(), "pulumi", "config", "set", "--secret", "--path", key, "--stack", s.Name)
	set.Stdin = strings.NewReader(value)
	output, err := set.CombinedOutput()
	require.NoErrorf(s.t, err, "%s", output)
}

// Unset removes a setting.
func (s *Stack) Unset(key string) error {
	s.t.Helper()
	return s.Command(s.t.Context(), "pulumi", "config", "rm", key, "--stack", s.Name).Run()
}
