//go:build cluster

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optpreview"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optrefresh"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

const (
	// ordersQueue is a quorum queue that should have a replica on every node.
	ordersQueue = "orders"
	// backlogSize is the number of messages that are left in ordersQueue after each step, and must survive the
	// next.
	backlogSize = 100

	// upCommand deploys the stack, and checkCommand fails if the cluster differs from the definitions files.
	upCommand    = "warren up"
	checkCommand = "warren declare --check"
)

// TestRunbooks follows docs/day-two.md and docs/recovery.md on one stack. Each step begins and ends with a
// healthy three-node cluster, and must preserve the messages that were confirmed before it. You can
// therefore select steps with -run, but always include the first step, which upgrades the cluster. Stacks
// with several hosts are tested in test/hosts, and operations under traffic in test/daytwo.
//
//cluster:long
func TestRunbooks(t *testing.T) {
	// Warren has no images for two consecutive release series. The older image is therefore the image under
	// test, patched to report version 4.2. That tests Warren's part of an upgrade, but not RabbitMQ's.
	repository := "warren-test/" + strings.ToLower(rand.Text())
	series := testimage.Series().String()
	t.Cleanup(func() {
		// The test's context has already been canceled at this point.
		output, err := exec.Command("docker", "rmi", repository+":4.2", repository+":"+series).CombinedOutput()
		assert.NoError(t, err, "%s", output)
	})
	buildImage(t, repository+":"+series, "")
	buildImage(t, repository+":4.2",
		`RUN sed -i 's/{vsn, *"`+series+`/{vsn, "4.2/' $(find /usr/lib/rabbitmq /opt -name rabbit.app)`)
	r := &operator{t: t, repository: repository, Stack: livestack.New(t, map[string]any{
		"warren:image": repository + ":4.2", "warren:tls": "optional",
		"warren:bindAddress": "0.0.0.0", // The shovels of another stack must be able to connect.
	})}

	t.Log("a first deployment that was interrupted is completed by the next")
	// Interrupt the deployment as soon as one node container exists.
	r.InterruptedUp(1, os.Interrupt)
	result, err := r.Up(t.Context())
	require.NoError(t, err)
	assert.NotContains(t, result.StdOut, "customTimeouts", "the Docker provider must not wait for anything")
	r.runDocumented(checkCommand) // The deployment has applied the definitions.
	r.publishBacklog(r.awaitHealthy(3))

	for _, step := range []struct {
		name string
		do   func(*operator)
	}{
		{"upgrade to another series", upgradeSeries},
		{"scale out and in", scale},
		{"new volume", replaceVolume},
		{"maintenance", maintain},
		{"stop the whole cluster", stopAndStart},
		// The steps from here on must not call Configure before moveAndRebuild does. Configure rewrites the
		// stack's configuration file, and would drop the secrets that these steps store in it.
		{"new passwords and certificates", rotateSecrets},
		{"new cookie", rotateCookie},
		{"a deleted queue", restoreQueue},
		{"two of three lost", recoverSingleNode},
		{"state lost and imported", importState},
		{"move to a new stack, whole cluster lost", moveAndRebuild},
		{"protection", checkProtection},
		{"upgrade of a moved tag", upgradeMovedTag},
		{"a failed rolling restart", correctFailedRestart},
		{"missing containers", replaceContainers},
	} {
		passed := t.Run(step.name, func(t *testing.T) {
			r := &operator{t: t, repository: repository, Stack: r.ForSubtest(t)}
			step.do(r)
			c := r.awaitHealthy(3)
			r.consumeBacklog(c)
			r.publishBacklog(c)
		})
		if !passed {
			return
		}
	}

	t.Log("the stack can be destroyed even if containers are missing")
	r.Remove("rabbit1", "rabbit2-join", "reconcile", "haproxy-config")
	r.Destroy()
	r.AssertNothingLeft()
}

