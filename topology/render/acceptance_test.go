//go:build cluster

package render_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// These tests validate the golden files with the real programs. HAProxy checks every haproxy.cfg. Every
// rabbitmq.conf, advanced.config and enabled_plugins is used to boot a node of the RabbitMQ release series
// (such as 4.3) for which the file was rendered.

// imageOfSeries maps each series to the image that the tests boot. No image can be built for 3.13, so its
// files are covered only indirectly, by the tests of the series before and after it.
var imageOfSeries = map[topology.Series]string{
	{Major: 3, Minor: 10}: "warren/rabbitmq:3.10",
	{Major: 4, Minor: 0}:  "warren/rabbitmq:4.0",
	testimage.Series():    testimage.Reference(),
}

const (
	// bootTimeout is the timeout for a node to start, or to respond to rabbitmqctl.
	bootTimeout = 6 * time.Minute
	// startupMessage is part of the startup banner, which is printed at every log level.
	startupMessage = " completed with "
)

func TestHAProxyAcceptsTheGoldenFiles(t *testing.T) {
	docker := newDocker(t)
	for _, v := range variants {
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			conf, err := os.ReadFile(filepath.Join("testdata", v.name, "haproxy.cfg"))
			require.NoError(t, err)
			assert.NoError(t, docker.checkHAProxyConf(t, conf))
		})
	}
}

func TestHAProxyRejectsABrokenFile(t *testing.T) {
	docker := newDocker(t)
	conf, err := os.ReadFile(filepath.Join("testdata", "series-4.3", "haproxy.cfg"))
	require.NoError(t, err)
	broken := bytes.ReplaceAll(conf, []byte("balance leastconn"), []byte("balance fairly"))
	assert.ErrorContains(t, docker.checkHAProxyConf(t, broken), "balance only supports")
	withoutTimeout := bytes.ReplaceAll(conf, []byte("    timeout client 20d\n"), nil)
	assert.ErrorContains(t, docker.checkHAProxyConf(t, withoutTimeout), "missing timeouts",
		"warnings must be treated as errors")
}

//cluster:long
func TestNodesBootWithTheGoldenFiles(t *testing.T) {
	docker := newDocker(t)
	for _, v := range variants {
		// A variant that names no image is rendered for the series under test.
		config := v.config
		config.Image = cmp.Or(config.Image, testimage.Reference())
		cluster, err := stackconfig.New("test", config)
		require.NoError(t, err)
		image, exists := imageOfSeries[cluster.Series]
		if !exists {
			continue
		}
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join("testdata", v.name)
			files := readGoldenFiles(t, dir)
			for name, text := range renderAll(t, cluster) {
				if _, isUsed := files[name]; isUsed {
					files[name] = []byte(text)
				}
			}
			node, err := docker.bootNode(t, image, cluster, files)
			require.NoError(t, err)

			// Create the administrator through the management API, as a deployment does. The request logs in as the
			// user of Warren's agent, which the boot definitions have created.
			agentPassword := sampleSecrets.AgentPassword()
			administrator, err := os.ReadFile(filepath.Join(dir, "administrator.json"))
			require.NoError(t, err)
			assert.Equal(t, "204", node.send(t, "POST", "/api/definitions", agentPassword, string(administrator)))
			// Retry, because the node compiles and starts Warren's modules in the background after it has booted.
			assert.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "the effective settings",
				func(context.Context) error {
					got, want := node.eval(t, effectiveSettingsQuery(cluster)), wantEffectiveSettings(cluster)
					if got != want {
						return fmt.Errorf("got %s, want %s", got, want)
					}
					return nil
				}))
			assert.Equal(t, "200", node.send(t, "GET", "/api/users", agentPassword, ""),
				"the agent must be able to list users")
			assert.Equal(t, "401", node.send(t, "GET", "/api/users", agentPassword+"x", ""))
		})
	}
}

