//go:build cluster

// Package testcluster creates clusters for the tests of the agent, which is Warren's program inside the
// containers. It starts those containers directly with Docker, without Pulumi.
package testcluster

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// Cluster is a RabbitMQ cluster that belongs to a single test.
type Cluster struct {
	t *testing.T
	// prefix starts the name of every container, and is also the name of the Docker network.
	prefix string
	image  string
	// agentBinary is the path of the agent binary on this machine.
	agentBinary string
	// Cluster describes the nodes and their settings.
	Cluster *topology.Cluster
	Secrets topology.Secrets
	// Rabbit and Peers are clients with which the test reaches RabbitMQ and the agents.
	Rabbit *rabbitmq.Client
	Peers  *peer.Client
}

// BuildAgent builds the agent for use in containers, and returns the path of the binary.
func BuildAgent(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "agent")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-ldflags=-s -w", "-o", file,
		"warren/agent")
	build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux")
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return file
}

// New returns a cluster with the given number of nodes. It does not start the nodes.
func New(t *testing.T, image string, nodeCount int) *Cluster {
	t.Helper()
	token := make([]byte, 3)
	_, _ = rand.Read(token) // Read never fails.
	prefix := "agent-" + hex.EncodeToString(token)
	cluster, err := stackconfig.Parse(prefix,
		map[string]string{"image": image, "nodes": strconv.Itoa(nodeCount), "memoryLimit": "512MiB"})
	require.NoError(t, err)
	c := &Cluster{
		t: t, prefix: prefix, image: image, agentBinary: BuildAgent(t), Cluster: cluster,
		Secrets: topology.Secrets{AdminPassword: "admin", StatsPassword: "stats",
			ErlangCookie: "TEST" + hex.EncodeToString(token)},
	}
	c.Rabbit = rabbitmq.ForAgent(c.Secrets.ErlangCookie, c, c.dial)
	c.Peers = peer.NewClient(c.dial)
	c.Docker("network", "create", prefix)
	livestack.CleanUp(t, c.remove)
	return c
}

// Names returns the Erlang names of the nodes.
func (c *Cluster) Names() []plan.NodeName {
	var names []plan.NodeName
	for _, n := range c.Cluster.Nodes {
		names = append(names, plan.NodeName(n.NodeName()))
	}
	return names
}

// Desired returns the desired state for an agent with the given scope, which selects the agent's task, such
// as starting a node or running a join job. The self argument is the host name of the node that the task
// concerns, and may be empty.
func (c *Cluster) Desired(scope plan.Scope, self string) plan.Desired {
	d := plan.Desired{Scope: scope, Series: c.Cluster.Series}
	if self != "" {
		d.Self = plan.NodeName(topology.NodeName(self))
	}
	for i, n := range c.Cluster.Nodes {
		d.Nodes = append(d.Nodes, plan.DesiredNode{
			Name: plan.NodeName(n.NodeName()), Type: n.Type, Seed: i < topology.SeedCount,
			Zone: c.Cluster.Host(n.Host).Zone,
		})
	}
	return d
}

// StartNodes starts the containers of all nodes.
func (c *Cluster) StartNodes() {
	c.t.Helper()
	for _, n := range c.Cluster.Nodes {
		c.StartNode(n.Name)
	}
}

// StartNode creates and starts the container of a node.
func (c *Cluster) StartNode(name string) {
	c.t.Helper()
	definitions, err := render.Definitions(c.Secrets)
	require.NoError(c.t, err)
	var node topology.Node
	for _, n := range c.Cluster.Nodes {
		if n.Name == name {
			node = n
		}
	}
	args := []string{"--volume", c.Container(name) + "-data:" + topology.DataPath, "--stop-timeout", "180",
		"--memory", "512m", "--restart", "unless-stopped",
		"--env", topology.ErlangArgsVariable + "=" + topology.NoBusyWaitArgs,
		"--env", topology.ModulesVariable + "=" + render.ErlangModules(c.Cluster, topology.SelfTest{}),
		"--env", topology.ToolArgsVariable + "=" + topology.SmallVMArgs}
	for _, port := range []int{topology.AMQPPort, topology.ManagementPort, topology.PrometheusPort,
		topology.DistributionPort, topology.AgentPort} {
		args = append(args, "--publish", fmt.Sprintf("127.0.0.1::%d", port))
	}
	c.start(name, c.Desired(plan.ScopeStart, name), args, map[string]string{
		topology.RabbitMQConfPath:        render.RabbitMQConf(c.Cluster, node),
		topology.AdvancedConfigPath:      render.AdvancedConfig(c.Cluster, node, topology.SelfTest{}),
		topology.EnabledPluginsPath:      render.EnabledPlugins(c.Cluster),
		topology.UploadedDefinitionsPath: definitions,
	})
}

// StartJob starts a join job or the reconcile job in a container with the given host name. desired.Scope
// selects the kind of job.
func (c *Cluster) StartJob(hostname string, desired plan.Desired) {
	c.t.Helper()
	c.start(hostname, desired, nil, nil)
}

