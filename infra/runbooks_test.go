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

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

const (
	// orders is a quorum queue that wants a replica on every node. It has backlog messages between two steps.
	orders, backlog = "orders", 100
	up              = "warren up"
	check           = "warren declare --check"
)

// TestRunbooks follows docs/day-two.md and docs/recovery.md on one stack. Each step begins and ends with a
// healthy cluster of three, and must keep the messages that were confirmed before it. So -run can choose
// steps, but all need the first one. Several hosts are in test/hosts, and traffic is in test/daytwo.
func TestRunbooks(t *testing.T) {
	// Warren has no images of two series that follow each other. So the older one is the default image, which
	// calls itself 4.2: that shows Warren's part of an upgrade, and not RabbitMQ's.
	repository := "warren-test/" + strings.ToLower(rand.Text())
	t.Cleanup(func() {
		// The test's context has ended.
		said, err := exec.Command("docker", "rmi", repository+":4.2", repository+":4.3").CombinedOutput()
		assert.NoError(t, err, "%s", said)
	})
	buildImage(t, repository+":4.3", "")
	buildImage(t, repository+":4.2",
		`RUN sed -i 's/{vsn, *"4.3/{vsn, "4.2/' $(find /usr/lib/rabbitmq /opt -name rabbit.app)`)
	r := &operator{t: t, repository: repository, Stack: livestack.New(t, map[string]any{
		"warren:image": repository + ":4.2", "warren:tls": "optional",
		"warren:bindAddress": "0.0.0.0", // for the links of another stack
	})}

	t.Log("a first deployment that was interrupted is completed by the next")
	r.InterruptedUp(1, os.Interrupt)
	result, err := r.Up(t.Context())
	require.NoError(t, err)
	assert.NotContains(t, result.StdOut, "customTimeouts", "no wait is the provider's")
	r.follow(check) // the deployment has declared the application
	r.publish(r.healthy(3))

	for _, step := range []struct {
		name string
		do   func(*operator)
	}{
		{"upgrade to another series", upgradeSeries},
		{"scale out and in", scale},
		{"new volume", replaceVolume},
		{"maintenance", maintain},
		{"stop the whole cluster", stopAndStart},
		// From here until the cluster is lost, the stack's file has secrets, which Configure would forget.
		{"new passwords and certificates", rotateSecrets},
		{"new cookie", rotateCookie},
		{"a deleted queue", restoreQueue},
		{"two of three lost", goOnAlone},
		{"state lost and imported", importState},
		{"move to a new stack, whole cluster lost", moveAndRebuild},
		{"protection", protect},
		{"upgrade of a moved tag", upgradeMovedTag},
		{"a failed roll", correctFailedRoll},
		{"missing containers", replaceContainers},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			r := &operator{t: t, repository: repository, Stack: r.In(t)}
			step.do(r)
			c := r.healthy(3)
			r.consume(c)
			r.publish(c)
		}) {
			return
		}
	}

	t.Log("it is destroyed although containers are gone")
	r.Remove("rabbit1", "rabbit2-join", "reconcile", "haproxy-config")
	r.Destroy()
	r.NothingLeft()
}

func upgradeSeries(r *operator) {
	c := r.open()
	var plain []int
	for _, node := range c.Outputs().Nodes {
		plain = append(plain, node.AMQPPort-livestack.TLSOffset)
	}
	const balancer = "docker inspect --format '{{.State.StartedAt}}' warren-prod-haproxy"
	started := r.run(balancer)
	fewest := livetest.Lowest(r.t, taking(plain...))
	r.Configure(map[string]any{"warren:image": r.repository + ":4.3"})
	assert.Regexp(r.t, `upgrade: from version 4\.\d.* which is version 4\.3`, r.follow(up))
	assert.GreaterOrEqual(r.t, fewest(), 2, "nodes that take clients at any time")
	assert.Equal(r.t, started, r.run(balancer), "the load balancer keeps running")
	assert.Equal(r.t, "4.3", r.Outputs().RabbitMQSeries) // that nodes run it is part of being healthy

	r.Configure(map[string]any{"warren:image": r.repository + ":4.2"})
	r.refused(up, "RabbitMQ can't be downgraded")
	r.Configure(map[string]any{"warren:image": r.repository + ":4.3"})
}

func upgradeMovedTag(r *operator) {
	before := r.NodeIDs()
	const image = "docker inspect --format '{{.Image}}' warren-prod-rabbit1"
	old := strings.TrimSpace(r.run(image))
	buildImage(r.t, r.repository+":4.3", "LABEL moved=yes")
	_, err := r.Pulumi.Refresh(r.t.Context(), optrefresh.SuppressOutputs())
	require.NoError(r.t, err)
	assert.Regexp(r.t, `is now version 4\.3\.\d+ \(.*The stack stays at version 4\.3\.\d+ \(`, r.Unchanged())

	assert.Regexp(r.t, `upgrade: from version 4\.3.* which is version 4\.3`, r.follow(up+" --upgrade"))
	for _, id := range r.NodeIDs() {
		assert.NotContains(r.t, before, id)
	}
	assert.NotContains(r.t, r.run(image), old)
}