// newerImage returns the stack's own tag of the image under test.
func (r *operator) newerImage() string { return r.repository + ":" + testimage.Series().String() }

// upgradeSeries upgrades the cluster from 4.2 while it stays available, and checks that a downgrade
// is refused.
func upgradeSeries(r *operator) {
	c := r.connect()
	var plainPorts []int
	for _, node := range c.Outputs().Nodes {
		plainPorts = append(plainPorts, node.AMQPPort-livestack.TLSOffset)
	}
	const balancerStartTime = "docker inspect --format '{{.State.StartedAt}}' warren-prod-haproxy"
	startTimeBefore := r.run(balancerStartTime)
	minAcceptingNodes := livetest.TrackMinimum(r.t, countAccepting(plainPorts...))
	r.Configure(map[string]any{"warren:image": r.newerImage()})
	assert.Regexp(r.t, `upgrade: from version 4\.\d.* which is version `+testimage.Series().String(),
		r.runDocumented(upCommand))
	assert.GreaterOrEqual(r.t, minAcceptingNodes(), 2, "at least two nodes must accept clients at all times")
	assert.Equal(r.t, startTimeBefore, r.run(balancerStartTime), "the load balancer keeps running")
	// The health check verifies that the nodes run this series.
	assert.Equal(r.t, testimage.Series().String(), r.Outputs().RabbitMQSeries)

	r.Configure(map[string]any{"warren:image": r.repository + ":4.2"})
	r.requireRefused(upCommand, "RabbitMQ cannot be downgraded")
	r.Configure(map[string]any{"warren:image": r.newerImage()})
}

// upgradeMovedTag points the stack's image tag at a new image. The nodes must only switch to that image
// with --upgrade.
func upgradeMovedTag(r *operator) {
	before := r.NodeIDs()
	version := `version ` + testimage.Series().String() + `\.\d+ \(`
	const printImageID = "docker inspect --format '{{.Image}}' warren-prod-rabbit1"
	oldImageID := strings.TrimSpace(r.run(printImageID))
	buildImage(r.t, r.newerImage(), "LABEL moved=yes")
	_, err := r.Pulumi.Refresh(r.t.Context(), optrefresh.SuppressOutputs())
	require.NoError(r.t, err)
	assert.Regexp(r.t, `is now `+version+`.*The stack stays at `+version,
		r.UpExpectingNoChanges())

	output := r.runDocumented(upCommand + " --upgrade")
	assert.Regexp(r.t, `upgrade: from `+version+`.* which is `+version, output)
	for _, id := range r.NodeIDs() {
		assert.NotContains(r.t, before, id)
	}
	assert.NotContains(r.t, r.run(printImageID), oldImageID)
}

// correctFailedRestart deploys a setting with which nodes cannot start, with and without the temporary node,
// and then corrects it.
func correctFailedRestart(r *operator) {
	t := r.t
	before := r.NodeIDs()
	t.Log("a setting that prevents nodes from starting is refused, with RabbitMQ's message and the offending " +
		"line")
	r.Configure(map[string]any{"warren:rabbitmqConf": "channel_max = 100\nno_such_setting = 1"})
	_, err := r.Up(t.Context())
	require.ErrorContains(t, err, "You've tried to set no_such_setting")
	assert.ErrorContains(t, err, "Line 2 of warren:rabbitmqConf is: no_such_setting = 1")
	assert.Equal(t, before, r.NodeIDs())

	t.Log("without validation, the rolling restart fails at its first node, and the corrected setting is " +
		"deployed")
	r.Pulumi.Workspace().SetEnvVar(topology.SkipValidationVariable, "1")
	defer r.Pulumi.Workspace().UnsetEnvVar(topology.SkipValidationVariable)
	_, err = r.Up(t.Context())
	require.ErrorContains(t, err, "rabbit1 did not become a running member of the cluster")
	assert.Equal(t, before[1:], r.NodeIDs()[1:])
	r.Configure(map[string]any{"warren:rabbitmqConf": nil})
	r.MustUp()
	assert.Equal(t, before[1:], r.NodeIDs()[1:])
}

