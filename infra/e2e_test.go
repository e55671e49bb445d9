//go:build cluster

package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"
	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/test/pulumitest"
	"warren/topology"
)

// settleTime is how long the test waits after a deployment for HAProxy's health checks and the management
// API's statistics to reflect it.
const settleTime = 5 * time.Minute

// reloadGracePeriod is how long the test waits after a reload of HAProxy before it uses an existing
// connection again. It exceeds the 30 seconds after which proxies typically close the connections from
// before a reload.
const reloadGracePeriod = 45 * time.Second

// TestClusterLifecycle deploys a cluster, changes it, repairs it and destroys it.
//
//cluster:long
func TestClusterLifecycle(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:pluginFiles": []string{pulumitest.PluginArchive(t, "our_plugin-1.ez", "our_plugin", "1")},
		"warren:plugins":     []string{"our_plugin"},
	})
	out := s.MustUp().AsAdministrator()

	t.Log("every node runs, HAProxy has every server up, and both protocols work")
	requireNodesRunning(t, out)
	requireServersUp(t, out)
	status, _ := httpGet(t.Context(), out.ManagementURL+"/api/overview", out.Username, out.Password)
	assert.Equal(t, 200, status)
	status, _ = httpGet(t.Context(), out.ManagementURL+"/api/overview", "guest", "guest")
	assert.Equal(t, 401, status)
	for _, url := range append([]string{out.AMQPURL}, out.AMQPURLs...) {
		requireAMQP(t, url)
	}
	requireNoSecrets(t, s, out.Password, out.StatsPassword)
	s.Run("rabbit3", "rabbitmqctl", "eval", "true = lists:member(our_plugin, rabbit_plugins:active()).")

	t.Log("the jobs have exited")
	running, err := s.Docker.Running(t.Context(), engine.OfStack(s.Cluster))
	require.NoError(t, err)
	assert.Len(t, running, 4, "three nodes and HAProxy")

	t.Log("a second deployment changes nothing")
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, mapKeys(*result.Summary.ResourceChanges))

	t.Log("a new load balancer configuration does not replace HAProxy, and does not close or refuse connections")
	connection, err := amqp.Dial(out.AMQPURL)
	require.NoError(t, err)
	defer connection.Close()
	failures := collectFailures(t, 5*time.Millisecond,
		func() error { return probeAMQP(out.LoadBalancer.AMQPPort) })
	// The statistics password is part of HAProxy's configuration, so changing it causes a reload.
	newPassword := auto.ConfigValue{Value: "another", Secret: true}
	require.NoError(t, s.Pulumi.SetConfig(t.Context(), "warren:statsPassword", newPassword))
	result, err = s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, (*result.Summary.ResourceChanges)["replace"], "only the config job may be replaced")
	_, err = connection.Channel()
	assert.NoError(t, err, "an existing connection must stay open")
	assert.Empty(t, failures(), "new connections must succeed throughout the reload")
	requireAMQP(t, out.AMQPURL)
	out.StatsPassword = "another"
	requireServersUp(t, out)
	require.NoError(t, wait.Sleep(t.Context(), reloadGracePeriod))
	_, err = connection.Channel()
	assert.NoError(t, err, "an existing connection must stay open long after the reload")

	t.Log("a node that was reset manually rejoins its cluster")
	s.Run("rabbit2", "rabbitmqctl", "stop_app")
	s.Run("rabbit2", "rabbitmqctl", "reset")
	s.Run("rabbit2", "rabbitmqctl", "start_app")
	s.MustUp()
	requireNodesRunning(t, out)

	t.Log("destroying the stack leaves nothing behind")
	s.Destroy()
	s.AssertNothingLeft()
}

// All problems must be reported together, before anything is created.
func TestProblemsAreReportedBeforeDeploying(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	port := listener.Addr().(*net.TCPAddr).Port

	for name, tc := range map[string]struct {
		config map[string]any
		want   []string
	}{
		"invalid settings": {
			map[string]any{"warren:nodes": "none", "warren:partitionHandling": "hope", "warren:imgae": "rabbitmq:4.3"},
			[]string{"3 mistakes", "warren:nodes", "warren:partitionHandling", "warren:imgae"},
		},
		"unsuitable machine": {
			map[string]any{
				"warren:image": "localhost:1/rabbitmq:4.3", "warren:haproxyImage": "warren/haproxy:0.1",
				"warren:memoryLimit": "4TiB", "warren:diskFreeLimit": "4000TB",
				"warren:nodes": []map[string]any{{"name": "a", "amqpPort": port}, {"name": "b"}, {"name": "c"}},
			},
			[]string{"localhost:1/rabbitmq:4.3 cannot be pulled", "run `warren images",
				"warren:memoryLimit", "warren:diskFreeLimit",
				"port " + strconv.Itoa(port) + " (a, AMQP) cannot be used: another process listens there"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := livestack.New(t, tc.config)
			_, err := s.Up(t.Context())
			for _, text := range tc.want {
				assert.ErrorContains(t, err, text)
			}
			s.AssertNothingLeft()
		})
	}
	t.Run("no engine", func(t *testing.T) {
		s := livestack.New(t, nil)
		s.Pulumi.Workspace().SetEnvVar("DOCKER_HOST", "unix:///no/such/engine")
		_, err := s.Up(t.Context())
		assert.ErrorContains(t, err, "no Docker engine answers at unix:///no/such/engine")
	})
}