func correctFailedRoll(r *operator) {
	t, before := r.t, r.NodeIDs()
	t.Log("a setting with which no node starts is refused, with the node's words and the operator's line")
	r.Configure(map[string]any{"warren:rabbitmqConf": "channel_max = 100\nno_such_setting = 1"})
	_, err := r.Up(t.Context())
	require.ErrorContains(t, err, "You've tried to set no_such_setting")
	assert.ErrorContains(t, err, "Line 2 of warren:rabbitmqConf is: no_such_setting = 1")
	assert.Equal(t, before, r.NodeIDs())

	t.Log("without the trial, the roll fails at its first node, and the corrected setting is deployed")
	r.Pulumi.Workspace().SetEnvVar(topology.SkipTrialVariable, "1")
	defer r.Pulumi.Workspace().UnsetEnvVar(topology.SkipTrialVariable)
	_, err = r.Up(t.Context())
	require.ErrorContains(t, err, "rabbit1 did not become a running member of the cluster")
	assert.Equal(t, before[1:], r.NodeIDs()[1:])
	r.Configure(map[string]any{"warren:rabbitmqConf": nil})
	r.MustUp()
	assert.Equal(t, before[1:], r.NodeIDs()[1:])
}

func replaceContainers(r *operator) {
	r.Remove("rabbit2", "rabbit3-join", "reconcile", "haproxy")
	r.MustUp()
}

// protect shows that a stack is protected unless its file says otherwise.
func protect(r *operator) {
	t, before := r.t, r.NodeIDs()
	r.Configure(map[string]any{"warren:protect": nil})
	r.MustUp()
	_, err := r.Pulumi.Destroy(t.Context())
	require.ErrorContains(t, err, "warren:protect")
	for _, command := range []string{"verify", "soak"} {
		said, err := r.Warren(command).CombinedOutput()
		require.Error(t, err)
		assert.Regexp(t, fmt.Sprintf("its %d messages at stake.*warren:protect", backlog), string(said))
	}
	_, err = r.Pulumi.Preview(t.Context(), optpreview.Replace([]string{"**"}))
	require.ErrorContains(t, err, "identity is in use and can't be replaced")
	_, err = r.Pulumi.Up(t.Context(), optup.Replace([]string{"**::rabbit*-data"}))
	require.ErrorContains(t, err, "-data is in use and can't be replaced")
	assert.Equal(t, before, r.NodeIDs())
	r.Configure(map[string]any{"warren:protect": false})
	// No refusal has deleted anything, but for the entry in the state that stands for the application.
	result, err := r.Up(t.Context())
	require.NoError(t, err)
	changes := *result.Summary.ResourceChanges
	assert.Equal(t, map[string]int{"create": 1, "same": changes["same"]}, changes)
	assert.Regexp(t, "Stash application created", result.StdOut)
}

func scale(r *operator) {
	before := r.NodeIDs()
	r.Configure(map[string]any{"warren:nodes": 4})
	r.follow(up)
	r.healthy(4)
	r.Configure(map[string]any{"warren:nodes": 3})
	r.follow(up)
	assert.Equal(r.t, before, r.NodeIDs(), "the others keep running")
	_, volumes, _ := r.Leftovers(r.t.Context())
	assert.NotContains(r.t, volumes, "warren-"+r.Name+"-rabbit4-data")
}

func replaceVolume(r *operator) {
	r.follow("docker rm -f warren-prod-rabbit2 && docker volume rm warren-prod-rabbit2-data", up)
}

func maintain(r *operator) {
	r.follow("warren stop rabbit2")
	c := r.open()
	r.consume(c)
	r.publish(c)
	r.follow("warren start rabbit2")
}

func stopAndStart(r *operator) {
	r.follow("warren stop --all --yes")
	require.Empty(r.t, r.run("docker ps -q --filter label=warren.stack=prod --filter label=warren.role=node"))
	r.follow("warren start --all")
}