// replaceContainers removes some containers, and checks that a deployment succeeds afterwards.
func replaceContainers(r *operator) {
	r.Remove("rabbit2", "rabbit3-join", "reconcile", "haproxy")
	r.MustUp()
}

// checkProtection checks that a stack is protected unless its configuration turns the protection off.
func checkProtection(r *operator) {
	t := r.t
	before := r.NodeIDs()
	r.Configure(map[string]any{"warren:protect": nil})
	r.MustUp()
	_, err := r.Pulumi.Destroy(t.Context())
	require.ErrorContains(t, err, "warren:protect")
	for _, command := range []string{"verify", "soak"} {
		output, err := r.Warren(command).CombinedOutput()
		require.Error(t, err)
		assert.Regexp(t, fmt.Sprintf("its %d messages at risk.*warren:protect", backlogSize), string(output))
	}
	_, err = r.Pulumi.Preview(t.Context(), optpreview.Replace([]string{"**"}))
	require.ErrorContains(t, err, "identity is in use and cannot be replaced")
	_, err = r.Pulumi.Up(t.Context(), optup.Replace([]string{"**::rabbit*-data"}))
	require.ErrorContains(t, err, "-data is in use and cannot be replaced")
	assert.Equal(t, before, r.NodeIDs())
	// The refused commands have deleted nothing, except for the two resources that follow the protection: the
	// application's definitions and the final check. Both are stashes, which only store a value in the state.
	result, err := r.Up(t.Context())
	require.NoError(t, err)
	changes := *result.Summary.ResourceChanges
	assert.Equal(t, map[string]int{"create": 2, "same": changes["same"]}, changes)
	assert.Regexp(t, "Stash application created", result.StdOut)
	assert.Regexp(t, "Stash final-check created", result.StdOut)
	r.Configure(map[string]any{"warren:protect": false})
	r.MustUp()
}

// scale adds a fourth node and removes it again.
func scale(r *operator) {
	before := r.NodeIDs()
	r.Configure(map[string]any{"warren:nodes": 4})
	r.runDocumented(upCommand)
	r.awaitHealthy(4)
	r.Configure(map[string]any{"warren:nodes": 3})
	r.runDocumented(upCommand)
	assert.Equal(r.t, before, r.NodeIDs(), "the other nodes must keep running")
	_, volumes, _ := r.DockerObjects(r.t.Context())
	assert.NotContains(r.t, volumes, "warren-"+r.Name+"-rabbit4-data")
}

// replaceVolume deletes the container and the data of a node, and deploys the node again.
func replaceVolume(r *operator) {
	r.runDocumented("docker rm -f warren-prod-rabbit2 && docker volume rm warren-prod-rabbit2-data", upCommand)
}

// maintain stops one node, consumes and publishes while it is down, and starts it again.
func maintain(r *operator) {
	r.runDocumented("warren stop rabbit2")
	c := r.connect()
	r.consumeBacklog(c)
	r.publishBacklog(c)
	r.runDocumented("warren start rabbit2")
}

func stopAndStart(r *operator) {
	r.runDocumented("warren stop --all --yes")
	require.Empty(r.t, r.run("docker ps -q --filter label=warren.stack=prod --filter label=warren.role=node"))
	r.runDocumented("warren start --all")
}

