//go:build cluster

package hosts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/lab/hosts"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

const (
	// recoveryStallTimeout is how long the recovery of a host may go without making progress.
	recoveryStallTimeout = 3 * time.Minute
	// detectionTimeout is how long the other hosts may take to detect the loss of a host, even on a busy
	// machine.
	detectionTimeout = 2 * time.Minute
	// portReleaseTimeout is how long the engine may take to stop the container of a killed port check.
	portReleaseTimeout = 15 * time.Second
)

// newLab starts a lab, which is a set of simulated hosts on this machine, and loads the images that a stack
// needs. It also returns the hosts as a value for warren:hosts. If SSH is installed, one of the hosts is
// reached over SSH.
func newLab(t *testing.T, name string, count int) (*hosts.Lab, []topology.Host) {
	t.Helper()
	l := labtest.Start(t, name, count)
	require.NoError(t, l.Load(t.Context(), testimage.Reference(), topology.LocalHAProxyImage))
	hosts := make([]topology.Host, len(l.Hosts))
	for i, h := range l.Hosts {
		hosts[i] = topology.Host{
			Name: h.Name, Engine: h.Engine, Address: h.Address.String(), Zone: string(rune('a' + i)),
		}
	}
	if l.Key != "" {
		hosts[1].Engine = l.Hosts[1].SSH
		hosts[1].SSHOptions = l.SSHOptions()
	}
	return l, hosts
}

// leftovers lists the containers, volumes and networks that a stack has on the hosts.
func leftovers(t *testing.T, hosts []topology.Host, stack string) []string {
	t.Helper()
	filter := engine.OfStack(stack)
	var names []string
	for _, h := range hosts {
		docker := connectToHost(t, h)
		containers, err := docker.Containers(t.Context(), filter)
		require.NoError(t, err)
		volumes, err := docker.Volumes(t.Context(), filter)
		require.NoError(t, err)
		networks, err := docker.Networks(t.Context(), filter)
		require.NoError(t, err)
		for _, c := range containers {
			names = append(names, h.Name+c.Names[0])
		}
		for _, v := range volumes {
			names = append(names, h.Name+"/"+v.Name)
		}
		for _, n := range networks {
			names = append(names, h.Name+"/"+n.Name)
		}
	}
	return names
}

// requireStreams requires that streams replicate between hosts, which they do over ports of their own. A
// confirm proves that this works, because a stream only confirms a message once a majority of its replicas
// has it.
func requireStreams(t *testing.T, outputs topology.Outputs) {
	t.Helper()
	for i, url := range outputs.AMQPURLs {
		require.NoError(t, publishConfirmedTo(t.Context(), url, fmt.Sprint("stream-", i), "stream"))
	}
}

// publishConfirmed publishes a message to the test's quorum queue through an endpoint, and waits for the
// confirm.
func publishConfirmed(ctx context.Context, url string) error {
	return publishConfirmedTo(ctx, url, replicatedQueue, "quorum")
}