func TestNodesRefuseABrokenFile(t *testing.T) {
	docker := newDocker(t)
	config := topology.Config{Image: testimage.Reference(), RabbitMQConf: "no_such_key = 1"}
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	files := readGoldenFiles(t, filepath.Join("testdata", "series-4.3"))
	files["rabbitmq.conf"] = []byte(render.RabbitMQConf(cluster, cluster.Nodes[0]))
	_, err = docker.bootNode(t, imageOfSeries[cluster.Series], cluster, files)
	assert.ErrorContains(t, err, "no_such_key")
}

// Every release series must interpret the rendered memory and disk limits as intended. In addition, an idle
// node must use less memory than the lowest memory high watermark that Warren accepts.
//
//cluster:long
func TestNodesApplyTheRenderedLimits(t *testing.T) {
	docker := newDocker(t)
	for series, image := range imageOfSeries {
		t.Run(series.String(), func(t *testing.T) {
			t.Parallel()
			config := topology.Config{Image: image, MemoryHighWatermark: 1, DiskFreeLimit: "1.5GB"}
			cluster, err := stackconfig.New("test", config)
			require.NoError(t, err)
			node, err := docker.bootNode(t, image, cluster, renderNodeFiles(t, cluster))
			require.NoError(t, err)
			const limits = `{vm_memory_monitor:get_vm_memory_high_watermark(), ` +
				`vm_memory_monitor:get_memory_limit(), rabbit_disk_monitor:get_disk_free_limit()}.`
			// Expect the watermark of 1.0, the default memory limit of 1 GiB, and the disk free limit of 1.5 GB.
			assert.Equal(t, "{1.0,1073741824,1500000000}", node.eval(t, limits))
			idle, err := strconv.Atoi(node.eval(t, `element(1, vm_memory_monitor:get_memory_use(bytes)).`))
			require.NoError(t, err)
			t.Logf("an idle node of RabbitMQ %s uses %d MiB", series, idle>>20)
			assert.Less(t, idle, stackconfig.MinWatermarkBytes)
		})
	}
}

// This test shows why Warren does not render the memory high watermark in Go's default format for floats.
// That format yields values such as "1" and "1e-05", with which a node does not start.
//
//cluster:long
func TestNodesRejectUnformattedWatermarks(t *testing.T) {
	docker := newDocker(t)
	for series, image := range imageOfSeries {
		t.Run(series.String(), func(t *testing.T) {
			t.Parallel()
			cluster, err := stackconfig.New("test", topology.Config{Image: image, MemoryHighWatermark: 1})
			require.NoError(t, err)
			for _, watermark := range []string{"1", "1e-05"} {
				files := renderNodeFiles(t, cluster)
				files["rabbitmq.conf"] = bytes.ReplaceAll(files["rabbitmq.conf"],
					[]byte(".relative = 1.0"), []byte(".relative = "+watermark))
				_, err = docker.bootNode(t, image, cluster, files)
				assert.ErrorContains(t, err, "vm_memory_high_watermark", watermark)
			}
		})
	}
}