// rotateSecrets changes two passwords and renews the certificates. That must not replace a node, but
// must close the connections with an old password.
func rotateSecrets(r *operator) {
	t := r.t
	oldCluster := r.connect()
	nodeIDsBefore := r.NodeIDs()
	serials := func() (all []string) {
		for _, node := range oldCluster.Nodes() {
			chain, err := oldCluster.CertificateOf(t.Context(), node)
			require.NoError(t, err)
			all = append(all, chain[0].SerialNumber.String())
		}
		chain, err := oldCluster.CertificateOfBalancer(t.Context(), oldCluster.LoadBalancers()[0])
		require.NoError(t, err)
		return append(all, chain[0].SerialNumber.String())
	}
	oldSerials := serials()
	connection := r.dial(oldCluster, oldCluster.Outputs().AMQPURL)
	r.SetSecret("warren:adminPassword", "second-of-admin")
	r.SetSecret(`warren:userPasswords["app"]`, "second-of-app")
	r.runDocumented(`warren pulumi config set warren:tlsRenew "$(date)" --stack prod`, upCommand)

	assert.Equal(t, nodeIDsBefore, r.NodeIDs())
	_, err := connection.Channel()
	assert.ErrorIs(t, err, amqp.ErrClosed, "the administrator's connection must be closed")
	for _, serial := range serials() {
		assert.NotContains(t, oldSerials, serial)
	}
	for password, endpoint := range map[string]string{
		"second-of-admin": oldCluster.Outputs().AsAdministrator().AMQPURL,
		"second-of-app":   oldCluster.Outputs().AsUser("app").AMQPURL,
	} {
		_, err := oldCluster.DialAMQP(t.Context(), endpoint, nil)
		assert.ErrorIs(t, err, amqp.ErrCredentials, "the old password must be rejected")
		u, err := url.Parse(endpoint)
		require.NoError(t, err)
		u.User = url.UserPassword(u.User.Username(), password)
		r.dial(oldCluster, u.String())
	}
}

// rotateCookie changes the Erlang cookie, which is refused until the containers of all nodes have been
// removed.
func rotateCookie(r *operator) {
	const cookie = "THESECONDCOOKIEOFTHISCLUSTER0123456789"
	r.SetSecret("warren:erlangCookie", cookie)
	r.requireRefused(upCommand, "would get another Erlang cookie")
	r.run("docker stop warren-prod-rabbit{1,2,3}", "docker rm warren-prod-rabbit{1,2,3}")
	r.runDocumented(upCommand)
	r.Run("rabbit3", "grep", "-q", cookie, topology.DataCookiePath)
}

// restoreQueue takes a backup, deletes two queues, and restores one from the backup and the other from the
// definitions.
func restoreQueue(r *operator) {
	r.runDocumented("warren backup prod.warren --key backup.key",
		"warren backup --check prod.warren --key backup.key")
	r.Run("rabbit1", "rabbitmqctl", "delete_queue", "ha_queue")
	r.Run("rabbit1", "rabbitmqctl", "delete_queue", ordersQueue)
	r.requireRefused(checkCommand, "ha_queue")
	r.requireRefused("warren restore prod.warren --key backup.key", "has data")
	r.runDocumented("warren restore prod.warren --key backup.key --queue orders", upCommand, checkCommand)
	assert.Contains(r.t, r.runDocumented("warren dead-letters list"), "No matching messages")
}

// recoverSingleNode deletes two of the three nodes with their data, and recovers the cluster from the
// third.
func recoverSingleNode(r *operator) {
	r.requireRefused("warren recover --key backup.key --yes", "a majority of the nodes has its data")
	r.run("docker rm -f warren-prod-rabbit{2,3}", "docker volume rm warren-prod-rabbit{2,3}-data")
	r.run("warren recover --key backup.key --yes")
}

// importState exports Pulumi's state, deletes it, and imports it again.
func importState(r *operator) {
	before := r.NodeIDs()
	r.runDocumented("warren pulumi stack export --stack prod --file prod-state.json",
		"warren output --json >prod-outputs.json")
	r.run("rm -r state/.pulumi")

	r.t.Log("without the state, the cluster can still be inspected, but not changed or deleted")
	r.run("warren status --outputs prod-outputs.json")
	r.requireRefused(upCommand, "another state")
	r.requireRefused("warren down", "another state")
	require.Equal(r.t, before, r.NodeIDs())

	r.runDocumented("warren init prod", "warren pulumi stack import --stack prod --file prod-state.json")
	r.UpExpectingNoChanges()
}