// publishConfirmedTo is like publishConfirmed for any queue or stream.
func publishConfirmedTo(ctx context.Context, url, queue, kind string) error {
	connection, err := amqp.DialConfig(url, amqp.Config{Dial: amqp.DefaultDial(5 * time.Second)})
	if err != nil {
		return err
	}
	defer connection.Close()
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	if err := channel.Confirm(false); err != nil {
		return err
	}
	_, err = channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": kind})
	if err != nil {
		return err
	}
	deferred, err := channel.PublishWithDeferredConfirmWithContext(ctx, "", queue, true, false,
		amqp.Publishing{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	acknowledged, err := deferred.WaitContext(ctx)
	if err != nil {
		return err
	}
	if !acknowledged {
		return errors.New("the message was rejected")
	}
	return nil
}

// TestAStackOnThreeHosts deploys a stack and checks that a second deployment changes nothing. It then
// powers a host off and on again, replaces that host with a fourth host, and destroys the stack.
//
//cluster:long
func TestAStackOnThreeHosts(t *testing.T) {
	l, hosts := newLab(t, "three", 4)
	spare := hosts[3]
	spare.Zone = hosts[2].Zone
	s := livestack.New(t, map[string]any{"warren:hosts": hosts[:3], "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	s.UpExpectingNoChanges()
	assert.Equal(t, []string{"h1", "h2", "h3"}, nodeHosts(c))
	status, err := doctor.Observe(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, failures(status))
	outputs := c.Outputs()
	// By default, two of the three hosts run a load balancer.
	require.Len(t, outputs.BalancedAMQPURLs, 2)
	for _, url := range slices.Concat(outputs.BalancedAMQPURLs, outputs.AMQPURLs) {
		require.NoError(t, publishConfirmed(t.Context(), url))
	}
	requireStreams(t, outputs)
	// The host that is powered off runs a node, but neither a load balancer nor the reconcile job.
	lost := l.Hosts[2]

	t.Run("a host is lost and comes back", func(t *testing.T) {
		require.NoError(t, l.PowerOff(t.Context(), lost))
		for _, url := range slices.Concat(outputs.BalancedAMQPURLs, outputs.AMQPURLs[:2]) {
			require.NoError(t, wait.Within(t.Context(), detectionTimeout, time.Second, "a confirm without host h3",
				func(ctx context.Context) error { return publishConfirmed(ctx, url) }))
		}
		status, err := doctor.Observe(t.Context(), c)
		require.NoError(t, err, "an unreachable host must not prevent observing the others")
		assert.Equal(t, cluster.StateUnreachable, status.Nodes[2].State)
		assert.True(t, status.Nodes[0].AMQP && status.Nodes[1].AMQP)

		// A deployment that changes nothing succeeds while h3 is down, even with a plain `pulumi up`. Its only
		// update gives the Docker provider of h3 a placeholder address.
		before := nodeContainerIDs(t, c, "h1", "h2")
		result, err := s.Up(t.Context())
		require.NoError(t, err)
		changes := *result.Summary.ResourceChanges
		assert.Equal(t, map[string]int{"update": 1, "same": changes["same"]}, changes)
		// Any change that would restart a node must be refused while h3 is down.
		_, err = s.Pulumi.Up(t.Context(), optup.Replace([]string{"**Container::rabbit1"}))
		require.ErrorContains(t, err, "would be restarted")
		s.Configure(map[string]any{"warren:heartbeatSeconds": 17})
		_, err = s.Up(t.Context())
		require.ErrorContains(t, err, "would be restarted")
		_, err = s.Pulumi.Preview(t.Context())
		require.ErrorContains(t, err, "would be restarted")
		assert.Equal(t, before, nodeContainerIDs(t, c, "h1", "h2"), "a refused deployment must not replace a node")

		require.NoError(t, l.PowerOn(t.Context(), lost))
		require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
		s.MustUp()
		for name, id := range nodeContainerIDs(t, c, "h1", "h2") {
			assert.NotEqual(t, before[name], id, "%s must get its new setting once all hosts are back", name)
		}
		require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
	})

	t.Run("a host is permanently lost and replaced", func(t *testing.T) {
		require.NoError(t, l.PowerOff(t.Context(), lost))
		hosts = []topology.Host{hosts[0], hosts[1], spare}
		s.Configure(map[string]any{"warren:hosts": hosts})
		_, err := s.Up(t.Context())
		require.ErrorContains(t, err, "If it is lost, run `warren up --stack "+s.Name)
		s.WarrenUp() // This is what `make up` does.
		s.UpExpectingNoChanges()
		c := livetest.Connect(t, s.Outputs())
		require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
		assert.Equal(t, []string{"h1", "h2", "h4"}, nodeHosts(c))
		assertHostForgotten(t, s, c, lost)
		outputs := c.Outputs()
		for _, url := range slices.Concat(outputs.BalancedAMQPURLs, outputs.AMQPURLs) {
			require.NoError(t, publishConfirmed(t.Context(), url))
		}
	})

	s.Destroy()
	assert.Empty(t, leftovers(t, hosts, s.Cluster))
}

// TestAHostIsReplacedAfterKilledDeployments replaces a running host. The first deployment is killed while it
// checks the ports of the new host, and the second while it changes the cluster. The third must finish the
// replacement.
//
//cluster:long
func TestAHostIsReplacedAfterKilledDeployments(t *testing.T) {
	l, hosts := newLab(t, "attempts", 4)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts[:3], "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	require.NoError(t, publishConfirmed(t.Context(), c.Outputs().AMQPURL))
	hosts[3].Zone = hosts[2].Zone
	s.Configure(map[string]any{"warren:hosts": []topology.Host{hosts[0], hosts[1], hosts[3]}})

	// The first container that publishes the inter-node port on the new host belongs to the port check. If
	// the deployment cannot remove that container, it must exit by itself and release the ports.
	newHost := connectToHost(t, hosts[3])
	require.True(t, s.UpAndKillWhen(func(ctx context.Context) bool {
		names, err := interNodePublishers(ctx, newHost)
		return err == nil && len(names) > 0
	}))
	require.NoError(t, wait.Within(t.Context(), portReleaseTimeout, time.Second, "the port check to exit",
		func(ctx context.Context) error {
			names, err := interNodePublishers(ctx, newHost)
			if err != nil {
				return err
			}
			if len(names) > 0 {
				return fmt.Errorf("these containers still publish ports: %v", names)
			}
			return nil
		}))

	jobHost := connectToHost(t, hosts[0])
	jobName := c.Outputs().ReconcileJob
	previousJob, err := jobHost.Inspect(t.Context(), jobName)
	require.NoError(t, err)
	require.True(t, s.UpAndKillWhen(func(ctx context.Context) bool {
		job, err := jobHost.Inspect(ctx, jobName)
		return err == nil && job.ID != previousJob.ID && job.State.Running
	}))
	require.NotEmpty(t, leftovers(t, hosts[2:3], s.Cluster), "the replacement must be unfinished")

	s.WarrenUp()
	c = livetest.Connect(t, s.Outputs())
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
	assert.Equal(t, []string{"h1", "h2", "h4"}, nodeHosts(c))
	assertHostForgotten(t, s, c, l.Hosts[2])
	assert.Empty(t, leftovers(t, hosts[2:3], s.Cluster))
}

// connectToHost returns a client for the Docker engine of a host. The client is closed when the test ends.
func connectToHost(t *testing.T, host topology.Host) *engine.Client {
	t.Helper()
	docker, err := engine.Connect(host)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, docker.Close()) })
	return docker
}

// interNodePublishers returns the names of the running containers that publish the inter-node port.
func interNodePublishers(ctx context.Context, docker *engine.Client) ([]string, error) {
	containers, err := docker.Running(ctx, nil)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, c := range containers {
		for _, port := range c.Ports {
			if port.PublicPort == topology.DistributionPort {
				names = append(names, c.Names[0])
			}
		}
	}
	return names, nil
}

// replicatedQueue is the name of a quorum queue that has a replica on every host.
const replicatedQueue = "over-all-hosts"

// assertHostForgotten asserts that neither the cluster nor Pulumi's state refers to a host, and that all
// queues have their replicas.
func assertHostForgotten(t *testing.T, s *livestack.Stack, c *cluster.Cluster, lost hosts.Host) {
	t.Helper()
	state, err := s.Command(t.Context(), "pulumi", "stack", "export", "--stack", s.Name).Output()
	require.NoError(t, err)
	for _, trace := range []string{"engine-" + lost.Name, lost.Address.String(), lost.Engine} {
		assert.NotContains(t, string(state), trace, "Pulumi's state")
	}
	status, err := doctor.Observe(t.Context(), c)
	require.NoError(t, err)
	assert.Empty(t, failures(status), "the members and queues must be healthy")
	for _, balancer := range c.LoadBalancers() {
		conf, err := c.Run(t.Context(), balancer.Container, "cat", topology.LoadBalancerPath+"/haproxy.cfg")
		require.NoError(t, err)
		assert.NotContains(t, conf, lost.Address.String(), balancer.Container)
		assert.Contains(t, conf, c.Outputs().Hosts[2].Address, balancer.Container)
	}
}

// nodeContainerIDs maps the names of the nodes on the given hosts to the IDs of their containers.
func nodeContainerIDs(t *testing.T, c *cluster.Cluster, hosts ...string) map[string]string {
	t.Helper()
	ids := map[string]string{}
	for _, n := range c.Nodes() {
		if slices.Contains(hosts, n.Host) {
			inspected, err := c.Inspect(t.Context(), n.Container)
			require.NoError(t, err)
			ids[n.Name] = inspected.ID
		}
	}
	return ids
}

// nodeHosts returns the host of each node.
func nodeHosts(c *cluster.Cluster) []string {
	var names []string
	for _, n := range c.Nodes() {
		names = append(names, n.Host)
	}
	return names
}

// failures returns the problems in a status whose severity is Failure.
func failures(status doctor.Status) []string {
	var messages []string
	for _, problem := range status.Problems() {
		if problem.Severity == doctor.Failure {
			messages = append(messages, fmt.Sprint(problem))
		}
	}
	return messages
}
