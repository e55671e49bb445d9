//go:build cluster

package compare

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
)

const (
	localhost = "127.0.0.1"

	applicationUser     = "shop"
	applicationPassword = "s3cret"
)

// protocolPlugins are the plugins that the test applications in patterns_test.go need.
var protocolPlugins = []string{"rabbitmq_consistent_hash_exchange", "rabbitmq_mqtt", "rabbitmq_stream"}

// broker contains the connection details of a stack, or of the old cluster in a migration.
type broker struct {
	amqpPort, managementPort, mqttPort, streamPort int
	administrator, password                        string
	// container is the name of a node's container.
	container string
	// isRabbitMQ3 is true for RabbitMQ 3.x, which does not support all the messaging patterns in
	// patterns_test.go.
	isRabbitMQ3 bool
}

func address(port int) string { return net.JoinHostPort(localhost, strconv.Itoa(port)) }

func (b broker) amqpURL(vhost string) string {
	return fmt.Sprintf("amqp://%s:%s@%s/%s", applicationUser, applicationPassword, address(b.amqpPort), vhost)
}

// openChannel opens a connection as the application's user, and a channel on that connection.
func (b broker) openChannel(vhost string) (channel *amqp.Channel, disconnect func(), err error) {
	connection, err := amqp.DialConfig(b.amqpURL(vhost), amqp.Config{Heartbeat: time.Minute})
	if err != nil {
		return nil, nil, err
	}
	closeConnection := func() { _ = connection.CloseDeadline(time.Now().Add(time.Minute)) }
	channel, err = connection.Channel()
	if err != nil {
		closeConnection()
		return nil, nil, err
	}
	return channel, func() {
		_ = channel.Close() // This waits until the broker has processed the acknowledgements.
		closeConnection()
	}, nil
}

func (b broker) withChannel(vhost string, use func(*amqp.Channel) error) error {
	channel, disconnect, err := b.openChannel(vhost)
	if err != nil {
		return err
	}
	defer disconnect()
	return use(channel)
}

// readyCount returns the number of messages that are ready for delivery in a queue.
func (b broker) readyCount(vhost, queue string) (int, error) {
	var info amqp.Queue
	err := b.withChannel(vhost, func(channel *amqp.Channel) (err error) {
		info, err = channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err
	})
	return info.Messages, err
}

// request calls the management API. If result is not nil, the response is decoded into it. Deleting an
// object that does not exist is not an error.
func (b broker) request(ctx context.Context, method, path string, body, result any) error {
	var content []byte
	if body != nil {
		var err error
		content, err = json.Marshal(body)
		if err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://"+address(b.managementPort)+"/api/"+path,
		bytes.NewReader(content))
	if err != nil {
		return err
	}
	request.SetBasicAuth(b.administrator, b.password)
	request.Header.Set("Content-Type", "application/json")
	request.Close = true // Do not reuse connections, because nodes restart during the tests.
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	content, err = io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case method == http.MethodDelete && response.StatusCode == http.StatusNotFound:
		return nil
	case response.StatusCode >= http.StatusBadRequest:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, content)
	case result != nil:
		return json.Unmarshal(content, result)
	}
	return nil
}

func (b broker) addApplicationUser(t *testing.T) {
	t.Helper()
	require.NoError(t, b.request(t.Context(), http.MethodPut, "users/"+applicationUser,
		map[string]any{"password": applicationPassword, "tags": ""}, nil))
}

// addVHost creates a virtual host in which the application's user has full permissions.
func (b broker) addVHost(t *testing.T, vhost string) {
	t.Helper()
	require.NoError(t, b.request(t.Context(), http.MethodPut, "vhosts/"+vhost, map[string]any{}, nil))
	require.NoError(t, b.request(t.Context(), http.MethodPut, "permissions/"+vhost+"/"+applicationUser,
		map[string]any{"configure": ".*", "write": ".*", "read": ".*"}, nil))
}

// docker runs the docker command and returns its output.
func docker(t *testing.T, args ...string) string {
	t.Helper()
	output, err := exec.Command("docker", args...).CombinedOutput()
	require.NoError(t, err, "docker %s: %s", args[0], output)
	return strings.TrimSpace(string(output))
}

// stack is a running stack in a project that was created with `warren init`.
type stack struct {
	broker
	livestack.Workstation
	name    string
	outputs topology.Outputs
	// messageDelay is the TTL of the messages that the tests delay. It is scaled to the speed of this machine,
	// so that these messages have not yet expired when a warren command starts to move them.
	messageDelay time.Duration
}

// newStack deploys a stack of three nodes. Its clients connect to the first node.
func newStack(t *testing.T) *stack {
	t.Helper()
	s := &stack{Workstation: livestack.NewWorkstation(t), name: livestack.NewName()}
	livestack.CleanUp(t, func() { assert.NoError(t, s.removeFromEngine()) })
	s.mustRun(t, "init", s.name, "--image", testimage.Reference(),
		"--haproxy-image", topology.LocalHAProxyImage)

	ports, err := json.Marshal(livestack.FreePorts(t))
	require.NoError(t, err)
	settings := []string{"warren:nodes: 3", "warren:ports: " + string(ports),
		"warren:plugins: [rabbitmq_shovel_management, " + strings.Join(protocolPlugins, ", ") + "]"}
	file := filepath.Join(s.Dir, "Pulumi."+s.name+".yaml")
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Contains(t, string(content), "warren:nodes: 3")
	content = bytes.Replace(content, []byte("warren:nodes: 3"), []byte(strings.Join(settings, "\n  ")), 1)
	require.NoError(t, os.WriteFile(file, content, 0o600))

	// A deployment, like most of the warren commands in these tests, spends most of its time booting nodes.
	// Its duration is therefore a good estimate of how long those commands take on this machine.
	startedAt := time.Now()
	s.mustRun(t, "up")
	s.messageDelay = max(30*time.Second, time.Since(startedAt)*3/2).Round(time.Second)
	t.Logf("Messages are delayed by %s.", s.messageDelay)

	require.NoError(t, json.Unmarshal([]byte(s.mustRun(t, "output", "--json")), &s.outputs))
	node := s.outputs.Nodes[0]
	s.broker = broker{
		amqpPort: node.AMQPPort, managementPort: node.ManagementPort, container: node.Container,
		mqttPort: s.outputs.ProtocolPorts["mqtt"][0], streamPort: s.outputs.LoadBalancer.ProtocolPorts["stream"],
		administrator: s.outputs.Username, password: s.outputs.Password,
	}
	s.addApplicationUser(t)
	return s
}