// start creates and starts a container that runs the agent with the given desired state. host is the
// container's host name, and args contains additional flags for `docker create`. Before the container
// starts, the agent, the Erlang cookie and the entries of files, which maps paths to contents, are copied
// into it.
func (c *Cluster) start(host string, desired plan.Desired, args []string, files map[string]string) {
	c.t.Helper()
	text, err := json.Marshal(desired)
	require.NoError(c.t, err)
	create := append([]string{"create", "--name", c.Container(host), "--hostname", host, "--network", c.prefix,
		"--network-alias", host, "--user", "root", "--entrypoint", topology.AgentPath, "--env",
		topology.DesiredVariable + "=" + string(text)}, args...)
	c.Docker(append(create, c.image, "run")...)

	binary, err := os.ReadFile(c.agentBinary)
	require.NoError(c.t, err)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	write := func(path string, mode int64, content []byte) {
		require.NoError(c.t,
			w.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: int64(len(content)), ModTime: time.Now()}))
		_, err := w.Write(content)
		require.NoError(c.t, err)
	}
	write(topology.AgentPath, 0o555, binary)
	write(topology.CookiePath, 0o400, []byte(c.Secrets.ErlangCookie))
	for path, content := range files {
		write(path, 0o444, []byte(content))
	}
	require.NoError(c.t, w.Close())

	copyCmd := exec.CommandContext(c.t.Context(), "docker", "cp", "-", c.Container(host)+":/")
	copyCmd.Stdin = &archive
	out, err := copyCmd.CombinedOutput()
	require.NoError(c.t, err, "%s", out)
	c.Docker("start", c.Container(host))
}

// Container returns the name of the container with the given host name.
func (c *Cluster) Container(host string) string { return c.prefix + "-" + host }

// Docker runs a docker command that must succeed, and returns its output.
func (c *Cluster) Docker(args ...string) string {
	c.t.Helper()
	out, err := exec.CommandContext(c.t.Context(), "docker", args...).CombinedOutput()
	require.NoError(c.t, err, "docker %s: %s", strings.Join(args, " "), out)
	return strings.TrimSpace(string(out))
}

// Run runs one of RabbitMQ's command-line tools in a node's container.
func (c *Cluster) Run(ctx context.Context, command rabbitmq.Command) (string, error) {
	inContainer := []string{"exec", "-i", "--user", "rabbitmq", "--env", "HOME=" + topology.DataPath,
		c.Container(topology.HostOfNode(command.Node))}
	cmd := exec.CommandContext(ctx, "docker", slices.Concat(inContainer, command.CommandLine())...)
	cmd.Stdin = strings.NewReader(command.Input)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = &rabbitmq.ToolError{Command: command, Output: string(out) + stderr.String(), Err: err}
	}
	return string(out), err
}

// dial connects to an address inside the Docker network, such as rabbit1:15672, by dialing the port of this
// machine on which Docker has published it.
func (c *Cluster) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	out, err := exec.CommandContext(ctx, "docker", "port", c.Container(host), port+"/tcp").Output()
	if err != nil {
		return nil, fmt.Errorf("%s does not publish port %s: %w", host, port, err)
	}
	published, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	conn, err := new(net.Dialer).DialContext(ctx, network, published)
	if err != nil {
		return nil, err
	}
	// Docker's proxy accepts a connection even if nothing is listening in the container, and then closes it. A
	// short read detects that case.
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
	if _, err := conn.Read(make([]byte, 1)); err != nil && !os.IsTimeout(err) {
		conn.Close()
		return nil, err
	}
	return conn, conn.SetReadDeadline(time.Time{})
}

// Await waits until check succeeds.
func (c *Cluster) Await(description string, check func(ctx context.Context) error) {
	c.t.Helper()
	start := time.Now()
	require.NoError(c.t, wait.Within(c.t.Context(), 5*time.Minute, 250*time.Millisecond, description, check))
	c.t.Logf("waited for %s for %.1f s", description, time.Since(start).Seconds())
}

// AwaitJob waits until a job exits, and requires it to have succeeded.
func (c *Cluster) AwaitJob(hostname string) {
	c.t.Helper()
	require.Equal(c.t, "0", c.Docker("wait", c.Container(hostname)), "the exit status of %s", hostname)
}

// remove removes the cluster's containers, volumes and network. If the test has failed, it first prints the
// containers' logs.
func (c *Cluster) remove() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	run := func(args ...string) string {
		out, _ := exec.CommandContext(ctx, "docker", args...).CombinedOutput()
		return string(out)
	}
	for _, name := range strings.Fields(run("ps", "--all", "--filter", "name=^"+c.prefix+"-", "--format",
		"{{.Names}}")) {
		if c.t.Failed() {
			c.t.Logf("last log lines of %s:\n%s", name, run("logs", "--tail", "60", name))
		}
		run("rm", "--force", "--volumes", name)
		run("volume", "rm", "--force", name+topology.VolumeSuffix)
	}
	run("network", "rm", c.prefix)
}
