//go:build cluster

package daytwo

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os/exec"
	"strings"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/testimage"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/traffic"
)

// TestRollingRestart changes a setting under traffic, which replaces the containers of all nodes one at a
// time.
//
//cluster:long
func TestRollingRestart(t *testing.T) {
	s := livestack.New(t, nil)
	testRollingRestart(t, s, openHealthy(t, s.MustUp()))
}

// The next three tests run the operations that change a cluster's nodes on each tested release series.
// TestRollingRestart covers the rolling restart of RabbitMQ 4.3.
//
//cluster:long
func TestOperationsOnRabbitMQ43(t *testing.T) {
	runOperations(t, testimage.Reference(), testReplace, testScale)
}

//cluster:long
func TestOperationsOnRabbitMQ40(t *testing.T) {
	runOperations(t, "warren/rabbitmq:4.0", testRollingRestart, testReplace, testScale)
}

//cluster:long
func TestOperationsOnRabbitMQ310(t *testing.T) {
	runOperations(t, "warren/rabbitmq:3.10", testRollingRestart, testReplace, testScale)
}

// operation changes a stack under traffic. It starts and ends with a healthy cluster of three nodes.
type operation func(*testing.T, *livestack.Stack, *cluster.Cluster)

// runOperations deploys a stack with an image, runs the operations on it in order, and destroys it.
func runOperations(t *testing.T, image string, operations ...operation) {
	s := livestack.New(t, map[string]any{"warren:image": image})
	c := openHealthy(t, s.MustUp())
	for _, run := range operations {
		run(t, s, c)
	}
	waitForLog := followLog(t, c.Nodes()[0].Container)
	s.Destroy()
	assert.NotContains(t, waitForLog(), "drain rabbit@", "no node is drained when the whole stack is destroyed")
}

// testRollingRestart changes the memory limit. Docker could apply that change to all running containers at
// once, so it is the setting that is most likely to bypass the rolling restart.
func testRollingRestart(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	underTraffic(t, c, "another memory limit", maxRestartGap, func() {
		s.Configure(map[string]any{"warren:memoryLimit": "640MiB"})
		// The eight replaced resources are three nodes, their three join jobs, the node template, and the job
		// that configures HAProxy, whose limit on connections follows the nodes' memory.
		requireUpReplaces(t, s, 8)
	})
	requireHealthy(t, c)
	inspected, err := c.Inspect(t.Context(), c.Nodes()[2].Container)
	require.NoError(t, err)
	assert.Equal(t, int64(640<<20), inspected.HostConfig.Memory)
}

// TestRollingRestartStopsAtAFailedNode checks that a rolling restart stops when the second node fails to
// start, and that the next deployment resumes from there.
//
//cluster:long
func TestRollingRestartStopsAtAFailedNode(t *testing.T) {
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	// The setting below names a certificate file that rabbit2 does not have, so that node refuses to start.
	// The temporary node would refuse too, so the validation is skipped.
	s.Pulumi.Workspace().SetEnvVar(topology.SkipValidationVariable, "1")
	const file = topology.DataPath + "/only-here.pem"
	for _, node := range []string{"rabbit1", "rabbit3"} {
		s.Run(node, "bash", "-c", "echo '"+selfSignedCertificate(t)+"' >"+file)
	}

	underTraffic(t, c, "a bad setting", maxRestartGap, func() {
		s.Configure(map[string]any{"warren:rabbitmqConf": "ssl_options.cacertfile = " + file})
		_, err := s.Up(t.Context())
		require.ErrorContains(t, err, "rabbit2 did not become a running member of the cluster")
		assert.ErrorContains(t, err, "cacertfile", "the error includes the node's log")
		assert.True(t, c.Serves(t.Context(), c.Nodes()[0]), "the first node serves")
		assert.True(t, c.Serves(t.Context(), c.Nodes()[2]), "the third node serves")

		s.Configure(map[string]any{"warren:rabbitmqConf": nil})
		// The six replaced resources are the node template, two nodes with their join jobs, and the reconcile job.
		requireUpReplaces(t, s, 6)
	})
	requireHealthy(t, c)
	s.Destroy()
}

// testReplace deletes a node's data under traffic, and checks that the node gets all of its replicas back.
func testReplace(t *testing.T, s *livestack.Stack, c *cluster.Cluster) {
	declareQuorumQueue(t, c, "replaced", 3)
	underTraffic(t, c, "a node is replaced", maxRestartGap, func() {
		removeNode(t, c, c.Nodes()[1])
		s.MustUp()
	})
	requireHealthy(t, c)
	requireReplicas(t, c, 3, "replaced")
}