// effectiveSettingsQuery returns an Erlang expression that reads a node's effective settings, lists its
// users and checks their passwords. It is a single expression because each rabbitmqctl call starts an
// Erlang virtual machine.
func effectiveSettingsQuery(c *topology.Cluster) string {
	return fmt.Sprintf(`{net_kernel:get_net_ticktime(), `+
		`application:get_env(kernel, inet_dist_connect_options), `+
		`application:get_env(rabbit, heartbeat), application:get_env(rabbit, connection_max), `+
		`vm_memory_monitor:get_vm_memory_high_watermark(), `+
		`application:get_env(rabbit, queue_leader_locator), `+
		`lists:member(rabbitmq_prometheus, rabbit_plugins:active()), `+
		`application:get_env(rabbit, server_properties), `+
		`lists:sort([proplists:get_value(user, U) || U <- rabbit_auth_backend_internal:list_users()]), `+
		`element(1, rabbit_access_control:check_user_pass_login(<<"%s">>, base64:decode("%s"))), `+
		`element(1, rabbit_access_control:check_user_pass_login(<<"%s">>, <<"%s">>)), `+
		`whereis(prompt_election) =/= undefined, whereis(node_pulse) =/= undefined, `+
		`maps:get(wal_max_size_bytes, ra_system:fetch(quorum_queues)), `+
		`maps:get(wal_max_entries, ra_system:fetch(quorum_queues)), `+
		`application:get_env(rabbit, channel_max_per_node, infinity), `+
		`rabbit_registry:lookup_module(channel_interceptor, channel_reserve), `+
		`erlang:system_info(port_limit) >= %d, erlang:system_info(process_limit) >= %d}.`,
		c.Username, base64.StdEncoding.EncodeToString([]byte(sampleSecrets.AdminPassword)),
		topology.AgentUsername, sampleSecrets.AgentPassword(), c.ErlangPorts(), c.ErlangProcesses())
}

// wantEffectiveSettings returns the expected result of effectiveSettingsQuery, without white space, which
// bootedNode.run removes from the output.
func wantEffectiveSettings(c *topology.Cluster) string {
	// 60 s is Erlang's default net_ticktime. It applies unless the cluster's failure detection settings, which
	// DetectionOf returns, include a TCP user timeout.
	ticktime := 60
	options := "undefined"
	if d := render.DetectionOf(c); d.UserTimeout > 0 {
		ms := d.UserTimeout.Milliseconds()
		ticktime = int(d.NetTickTime.Seconds())
		// This is the socket option TCP_USER_TIMEOUT (protocol 6, option 18), as a little-endian 32-bit number.
		options = fmt.Sprintf("{ok,[{raw,6,18,<<%d,%d,0,0>>}]}", ms&0xff, ms>>8)
	}
	connections := "{ok,infinity}"
	if c.Series.RefusesConnections() {
		connections = fmt.Sprintf("{ok,%d}", c.ConnectionMax)
	}
	channels := "infinity"
	if c.Series.LimitsChannelsPerNode() {
		channels = strconv.Itoa(c.ChannelMax())
	}
	return fmt.Sprintf(`{%d,%s,{ok,%d},%s,%v,{ok,<<"balanced">>},true,`+
		`{ok,[{node,<<"%s">>},{delivery_limits,<<"explicit">>},{majority,<<"%s">>}]},`+
		`[<<"%s">>,<<"%s">>],ok,ok,%t,true,%d,%d,%s,{ok,channel_reserve},true,true}`,
		ticktime, options, c.HeartbeatSeconds, connections, c.MemoryHighWatermark, c.Nodes[0].NodeName(),
		c.Nodes[0].NodeName(), c.Username, topology.AgentUsername, render.DetectionOf(c).PromptElection,
		cmp.Or(c.WALSize(), topology.DefaultWALSize), c.WALEntries(), channels)
}

// dockerEngine is the Docker engine on which the tests run their containers.
type dockerEngine struct{ *engine.Client }

func newDocker(t *testing.T) dockerEngine {
	t.Helper()
	c, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return dockerEngine{c}
}

// checkHAProxyConf validates a configuration file with HAProxy, and treats warnings as errors.
func (d dockerEngine) checkHAProxyConf(t *testing.T, conf []byte) error {
	const path = "/tmp/haproxy.cfg"
	cert := testCertificate(t)
	result, err := d.Probe(t.Context(), topology.LocalHAProxyImage,
		[]string{"haproxy", "-dW", "-c", "-f", path},
		engine.File{Path: path, Content: string(conf)},
		engine.File{Path: topology.LoadBalancerCertificatePath, Content: cert.PEM()},
		engine.File{Path: topology.LoadBalancerAuthorityPath, Content: cert.Chain})
	if err != nil {
		return err
	}
	if result.ExitCode != 0 {
		return fmt.Errorf("haproxy -c: status %d: %s", result.ExitCode, result.Output())
	}
	return nil
}