func rotateSecrets(r *operator) {
	t, before, nodes := r.t, r.open(), r.NodeIDs()
	serials := func() (all []string) {
		for _, node := range before.Nodes() {
			chain, err := before.CertificateOf(t.Context(), node)
			require.NoError(t, err)
			all = append(all, chain[0].SerialNumber.String())
		}
		chain, err := before.CertificateOfBalancer(t.Context(), before.LoadBalancers()[0])
		require.NoError(t, err)
		return append(all, chain[0].SerialNumber.String())
	}
	old, open := serials(), r.dial(before, before.Outputs().AMQPURL)
	r.SetSecret("warren:adminPassword", "second-of-admin")
	r.SetSecret(`warren:userPasswords["app"]`, "second-of-app")
	r.follow(`warren pulumi config set warren:tlsRenew "$(date)" --stack prod`, up)

	assert.Equal(t, nodes, r.NodeIDs())
	_, err := open.Channel()
	assert.NoError(t, err, "a connection from before")
	for _, serial := range serials() {
		assert.NotContains(t, old, serial)
	}
	for password, endpoint := range map[string]string{
		"second-of-admin": before.Outputs().AsAdministrator().AMQPURL,
		"second-of-app":   before.Outputs().AsUser("app").AMQPURL,
	} {
		_, err := before.DialAMQP(t.Context(), endpoint, nil)
		assert.ErrorIs(t, err, amqp.ErrCredentials, "the old password")
		u, err := url.Parse(endpoint)
		require.NoError(t, err)
		u.User = url.UserPassword(u.User.Username(), password)
		r.dial(before, u.String())
	}
}

func rotateCookie(r *operator) {
	const cookie = "THESECONDCOOKIEOFTHISCLUSTER0123456789"
	r.SetSecret("warren:erlangCookie", cookie)
	r.refused(up, "would get another Erlang cookie")
	r.run("docker stop warren-prod-rabbit{1,2,3}", "docker rm warren-prod-rabbit{1,2,3}")
	r.follow(up)
	r.Run("rabbit3", "grep", "-q", cookie, topology.DataCookiePath)
}

func restoreQueue(r *operator) {
	r.follow("warren backup prod.warren --key backup.key", "warren backup --check prod.warren --key backup.key")
	r.Run("rabbit1", "rabbitmqctl", "delete_queue", "ha_queue")
	r.Run("rabbit1", "rabbitmqctl", "delete_queue", orders)
	r.refused(check, "ha_queue")
	r.refused("warren restore prod.warren --key backup.key", "has data")
	r.follow("warren restore prod.warren --key backup.key --queue orders", up, check)
	assert.Contains(r.t, r.follow("warren dead-letters list"), "no such messages")
}

func goOnAlone(r *operator) {
	r.refused("warren recover --key backup.key --yes", "a majority of the nodes has its data")
	r.run("docker rm -f warren-prod-rabbit{2,3}", "docker volume rm warren-prod-rabbit{2,3}-data")
	r.run("warren recover --key backup.key --yes")
}

func importState(r *operator) {
	before := r.NodeIDs()
	r.follow("warren pulumi stack export --stack prod --file prod-state.json",
		"warren output --json >prod-outputs.json")
	r.run("rm -r state/.pulumi")

	r.t.Log("without the state, the cluster can be looked at, and is neither changed nor deleted")
	r.run("warren status --outputs prod-outputs.json")
	r.refused(up, "another state")
	r.run("warren down")
	require.Equal(r.t, before, r.NodeIDs())

	r.follow("warren init prod", "warren pulumi stack import --stack prod --file prod-state.json")
	r.Unchanged()
}

// moveAndRebuild moves the messages as if the state was lost. That ends with the removal of the old cluster,
// which to its state is the loss of the whole cluster.
func moveAndRebuild(r *operator) {
	t, old := r.t, r.Outputs()
	next := &operator{t: t, Stack: livestack.New(t, map[string]any{
		"warren:plugins":     []string{"rabbitmq_shovel_management"},
		"warren:application": []string{},
	})}
	next.MustUp()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(ca, []byte(old.CACertificate), 0o600))
	for _, step := range [][]string{{"start", "--accept-changes", "--move-all"}, {"finish"}} {
		run := func(context.Context) error {
			migrate := next.Warren("migrate", "--ca", ca,
				"--from", strings.Replace(old.ManagementURL, "://", "://"+old.Username+"@", 1),
				"--amqp", fmt.Sprintf("amqps://%s:%d?server_name_indication=localhost", r.Gateway(),
					old.LoadBalancer.AMQPPort))
			migrate.Args = append(migrate.Args, step...)
			migrate.Env = append(migrate.Env, "WARREN_FROM_PASSWORD="+old.Password)
			said, err := migrate.CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%w: %s", err, said)
			}
			return err
		}
		require.NoError(t, wait.Within(t.Context(), livetest.Patience, time.Second, step[0], run))
	}
	next.consume(next.open())

	r.follow("warren export >backup.yaml",
		"docker ps -aq --filter label=warren.stack=prod | xargs -r docker rm -f",
		"docker volume ls -q --filter label=warren.stack=prod | xargs -r docker volume rm",
		"docker network ls -q --filter label=warren.stack=prod | xargs -r docker network rm")
	r.NothingLeft()
	r.refused(up, "--lost")
	r.Configure(map[string]any{"warren:application": "backup.yaml"})
	r.follow(up+" --lost", check)
	assert.Equal(t, old.CACertificate, r.Outputs().CACertificate)
	r.publish(r.healthy(3)) // the queue is back, the messages are not
}