// selfSignedCertificate returns a new self-signed certificate in PEM format.
func selfSignedCertificate(t *testing.T) string {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// TestUpgrade switches a stack to another image under traffic. The stack starts with an image that leaves
// the optional feature flags disabled, as they are after any upgrade. The reconcile job, which runs at the
// end of a deployment, must enable them.
//
//cluster:long
func TestUpgrade(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:image": imageWithoutFlags(t), "warren:series": testimage.Series().String(),
		"warren:monitoring": true,
	})
	start := time.Now()
	c := openHealthy(t, s.MustUp())
	log, err := c.Logs(t.Context(), (&topology.Cluster{Stack: s.Name}).ReconcileJobName(),
		start, time.Now())
	require.NoError(t, err)
	require.Contains(t, log, "enable the stable feature flags",
		"the reconcile job, not the image, must enable the flags")
	require.Empty(t, disabledFlags(t, c))
	awaitScrapes(t, c)
	upgradeStart := time.Now()
	underTraffic(t, c, "another image", maxRestartGap, func() {
		s.Configure(map[string]any{
			"warren:image": nil, "warren:series": nil, "warren:monitoring": map[string]any{"retention": "1d"},
		})
		// The ten replaced resources are the image, the node template, three nodes, three join jobs, the reconcile
		// job and Prometheus.
		requireUpReplaces(t, s, 10)
	})
	requireHealthy(t, c)
	requireMonitoringIntact(t, c, upgradeStart)
	assert.Empty(t, disabledFlags(t, c))
	s.Destroy()
}

// imageWithoutFlags builds an image whose new clusters enable only the feature flags that RabbitMQ
// requires.
func imageWithoutFlags(t *testing.T) string {
	t.Helper()
	return derivedImage(t, "ENV RABBITMQ_FEATURE_FLAGS=")
}

// derivedImage builds an image by applying a Dockerfile instruction to the local RabbitMQ image.
func derivedImage(t *testing.T, instruction string) string {
	t.Helper()
	// The name and the label are unique, because another test may use such an image at the same time.
	id := strings.ToLower(rand.Text())
	name := "warren/rabbitmq:test-derived-" + id
	build := exec.CommandContext(t.Context(), "docker", "build", "--quiet", "--tag", name, "-")
	dockerfile := "FROM " + testimage.Reference() + "\n" + instruction + "\nLABEL test=" + id + "\n"
	build.Stdin = strings.NewReader(dockerfile)
	output, err := build.CombinedOutput()
	require.NoError(t, err, string(output))
	t.Cleanup(func() {
		assert.NoError(t, exec.CommandContext(context.WithoutCancel(t.Context()), "docker", "image", "rm",
			name).Run())
	})
	return name
}

// disabledFlags returns the stable feature flags that are disabled in a cluster.
func disabledFlags(t *testing.T, c *cluster.Cluster) []string {
	t.Helper()
	var disabled []string
	require.NoError(t, c.QueryAnyNode(t.Context(), func(api *rabbithole.Client) error {
		flags, err := api.ListFeatureFlags()
		disabled = nil
		for _, flag := range flags {
			if flag.State == rabbithole.StateDisabled && flag.Stability == rabbithole.StabilityStable {
				disabled = append(disabled, flag.Name)
			}
		}
		return err
	}))
	return disabled
}