// moveAndRebuild tests two runbooks. First it migrates the messages to a new stack, as an operator would
// after losing the Pulumi state, and removes the old cluster with Docker commands. In this test, the old
// stack still has its state, and now has no cluster. That is the situation of the second runbook, so the
// step then rebuilds the old stack with `warren up --lost`.
func moveAndRebuild(r *operator) {
	t := r.t
	oldOutputs := r.Outputs()
	newStack := &operator{t: t, Stack: livestack.New(t, map[string]any{
		"warren:plugins":     []string{"rabbitmq_shovel_management"},
		"warren:application": []string{},
	})}
	newStack.MustUp()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(ca, []byte(oldOutputs.CACertificate), 0o600))
	for _, step := range [][]string{{"start", "--accept-changes", "--move-all"}, {"finish"}} {
		run := func(context.Context) error {
			migrate := newStack.Warren("migrate", "--ca", ca,
				"--from", strings.Replace(oldOutputs.ManagementURL, "://", "://"+oldOutputs.Username+"@", 1),
				"--amqp", fmt.Sprintf("amqps://%s:%d?server_name_indication=localhost", r.Gateway(),
					oldOutputs.LoadBalancer.AMQPPort))
			migrate.Args = append(migrate.Args, step...)
			migrate.Env = append(migrate.Env, "WARREN_FROM_PASSWORD="+oldOutputs.Password)
			output, err := migrate.CombinedOutput()
			if err != nil {
				return fmt.Errorf("%w: %s", err, output)
			}
			return nil
		}
		require.NoError(t, wait.Within(t.Context(), livetest.RecoveryTimeout, time.Second, step[0], run))
	}
	newStack.consumeBacklog(newStack.connect())

	r.runDocumented("warren export definitions >backup.yaml",
		"docker ps -aq --filter label=warren.stack=prod | xargs -r docker rm -f",
		"docker volume ls -q --filter label=warren.stack=prod | xargs -r docker volume rm",
		"docker network ls -q --filter label=warren.stack=prod | xargs -r docker network rm")
	r.AssertNothingLeft()
	r.requireRefused(upCommand, "--lost")
	r.Configure(map[string]any{"warren:application": "backup.yaml"})
	r.runDocumented(upCommand+" --lost", checkCommand)
	assert.Equal(t, oldOutputs.CACertificate, r.Outputs().CACertificate)
	r.publishBacklog(r.awaitHealthy(3)) // The queue has been recreated, but it is empty.
}

// operator performs the steps of the runbooks on a stack.
type operator struct {
	*livestack.Stack

	t *testing.T
	// repository is the image repository of the stack's nodes.
	repository string
}

// run runs shell commands that must succeed, and returns their output. The stack name "prod" in the
// commands is replaced with the name of the test's stack.
func (r *operator) run(commands ...string) string {
	r.t.Helper()
	output, err := r.Shell(commands...)
	require.NoError(r.t, err)
	return output
}

// runDocumented is like run, but also requires that each command appears verbatim in the runbooks.
func (r *operator) runDocumented(commands ...string) string {
	r.t.Helper()
	docs := r.run("cat docs/*.md")
	for _, command := range commands {
		require.True(r.t, strings.Contains(docs, command), "the docs do not contain %s", command)
	}
	return r.run(commands...)
}

// requireRefused runs a command that must fail with the given reason, and must not replace any node.
func (r *operator) requireRefused(command, reason string) {
	r.t.Helper()
	before := r.NodeIDs()
	_, err := r.Shell(command)
	assert.ErrorContains(r.t, err, reason)
	require.Equal(r.t, before, r.NodeIDs())
}

func (r *operator) connect() *cluster.Cluster { return livetest.Connect(r.t, r.Outputs()) }