// run runs warren in the project directory and returns its combined output.
func (s *stack) run(t *testing.T, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, filepath.Join(s.Bin, "warren"), args...)
	command.Dir = s.Dir
	command.Env = s.Env
	command.WaitDelay = time.Minute
	startedAt := time.Now()
	output, err := command.CombinedOutput()
	line := "warren " + strings.Join(args, " ")
	if args[0] != "output" { // `warren output` prints passwords.
		t.Logf("%s (%.0f s, %s)\n%s", line, time.Since(startedAt).Seconds(), command.ProcessState, output)
	}
	if err != nil {
		return string(output), fmt.Errorf("%s: %w", line, err)
	}
	return string(output), nil
}

func (s *stack) mustRun(t *testing.T, args ...string) string {
	t.Helper()
	output, err := s.run(t, args...)
	require.NoError(t, err)
	return output
}

func (s *stack) removeFromEngine() error {
	client, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer client.Close()
	return client.RemoveStack(context.Background(), s.name)
}

// destroy removes the stack's containers and volumes, its project and its state.
func (s *stack) destroy(t *testing.T) {
	t.Helper()
	require.NoError(t, s.removeFromEngine())
	require.NoError(t, os.RemoveAll(filepath.Join(s.Home, ".warren")))
	s.Dir = t.TempDir()
}

// archiveArgs returns the arguments for a command that writes or reads the stack's backup archive.
func (s *stack) archiveArgs(command string, flags ...string) []string {
	return append([]string{command, filepath.Join(s.Home, "archive"), "--key", filepath.Join(s.Home, "key")},
		flags...)
}

// oldCluster is a plain RabbitMQ node from which a stack migrates.
type oldCluster struct {
	broker
	stack *stack
}

// newOldCluster starts a node of the given RabbitMQ release series, such as "3.10", in the stack's network.
func newOldCluster(t *testing.T, s *stack, series string) oldCluster {
	t.Helper()
	old := oldCluster{stack: s, broker: broker{
		administrator: "operator", password: "0ld-s3cret", container: "old-" + s.name,
		isRabbitMQ3: strings.HasPrefix(series, "3."),
	}}
	s.Env = append(s.Env, "WARREN_FROM_PASSWORD="+old.password)
	ports := map[string]*int{
		"5672": &old.amqpPort, "15672": &old.managementPort, "1883": &old.mqttPort, "5552": &old.streamPort,
	}
	create := []string{"create", "--name", old.container, "--hostname", "old", "--network", s.outputs.Network}
	for port := range ports {
		create = append(create, "--publish", localhost+"::"+port)
	}
	docker(t, append(create, "warren/rabbitmq:"+series)...)
	livestack.CleanUp(t, func() {
		assert.NoError(t, exec.Command("docker", "rm", "--force", "--volumes", old.container).Run())
	})
	for name, content := range map[string]string{
		"enabled_plugins": "[rabbitmq_management," + strings.Join(protocolPlugins, ",") + "].\n",
		"rabbitmq.conf":   fmt.Sprintf("default_user = %s\ndefault_pass = %s\n", old.administrator, old.password),
	} {
		file := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(file, []byte(content), 0o644))
		docker(t, "cp", file, old.container+":/etc/rabbitmq/"+name)
	}
	docker(t, "start", old.container)
	for containerPort, published := range ports {
		_, port, err := net.SplitHostPort(docker(t, "port", old.container, containerPort))
		require.NoError(t, err)
		*published, err = strconv.Atoi(port)
		require.NoError(t, err)
	}
	require.NoError(t, wait.Within(t.Context(), 10*time.Minute, time.Second, "the old cluster to start",
		func(context.Context) error {
			if !strings.Contains(docker(t, "logs", old.container), "Server startup complete") {
				return fmt.Errorf("%s is booting", old.container)
			}
			return nil
		}))
	old.addApplicationUser(t)
	return old
}

// migrate runs a step of `warren migrate`.
func (old oldCluster) migrate(t *testing.T, args ...string) (string, error) {
	args = append([]string{"migrate"}, args...)
	return old.stack.run(t, append(args, "--from", "http://"+old.administrator+"@"+address(old.managementPort),
		"--amqp", "amqp://"+old.container+":5672")...)
}

// migrateEventually retries a step until it succeeds. It is for steps that depend on the statistics of both
// clusters, which lag by several seconds.
func (old oldCluster) migrateEventually(t *testing.T, args ...string) error {
	return wait.Until(withTimeout(t, 3*old.stack.messageDelay), 5*time.Second, "migrate "+args[0],
		func(context.Context) error {
			_, err := old.migrate(t, args...)
			return err
		})
}

func withTimeout(t *testing.T, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}