// testScale scales a stack from three nodes to five and back. One of the nodes is dead when it is removed.
func testScale(t *testing.T, s *livestack.Stack, threeNodes *cluster.Cluster) {
	const messages = 100
	declareQuorumQueue(t, threeNodes, "asks-for-five", 5)
	declareQuorumQueue(t, threeNodes, "asks-for-three", 3)
	started := startTimes(t, threeNodes)

	underTraffic(t, threeNodes, "three to five to three", maxScaleGap, func() {
		s.Configure(map[string]any{"warren:nodes": 5})
		fiveNodes := openHealthy(t, s.MustUp())
		requireMembers(t, fiveNodes, "asks-for-five", 5)
		requireMembers(t, fiveNodes, "asks-for-three", 3)
		declareQuorumQueue(t, fiveNodes, "led-by-one-that-leaves", 3)
		stream := traffic.Queue{
			Name: "stream-on-one-that-leaves", Type: topology.StreamQueue, Node: "rabbit@rabbit5",
		}
		require.NoError(t, stream.Declare(t.Context(), fiveNodes))
		// While its only replica moves, this queue has two voters, and needs both of them for a majority.
		single := traffic.Queue{Name: "asks-for-one", Type: "quorum", Replicas: 1, Node: "rabbit@rabbit4"}
		require.NoError(t, single.Declare(t.Context(), fiveNodes))
		publishMany(t, fiveNodes, single.Name, messages, 1<<10)
		requireMembers(t, fiveNodes, single.Name, 1)
		declared, err := fiveNodes.Queue(t.Context(), traffic.VHost, single.Name)
		require.NoError(t, err)
		require.Equal(t, []string{single.Node}, declared.Members)

		t.Log("a node with the only copy of a queue cannot be removed, and nothing is changed")
		classic := traffic.Queue{Name: "lives-alone", Type: "classic", Node: "rabbit@rabbit4"}
		require.NoError(t, classic.Declare(t.Context(), fiveNodes))
		publish(t, fiveNodes, classic.Name)
		s.Configure(map[string]any{"warren:nodes": 3})
		_, err = s.Up(t.Context())
		require.ErrorContains(t, err, "rabbit@rabbit4 cannot leave the cluster: it has the only copy of")
		assert.ErrorContains(t, err, "lives-alone")
		servers, err := fiveNodes.Servers(t.Context())
		require.NoError(t, err)
		assert.Contains(t, serverNames(servers), "rabbit5")
		require.NoError(t, classic.Delete(t.Context(), fiveNodes))

		deadNode, err := fiveNodes.Node("rabbit5")
		require.NoError(t, err)
		require.NoError(t, fiveNodes.Kill(t.Context(), deadNode.Container))
		waitForLog := followLog(t, fiveNodes.Nodes()[3].Container)
		s.MustUp()
		assert.NotRegexp(t, `msg="?repairing`, waitForLog(), "the agent of a leaving node repairs nothing")
	})
	requireHealthy(t, threeNodes)
	for _, queue := range []string{
		"asks-for-five", "asks-for-three", "led-by-one-that-leaves", "stream-on-one-that-leaves",
	} {
		requireMembers(t, threeNodes, queue, 3)
	}
	requireMembers(t, threeNodes, "asks-for-one", 1)
	requireMessages(t, threeNodes, "asks-for-one", messages)
	require.NoError(t, traffic.Queue{Name: "asks-for-one"}.Delete(t.Context(), threeNodes))
	requireNoTrace(t, s, threeNodes, "rabbit4", "rabbit5")
	assert.Equal(t, started, startTimes(t, threeNodes), "no node that stayed was restarted")
	livetest.AssertNoRepairs(t, threeNodes)
}

// followLog starts collecting the lines that a container logs from now on, in the background. The returned
// function waits for the container to exit, and returns those lines.
func followLog(t *testing.T, name string) (waitForLog func() string) {
	t.Helper()
	var log bytes.Buffer
	logs := exec.CommandContext(t.Context(), "docker", "logs", "--follow", "--tail", "0", name)
	logs.Stdout = &log
	logs.Stderr = &log
	require.NoError(t, logs.Start())
	return func() string {
		require.NoError(t, logs.Wait())
		return log.String()
	}
}

// startTimes returns the start time of each node's container.
func startTimes(t *testing.T, c *cluster.Cluster) []string {
	t.Helper()
	var times []string
	for _, node := range c.Nodes() {
		inspected, err := c.Inspect(t.Context(), node.Container)
		require.NoError(t, err)
		times = append(times, inspected.State.StartedAt)
	}
	return times
}

func serverNames(servers []cluster.Server) []string {
	var names []string
	for _, server := range servers {
		names = append(names, server.Name)
	}
	return names
}

// publish publishes one message to a queue, and waits for its confirm.
func publish(t *testing.T, c *cluster.Cluster, queue string) {
	t.Helper()
	publishMany(t, c, queue, 1, 1)
}

// publishMany publishes count messages of size bytes to a queue, and waits for their confirms.
func publishMany(t *testing.T, c *cluster.Cluster, queue string, count, size int) {
	t.Helper()
	producer, err := clients.NewProducer(c.Outputs().AMQPURLs)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), settleTimeout)
	defer cancel()
	body := bytes.Repeat([]byte("x"), size)
	var confirmations []*clients.Confirmation
	for range count {
		confirmation, err := producer.PublishAsync(ctx, clients.Message{RoutingKey: queue, Body: body})
		require.NoError(t, err)
		confirmations = append(confirmations, confirmation)
	}
	for _, confirmation := range confirmations {
		require.NoError(t, confirmation.Wait(ctx))
	}
	require.NoError(t, producer.Close(ctx))
}
