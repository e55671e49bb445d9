//go:build cluster

package unattended

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/lab/hosts"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/operate/maintenance"
	"warren/operate/prometheus"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// site is a stack with monitoring on three simulated hosts, each with a data disk.
type site struct {
	lab     *hosts.Lab
	disks   []disk
	stack   *livestack.Stack
	cluster *cluster.Cluster
	webhook *webhook
}

func newSite(t *testing.T, name string, tls topology.TLS) site {
	t.Helper()
	s := site{disks: []disk{newDisk(t), newDisk(t), newDisk(t)}}
	s.lab = labtest.Start(t, name, len(s.disks))
	require.NoError(t, s.lab.Load(t.Context(), testimage.Reference(), topology.LocalHAProxyImage,
		topology.LocalPrometheusImage, topology.LocalAlertmanagerImage))
	var configuredHosts []topology.Host
	for i, h := range s.lab.Hosts {
		configuredHosts = append(configuredHosts, topology.Host{
			Name: h.Name, Engine: h.Engine, Address: h.Address.String(), DataDirectory: s.disks[i].path,
		})
	}
	s.stack = livestack.New(t, map[string]any{
		"warren:hosts": configuredHosts, "warren:ports": nil, "warren:monitoring": true, "warren:tls": tls,
	})
	s.webhook = newWebhook(t, s.lab.RegistryAddress().Addr().String())
	s.stack.SetSecret("warren:alertReceivers", s.webhook.receivers)
	s.cluster = livetest.Connect(t, s.stack.MustUp())
	livetest.WaitHealthy(t, s.cluster)
	require.Len(t, s.cluster.Outputs().Monitors(), 2)
	return s
}

// awaitQuiet waits until the Alertmanagers have formed a cluster, and no alert is firing or pending.
func (s site) awaitQuiet(t *testing.T) {
	t.Helper()
	client, err := prometheus.NewClient(s.cluster.Outputs())
	require.NoError(t, err)
	eventually(t, "two Alertmanagers without alerts", func() bool {
		members, err := client.Query(t.Context(), "alertmanager_cluster_members == 2")
		if err != nil || len(members) != 2 {
			return false
		}
		alerts, err := client.Alerts(t.Context())
		return err == nil && len(alerts) == 0
	})
}

// TestEveryHostLosesItsPower powers off each host in turn. The second host comes back with its disk mounted
// late, and the third comes back without its disk.
//
//cluster:long
func TestEveryHostLosesItsPower(t *testing.T) {
	s := newSite(t, "power", topology.TLSRequired)
	c := s.cluster
	fillClassicQueues(t, c)
	s.stack.UpExpectingNoChanges()
	// The renewal must also cover the certificates that the Alertmanagers use between themselves.
	assert.Contains(t, runWarren(t, s.stack, "renew"), "alertmanager-h2, to its peer")
	underTraffic(t, c, "power", func() {
		for i, host := range s.lab.Hosts {
			node := c.Nodes()[i]
			s.awaitQuiet(t)
			s.webhook.clearNotifications()
			require.NoError(t, s.lab.PowerOff(t.Context(), host))
			s.webhook.await(t, "RabbitMQNodeDown "+node.Name)
			// Only the first two hosts run a Prometheus, and each Prometheus watches the other.
			hasMonitor := i < len(c.Outputs().Monitors())
			if hasMonitor {
				s.webhook.await(t, "PrometheusDown prometheus-"+host.Name)
			}
			// Check that `warren status` shows the alert. Then wait long enough for the second Alertmanager to send
			// a duplicate notification, if it were going to.
			requireRefused(t, s.stack, "ALERT    RabbitMQNodeDown", "status")
			require.NoError(t, wait.Sleep(t.Context(), 20*time.Second))
			s.webhook.assertNoDuplicates(t)

			// The second and third hosts boot without their disks. The second host's disk is then mounted, and its
			// node recovers. The third host's disk stays unmounted until after the loop.
			if i > 0 {
				s.disks[i].unmount(t)
			}
			require.NoError(t, s.lab.PowerOn(t.Context(), host))
			if i > 0 {
				s.requireDiskDiagnosis(t, i)
			}
			if i == 1 {
				s.disks[i].mount(t)
			}
			if i < 2 {
				require.NoError(t, doctor.WaitRecovered(t.Context(), c, timeout))
				s.awaitQuiet(t)
			}
			notified := s.webhook.notifications()
			t.Logf("%s was off: %q", host.Name, notified)
			// An Alertmanager that has just rebooted can repeat a notification of its peer; see docs/monitoring.md.
			if !hasMonitor {
				s.webhook.assertNoDuplicates(t)
			}
			// The watchdog alert always fires, to show that alerting works. It goes to a receiver of its own.
			assert.NotContains(t, notified, "Watchdog")
		}
	})
	requireClassicMessages(t, c, c.Nodes()[:2]...)

	t.Log("the disk of the third host was never mounted, and no command treats its node as lost")
	requireRefused(t, s.stack, "its disk is not mounted", "up")
	requireRefused(t, s.stack, "its disk is not mounted", "start", "rabbit3")
	members, _, err := c.Members(t.Context(), c.Nodes()[0])
	require.NoError(t, err)
	assert.Len(t, members, 3)
	s.disks[2].mount(t)
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, timeout))
	requireClassicMessages(t, c, c.Nodes()...)
	for _, d := range s.disks {
		assert.Empty(t, d.glob(t, "*/mnesia/*.removed-*"), "no data must be set aside")
		assert.Empty(t, d.glob(t, "*/mnesia/*.first-boot"), "no data must be set aside")
	}

	t.Log("the heartbeats never paused for long, and they stop when the monitoring is stopped")
	heartbeats := s.webhook.heartbeatTimes()
	var longestPause time.Duration
	for i := 1; i < len(heartbeats); i++ {
		longestPause = max(longestPause, heartbeats[i].Sub(heartbeats[i-1]))
	}
	t.Logf("%d heartbeats, at most %v apart", len(heartbeats), longestPause.Round(time.Second))
	assert.Greater(t, len(heartbeats), 5)
	assert.Less(t, longestPause, 3*time.Minute)
	for _, monitor := range c.Outputs().Monitors() {
		for _, container := range monitor.Containers() {
			require.NoError(t, c.Stop(t.Context(), container, time.Minute))
		}
	}
	count := len(s.webhook.heartbeatTimes())
	require.NoError(t, wait.Sleep(t.Context(), longestPause+10*time.Second))
	assert.Len(t, s.webhook.heartbeatTimes(), count)

	s.stack.Down()
	for _, d := range s.disks {
		assert.Empty(t, d.glob(t, "*"))
	}
}