// bootNode starts only the first node of a cluster, with the given files, and waits until it has booted. If
// the node fails to boot, the error contains its log.
func (d dockerEngine) bootNode(
	t *testing.T, image string, c *topology.Cluster, files map[string][]byte,
) (*bootedNode, error) {
	const start = `printf COOKIE >/var/lib/rabbitmq/.erlang.cookie &&
		chmod 400 /var/lib/rabbitmq/.erlang.cookie &&
		chown -R rabbitmq:rabbitmq /var/lib/rabbitmq && chmod 644 /run/warren/definitions.json &&
		exec setpriv --reuid=rabbitmq --regid=rabbitmq --init-groups rabbitmq-server`
	const scriptPath = "/tmp/startup.erl"
	scripts, err := erlang.ModulesScripts(render.ErlangModules(c, topology.SelfTest{}))
	require.NoError(t, err)
	upload := map[string][]byte{
		topology.DefinitionsPath: files["definitions.json"], scriptPath: []byte(scripts.Startup),
	}
	if c.HasTLS() {
		cert := testCertificate(t)
		upload[topology.CertificatePath] = []byte(cert.PEM())
		upload[topology.AuthorityPath] = []byte(cert.Chain)
	}
	if c.TLSClientAuthority != "" {
		upload[topology.ClientAuthorityPath] = []byte(c.TLSClientAuthority)
	}
	if c.TLSInterNode {
		authority := testCertificate(t)
		upload[topology.InterNodeOptionsPath] = files["inter_node_tls.config"]
		upload[topology.InterNodeAuthorityPath] = []byte(authority.Chain)
		upload[topology.InterNodePath] = peerCertificate(t, authority, c.Nodes[0].Name)
	}
	for _, name := range []string{"rabbitmq.conf", "advanced.config", "enabled_plugins"} {
		upload["/etc/rabbitmq/"+name] = files[name]
	}
	// The node's peers do not exist. Resolve their names to the loopback address so that connections fail
	// immediately, and limit peer discovery to one attempt.
	upload["/etc/rabbitmq/rabbitmq.conf"] = append(slices.Clone(files["rabbitmq.conf"]),
		"\ncluster_formation.discovery_retry_limit = 1\n"...)
	var peers []string
	for _, peer := range c.Nodes[1:] {
		peers = append(peers, peer.Name+":127.0.0.1")
	}
	id := d.start(t, &container.Config{
		Image:      image,
		Hostname:   c.Nodes[0].Name,
		Entrypoint: []string{"bash", "-c", start},
		Env: []string{
			"RABBITMQ_NODENAME=" + c.Nodes[0].NodeName(),
			"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=" + strings.TrimSpace(string(files["erlang-args"])) + " " +
				erlang.StartupArguments(scriptPath),
			"RABBITMQ_CTL_ERL_ARGS=" + render.ToolArgs(c),
		},
	}, &container.HostConfig{ExtraHosts: peers}, upload)

	checkStarted := func(context.Context) error {
		logs := d.logs(t, id)
		if strings.Contains(logs, startupMessage) {
			return nil
		}
		state, err := d.Inspect(t.Context(), id)
		if err != nil {
			return wait.Abort(err)
		}
		if !state.State.Running {
			return wait.Abort(fmt.Errorf("the node stopped with status %d: %s", state.State.ExitCode, logs))
		}
		return errors.New(logs)
	}
	if err := wait.Within(t.Context(), bootTimeout, time.Second, "the node to start",
		checkStarted); err != nil {
		return nil, err
	}
	return &bootedNode{d, id}, nil
}

// testCertificate returns a new self-signed CA certificate and its key.
func testCertificate(t *testing.T) certificate.Pair {
	t.Helper()
	pair, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	return pair
}