// operator works on a stack as its runbooks say.
type operator struct {
	*livestack.Stack

	t *testing.T
	// repository has the images of the stack's nodes.
	repository string
}

// run runs commands that must succeed, and returns their output.
func (r *operator) run(commands ...string) string {
	r.t.Helper()
	said, err := r.Shell(commands...)
	require.NoError(r.t, err)
	return said
}

// follow is run for commands that the docs must have word for word.
func (r *operator) follow(commands ...string) string {
	r.t.Helper()
	docs := r.run("cat docs/day-two.md docs/recovery.md")
	for _, command := range commands {
		require.True(r.t, strings.Contains(docs, command), "the docs do not have %s", command)
	}
	return r.run(commands...)
}

// refused runs a command that must fail for a reason, and leave the nodes alone.
func (r *operator) refused(command, reason string) {
	r.t.Helper()
	before := r.NodeIDs()
	_, err := r.Shell(command)
	assert.ErrorContains(r.t, err, reason)
	require.Equal(r.t, before, r.NodeIDs())
}

func (r *operator) open() *cluster.Cluster { return livetest.Connect(r.t, r.Outputs()) }

// healthy waits until the cluster has so many nodes, orders has a replica on each, and `warren status` would
// list no problem but that of leaders that are not spread.
func (r *operator) healthy(nodes int) *cluster.Cluster {
	r.t.Helper()
	c := r.open()
	require.Len(r.t, c.Nodes(), nodes)
	eventually(r.t, "a healthy cluster", func(ctx context.Context) error {
		status, err := doctor.Observe(ctx, c)
		if err != nil {
			return err
		}
		problems := slices.DeleteFunc(status.Problems(), func(p doctor.Problem) bool {
			return p.Kind == "leaders-not-spread"
		})
		if len(problems) > 0 {
			return fmt.Errorf("%v", problems)
		}
		for _, queue := range status.Queues {
			if queue.Name == orders && len(queue.Online()) != nodes {
				return fmt.Errorf("%s is online on %v", orders, queue.Online())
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
	r.t.Cleanup(func() { _ = connection.Close() }) // its node may be gone
	return connection
}

// channel opens a channel of the administrator through the load balancer. Its connection lasts for settleTime
// at most, since the library has no deadlines.
func (r *operator) channel(c *cluster.Cluster) *amqp.Channel {
	r.t.Helper()
	connection := r.dial(c, c.Outputs().AsAdministrator().AMQPURL)
	time.AfterFunc(settleTime, func() { _ = connection.CloseDeadline(time.Now()) })
	channel, err := connection.Channel()
	require.NoError(r.t, err)
	return channel
}

// publish puts the backlog into orders.
func (r *operator) publish(c *cluster.Cluster) {
	r.t.Helper()
	channel := r.channel(c)
	defer channel.Close()
	queue, err := channel.QueueDeclare(orders, true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue, "x-quorum-initial-group-size": 5})
	require.NoError(r.t, err)
	require.Zero(r.t, queue.Messages)
	require.NoError(r.t, channel.Confirm(false))
	for i := range backlog {
		confirm, err := channel.PublishWithDeferredConfirm("", orders, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(i))})
		require.NoError(r.t, err)
		require.True(r.t, confirm.Wait(), "message %d is confirmed", i)
	}
}

// consume takes the backlog out of orders, and requires all of it, in order.
func (r *operator) consume(c *cluster.Cluster) {
	r.t.Helper()
	channel := r.channel(c)
	defer channel.Close()
	deliveries, err := channel.Consume(orders, orders, false, false, false, false, nil)
	require.NoError(r.t, err)
	for i := range backlog {
		require.Equal(r.t, strconv.Itoa(i), string((<-deliveries).Body))
	}
	// All at once: a channel that closes drops the acknowledgements which it has held back for a busy queue.
	require.NoError(r.t, channel.Ack(backlog, true))
	require.NoError(r.t, channel.Cancel(orders, false)) // returns when the queue has applied both
}

// buildImage builds an image from the default one and further lines of a Dockerfile.
func buildImage(t *testing.T, tag, lines string) {
	t.Helper()
	build := exec.CommandContext(t.Context(), "docker", "build", "--quiet", "--tag", tag, "-")
	build.Stdin = strings.NewReader("FROM " + topology.DefaultImage + "\n" + lines + "\n")
	said, err := build.CombinedOutput()
	require.NoError(t, err, "%s", said)
}