// awaitHealthy waits until the cluster has the given number of nodes, ordersQueue has a replica on each of
// them, and `warren status` would report no problem other than unevenly spread leaders.
func (r *operator) awaitHealthy(nodes int) *cluster.Cluster {
	r.t.Helper()
	c := r.connect()
	require.Len(r.t, c.Nodes(), nodes)
	eventually(r.t, "a healthy cluster", func(ctx context.Context) error {
		status, err := doctor.Observe(ctx, c)
		if err != nil {
			return err
		}
		problems := slices.DeleteFunc(status.Problems(), func(p doctor.Problem) bool {
			return p.Kind == "leaders-unbalanced"
		})
		if len(problems) > 0 {
			return fmt.Errorf("%v", problems)
		}
		for _, queue := range status.Queues {
			if queue.Name == ordersQueue && len(queue.Online()) != nodes {
				return fmt.Errorf("%s is online on %v", ordersQueue, queue.Online())
			}
		}
		return nil
	})
	return c
}

func (r *operator) dial(c *cluster.Cluster, endpoint string) *amqp.Connection {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), settleTime)
	defer cancel()
	connection, err := c.DialAMQP(ctx, endpoint, nil)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = connection.Close() }) // The node may already be gone.
	return connection
}

// channel opens a channel as the administrator through the load balancer. Calls in amqp091-go have no
// deadlines, so the connection is closed after settleTime to end any call that hangs.
func (r *operator) channel(c *cluster.Cluster) *amqp.Channel {
	r.t.Helper()
	connection := r.dial(c, c.Outputs().AsAdministrator().AMQPURL)
	time.AfterFunc(settleTime, func() { _ = connection.CloseDeadline(time.Now()) })
	channel, err := connection.Channel()
	require.NoError(r.t, err)
	return channel
}

// publishBacklog publishes the backlog to ordersQueue.
func (r *operator) publishBacklog(c *cluster.Cluster) {
	r.t.Helper()
	channel := r.channel(c)
	defer channel.Close()
	// The group size of 5 exceeds the number of nodes in every step, so that the queue should always have a
	// replica on each node.
	queue, err := channel.QueueDeclare(ordersQueue, true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue, "x-quorum-initial-group-size": 5})
	require.NoError(r.t, err)
	require.Zero(r.t, queue.Messages)
	require.NoError(r.t, channel.Confirm(false))
	for i := range backlogSize {
		confirm, err := channel.PublishWithDeferredConfirm("", ordersQueue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(i))})
		require.NoError(r.t, err)
		require.True(r.t, confirm.Wait(), "message %d is confirmed", i)
	}
}

// consumeBacklog consumes the backlog from ordersQueue, and requires that all messages arrive in order.
func (r *operator) consumeBacklog(c *cluster.Cluster) {
	r.t.Helper()
	channel := r.channel(c)
	defer channel.Close()
	deliveries, err := channel.Consume(ordersQueue, ordersQueue, false, false, false, false, nil)
	require.NoError(r.t, err)
	for i := range backlogSize {
		require.Equal(r.t, strconv.Itoa(i), string((<-deliveries).Body))
	}
	// Acknowledge all messages with a single ack. With separate acks, RabbitMQ may hold some back while the
	// queue is busy, and drops those when the channel closes.
	require.NoError(r.t, channel.Ack(backlogSize, true))
	// This returns once the queue has applied the ack and the cancel.
	require.NoError(r.t, channel.Cancel(ordersQueue, false))
}

// buildImage builds an image from the default image and additional Dockerfile lines.
func buildImage(t *testing.T, tag, lines string) {
	t.Helper()
	build := exec.CommandContext(t.Context(), "docker", "build", "--quiet", "--tag", tag, "-")
	build.Stdin = strings.NewReader("FROM " + testimage.Reference() + "\n" + lines + "\n")
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
}