// requireDiskDiagnosis requires that `warren doctor` reports the missing disk of a node, and that the node
// has not written to the empty mount point.
func (s site) requireDiskDiagnosis(t *testing.T, nodeIndex int) {
	t.Helper()
	eventually(t, "the diagnosis of the missing disk", func() bool {
		return slices.ContainsFunc(livetest.Diagnoses(t, s.cluster), func(d doctor.Diagnosis) bool {
			return d.Name == "disk-missing" && strings.Contains(d.Summary, s.disks[nodeIndex].path)
		})
	})
	assert.Empty(t, s.disks[nodeIndex].glob(t, "*/*"))
}

// TestMaintenanceOfEveryHost stops, reboots and starts each host in turn, as docs/day-two.md describes.
//
//cluster:long
func TestMaintenanceOfEveryHost(t *testing.T) {
	s := newSite(t, "patch", topology.TLSOff)
	c := s.cluster
	channel, closeConnection := openChannel(t, c, c.Outputs().AMQPURLs[0])
	// The leaders of all twelve queues begin on one node. The test later checks that `warren start` has spread
	// the leaders evenly.
	for i := range 12 {
		declareQueue(t, channel, fmt.Sprint("quorum-", i), topology.QuorumQueue)
	}
	_, err := channel.QueueDeclare("stream", true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.StreamQueue})
	require.NoError(t, err)
	closeConnection()
	fillClassicQueues(t, c)
	s.awaitQuiet(t)
	s.webhook.clearNotifications()

	requireRefused(t, s.stack, `"on-rabbit1"`, "stop", "rabbit1") // Without --yes, the classic queue blocks the stop.
	var startReport maintenance.StartResult
	underTraffic(t, c, "maintenance", func() {
		for i, host := range s.lab.Hosts {
			node := c.Nodes()[i]
			next := c.Nodes()[(i+1)%len(c.Nodes())]
			runWarren(t, s.stack, "stop", node.Name, "--yes")
			requireRefused(t, s.stack, node.Name+" is down", "stop", next.Name, "--yes")
			require.NoError(t, s.lab.PowerOff(t.Context(), host))
			if i == 0 { // This host stays off until its alerts would have been sent.
				s.awaitSilenced(t, node,
					"RabbitMQNodeDown", "RabbitMQLoadBalancerDown", "PrometheusDown", "AlertmanagerDown",
					"RabbitMQQueueDown")
			}
			require.NoError(t, s.lab.PowerOn(t.Context(), host))
			state, err := c.State(t.Context(), node.Container)
			require.NoError(t, err)
			require.EqualValues(t, "exited", state, "the node stays stopped across a reboot")
			output, err := s.stack.Warren("start", node.Name, "--json").Output()
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(output, &startReport))
			t.Logf("leaders after the start of %s: %v", node.Name, startReport.Leaders)
		}
		// Wait while the consumers are still connected. Once they have left, the messages in the classic queues
		// make the alert RabbitMQNoConsumers pending.
		s.awaitQuiet(t)
	})
	assert.Empty(t, s.webhook.notifications())
	counts := slices.Collect(maps.Values(startReport.Leaders))
	assert.LessOrEqual(t, slices.Max(counts)-slices.Min(counts), 1, "leaders: %v", startReport.Leaders)
	for _, diagnosis := range livetest.Diagnoses(t, c) {
		assert.EqualValues(t, "queue-not-replicated", diagnosis.Name,
			"the only warning must be about the classic queues")
	}
	requireClassicMessages(t, c, c.Nodes()...)

	t.Log("the silences have ended, and the Alertmanagers deduplicate notifications without TLS too")
	require.NoError(t, c.Stop(t.Context(), c.LoadBalancers()[0].Container, time.Minute))
	s.webhook.await(t, "RabbitMQLoadBalancerDown haproxy-h1")
	require.NoError(t, wait.Sleep(t.Context(), 30*time.Second))
	assert.Equal(t, []string{"RabbitMQLoadBalancerDown haproxy-h1"}, s.webhook.notifications())
}

// awaitSilenced waits until the alerts are firing, and are suppressed by the Alertmanager silence that
// `warren stop` created for the node. It then waits for as long as Alertmanager would take to send them.
func (s site) awaitSilenced(t *testing.T, node topology.NodeOutput, alerts ...string) {
	t.Helper()
	alertmanagers, err := prometheus.AlertmanagersOf(s.cluster.Outputs())
	require.NoError(t, err)
	eventually(t, "the silenced alerts", func() bool {
		silenced, err := alertmanagers.SilencedAlerts(t.Context(), []string{"warren stop " + node.Name})
		isMissing := func(alert string) bool { return !slices.Contains(silenced, alert) }
		return err == nil && !slices.ContainsFunc(alerts, isMissing)
	})
	require.NoError(t, wait.Sleep(t.Context(), 20*time.Second))
}