// eventually waits until check returns nil. The description appears in the failure message.
func eventually(t *testing.T, description string, check func(ctx context.Context) error) {
	t.Helper()
	require.NoError(t, wait.Within(t.Context(), settleTime, 250*time.Millisecond, description, check))
}

// requireNodesRunning waits until the cluster consists of exactly the stack's nodes, and all of them are
// running.
func requireNodesRunning(t *testing.T, out topology.Outputs) {
	t.Helper()
	eventually(t, "all nodes to run", func(ctx context.Context) error {
		status, body := httpGet(ctx, out.ManagementURL+"/api/nodes", out.Username, out.Password)
		if status != 200 {
			return fmt.Errorf("the management API returned status %d", status)
		}
		var nodes []struct {
			Name    string `json:"name"`
			Running bool   `json:"running"`
		}
		if err := json.Unmarshal(body, &nodes); err != nil {
			return err
		}
		running := 0
		for _, n := range nodes {
			if n.Running {
				running++
			}
		}
		if want := len(out.Nodes); running != want || len(nodes) != want {
			return fmt.Errorf("%d of %d nodes are running: %s", running, len(nodes), body)
		}
		return nil
	})
}

// requireServersUp waits until HAProxy reports every server of every backend as up.
func requireServersUp(t *testing.T, out topology.Outputs) {
	t.Helper()
	eventually(t, "HAProxy to find all servers up", func(ctx context.Context) error {
		status, body := httpGet(ctx, out.StatsURL+";csv", out.Username, out.StatsPassword)
		if status != 200 {
			return fmt.Errorf("the statistics page returned status %d", status)
		}
		rows, err := csv.NewReader(bytes.NewReader(body)).ReadAll()
		if err != nil {
			return err
		}
		servers := 0
		for _, row := range rows {
			// Column 17 of HAProxy's statistics is the status.
			proxy, server, state := row[0], row[1], row[17]
			if server == "FRONTEND" || server == "BACKEND" || strings.HasPrefix(proxy, "#") {
				continue
			}
			servers++
			if state != "UP" {
				return fmt.Errorf("server %s of %s is %s", server, proxy, state)
			}
		}
		// Every node must be a server in two backends: one for AMQP and one for the management API.
		if servers < 2*len(out.Nodes) {
			return fmt.Errorf("there are only %d servers for AMQP and management", servers)
		}
		return nil
	})
}

// requireAMQP requires that a connection and a channel can be opened.
func requireAMQP(t *testing.T, url string) {
	t.Helper()
	connection, err := amqp.DialConfig(url, amqp.Config{Dial: amqp.DefaultDial(5 * time.Second)})
	require.NoError(t, err)
	defer connection.Close()
	_, err = connection.Channel()
	require.NoError(t, err)
}

// requireNoSecrets requires that no secret appears in the `docker inspect` output of the stack's
// containers.
func requireNoSecrets(t *testing.T, s *livestack.Stack, secrets ...string) {
	t.Helper()
	containers, _, _ := s.DockerObjects(t.Context())
	// There are at least nine: three nodes, three join jobs, HAProxy, its config job and the reconcile job.
	require.GreaterOrEqual(t, len(containers), 9)
	for _, name := range containers {
		inspected, err := s.Docker.ContainerInspect(t.Context(), name,
			client.ContainerInspectOptions{})
		require.NoError(t, err)
		for _, secret := range secrets {
			require.NotEmpty(t, secret)
			assert.NotContains(t, string(inspected.Raw), secret, name)
		}
		assert.NotContains(t, strings.ToLower(string(inspected.Raw)), "erlang_cookie", name)
	}
}

// countAccepting returns a function that counts the ports on which a node accepts AMQP clients.
func countAccepting(ports ...int) func(context.Context) (int, error) {
	return func(context.Context) (int, error) {
		n := 0
		for _, port := range ports {
			if probeAMQP(port) == nil {
				n++
			}
		}
		return n, nil
	}
}

// collectFailures calls try repeatedly until the returned function is called. That function returns the
// time and error of each failed attempt.
func collectFailures(t *testing.T, interval time.Duration, try func() error) (failures func() []string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan []string, 1)
	go func() {
		var messages []string
		for start := time.Now(); wait.Sleep(ctx, interval) == nil; start = time.Now() {
			if err := try(); err != nil {
				messages = append(messages, fmt.Sprintf("%s, after %v: %v",
					start.Format(time.TimeOnly), time.Since(start).Round(time.Millisecond), err))
			}
		}
		done <- messages
	}()
	return func() []string {
		stop()
		return <-done
	}
}

// probeAMQP sends the AMQP protocol header to a local port, and returns an error if no node responds.
func probeAMQP(port int) error {
	// A node on a busy machine may respond late. If the node is down, the connection is refused immediately.
	const timeout = 10 * time.Second
	c, err := net.DialTimeout("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), timeout)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := c.Write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1))
	return err
}

// httpGet sends an HTTP GET request with basic authentication, and returns the status and the body. The
// status is 0 if there is no response.
func httpGet(ctx context.Context, url, user, password string) (int, []byte) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil
	}
	request.SetBasicAuth(user, password)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil
	}
	defer response.Body.Close()
	var body bytes.Buffer
	if _, err := io.Copy(&body, response.Body); err != nil {
		return 0, nil
	}
	return response.StatusCode, body.Bytes()
}

func mapKeys[V any](m map[string]V) []string { return slices.Collect(maps.Keys(m)) }