// peerCertificate issues an inter-node certificate, and returns it together with its key.
func peerCertificate(t *testing.T, authority certificate.Pair, name string) []byte {
	t.Helper()
	ca, err := certificate.ReadAuthority(authority)
	require.NoError(t, err)
	pair, err := ca.Issue(certificate.Subject{Name: name, AltNames: []string{name}, Peer: true}, "", time.Now())
	require.NoError(t, err)
	return []byte(pair.PEM())
}

// start creates and starts a container with the given files. The container is removed when the test ends.
func (d dockerEngine) start(
	t *testing.T, config *container.Config, host *container.HostConfig, files map[string][]byte,
) string {
	t.Helper()
	_, err := d.ImageInspect(t.Context(), config.Image)
	require.NoError(t, err, "the image is missing; run make images")
	var upload []engine.File
	for path, content := range files {
		upload = append(upload, engine.File{Path: path, Content: string(content)})
	}
	id, err := d.RunDetached(t.Context(), config, host, upload...)
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, d.Discard(t.Context(), id)) })
	return id
}

func (d dockerEngine) logs(t *testing.T, id string) string {
	t.Helper()
	logs, err := d.Logs(t.Context(), id, 0)
	require.NoError(t, err)
	return logs
}

// bootedNode is a running node.
type bootedNode struct {
	docker dockerEngine
	id     string
}

// eval evaluates an Erlang expression on the node. It retries, because rabbitmqctl may fail to reach the
// node on a busy machine.
func (n *bootedNode) eval(t *testing.T, expression string) (answer string) {
	t.Helper()
	tryEval := func(context.Context) error {
		answer = n.run(t, "rabbitmqctl", "--quiet", "eval", expression)
		// The error text has no spaces, because run removes all white space from the output.
		if strings.Contains(answer, "unabletoperformanoperationonnode") {
			return errors.New(answer)
		}
		return nil
	}
	require.NoError(t, wait.Within(t.Context(), bootTimeout, time.Second, "the node to respond", tryEval))
	return answer
}

// send sends a request to the node's management API as the agent's user, and returns the HTTP status.
func (n *bootedNode) send(t *testing.T, method, path, password, body string) string {
	t.Helper()
	// The script uses bash's /dev/tcp to send the request. Its arguments, $0 to $4, are the port, method,
	// path, credentials and body.
	const request = `exec 3<>/dev/tcp/127.0.0.1/"$0"
		printf '%s %s HTTP/1.0\r\nAuthorization: Basic %s\r\n' "$1" "$2" "$3" >&3
		printf 'Content-Type: application/json\r\nContent-Length: %s\r\n\r\n%s' "${#4}" "$4" >&3
		read -r _ status _ <&3 && echo "$status"`
	credentials := base64.StdEncoding.EncodeToString([]byte(topology.AgentUsername + ":" + password))
	port := strconv.Itoa(topology.ManagementPort)
	return n.run(t, "bash", "-c", request, port, method, path, credentials, body)
}

// run runs a command in the node's container, and returns its output with all white space removed.
func (n *bootedNode) run(t *testing.T, command ...string) string {
	t.Helper()
	result, err := n.docker.ExecWith(t.Context(), n.id, client.ExecCreateOptions{Cmd: command, User: "rabbitmq"})
	require.NoError(t, err)
	return strings.Join(strings.Fields(result.Output()), "")
}

// renderNodeFiles renders the files of the first node of a cluster.
func renderNodeFiles(t *testing.T, c *topology.Cluster) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for name, text := range renderAll(t, c) {
		files[name] = []byte(text)
	}
	return files
}

// readGoldenFiles returns the contents of all files in a directory, by file name.
func readGoldenFiles(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	files := map[string][]byte{}
	for _, entry := range entries {
		files[entry.Name()], err = os.ReadFile(filepath.Join(dir, entry.Name()))
		require.NoError(t, err)
	}
	return files
}
