//go:build cluster

package unattended

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/topology/certificate"
)

// TestTimersAndAlerts runs the commands of the systemd units that `warren timers` writes, on a stack whose
// certificates expire within minutes.
//
//cluster:long
func TestTimersAndAlerts(t *testing.T) {
	// A certificate can have as little as half of its lifetime left after a renewal, and that must be enough
	// for a deployment or a backup on a busy machine.
	const lifetime = 4 * time.Minute
	// lifetimes is for how many lifetimes the renewals run under traffic.
	const lifetimes = 3
	rules := filepath.Join(t.TempDir(), "rules.yml")
	writeRule := func(expr string) {
		text := fmt.Sprintf("groups: [{name: own, rules: [{alert: Own, expr: '%s'}]}]", expr)
		require.NoError(t, os.WriteFile(rules, []byte(text), 0o600))
	}
	s := livestack.New(t, map[string]any{
		"warren:tls": "required", "warren:tlsInterNode": true,
		"warren:monitoring": map[string]any{
			"backlogs":  []topology.Backlog{{Queues: "slow|burst", Messages: 50, For: "1m"}},
			"ruleFiles": []string{rules},
		},
	})
	// An invalid custom alert rule must be refused. A valid rule then replaces it.
	writeRule("sum(")
	requireRefused(t, s, "is rejected by Prometheus", "preview")
	writeRule(`rabbitmq_detailed_queue_messages{queue="slow"} > 50`)
	s.MustUp()
	hook := newWebhook(t, s.Gateway())
	s.Configure(map[string]any{"warren:tlsLifetime": fmt.Sprintf("%.0fm", lifetime.Minutes())})
	s.SetSecret("warren:alertReceivers", hook.receivers)
	c := livetest.Connect(t, s.MustUp())
	// The certificates have aged during the deployment, possibly enough for a warning. Start with fresh ones.
	runWarren(t, s, "renew")
	client, err := prometheus.NewClient(c.Outputs())
	require.NoError(t, err)
	// An old certificate can become due for a warning while it is being renewed. That warning is only pending
	// after the next scrape, so wait until Prometheus has scraped the new certificates.
	renewed, err := c.CertificateOf(t.Context(), c.Nodes()[0])
	require.NoError(t, err)
	oldCertificates := fmt.Sprintf("warren_certificate_expiration_timestamp_seconds < %d",
		renewed[0].NotAfter.Unix())
	eventually(t, "the metrics of the renewed certificates", func() bool {
		samples, err := client.Query(t.Context(), oldCertificates)
		return err == nil && len(samples) == 0
	})
	const certificateAlerts = `ALERTS{alertname=~"RabbitMQCertificate.*"}`
	eventually(t, "no certificate alerts", func() bool {
		alerts, err := client.Query(t.Context(), certificateAlerts)
		return err == nil && len(alerts) == 0
	})
	hook.clearNotifications()
	quietSince := time.Now()

	units := t.TempDir()
	backups := t.TempDir()
	runWarren(t, s, "timers", "--dir", units, "--backup-dir", backups, "--keep", "1",
		"--key", filepath.Join(t.TempDir(), "100% $ecret key"))
	files, err := filepath.Glob(filepath.Join(units, "*"))
	require.NoError(t, err)
	// There is a service and a timer for each of three tasks: renewal, backup and backup check.
	require.Len(t, files, 6)
	output, err := exec.CommandContext(t.Context(), "systemd-analyze", append([]string{"verify"}, files...)...).
		CombinedOutput()
	require.NoError(t, err, "%s", output)
	assert.Empty(t, string(output))
	runUnit := func(task topology.Task) string {
		services, err := filepath.Glob(filepath.Join(units, fmt.Sprintf("warren-%s-*-%s.service", s.Name, task)))
		require.NoError(t, err)
		require.Len(t, services, 1)
		return runService(t, s, services[0])
	}

	t.Log("a renewal does not deploy a pending change, and works although the containers of two jobs were " +
		"removed")
	s.Configure(map[string]any{"warren:heartbeatSeconds": 17})
	s.SetSecret("warren:alertReceivers", hook.receivers)
	s.Remove("haproxy-config", "rabbit2-join")
	containers := startTimes(t, s)
	var renewals int
	underTraffic(t, c, "renewals", func() {
		stopConnections := holdConnections(t, c)
		defer stopConnections()
		stopBacklogs := createBacklogs(t, c)
		defer stopBacklogs()
		for start := time.Now(); time.Since(start) < lifetimes*lifetime; {
			output := runUnit(topology.TaskRenew)
			if strings.Contains(output, "renewed") {
				renewals++
				t.Log(output)
			}
			require.NoError(t, wait.Sleep(t.Context(), 10*time.Second))
		}
	})
	// A certificate is renewed at least twice per lifetime.
	assert.GreaterOrEqual(t, renewals, 2*lifetimes)
	assert.Equal(t, containers, startTimes(t, s), "nothing was restarted")
	// Only the queue "slow" may cause alerts: the built-in backlog alert, and the custom alert "Own". The
	// webhook records each alert as its name, a space, and then its node label and queue label without a
	// separator.
	assert.ElementsMatch(t, []string{"RabbitMQQueueBacklog slow", "Own " + customAlertNode(t, c) + "slow"},
		hook.notifications())
	warnings, err := client.Query(t.Context(),
		fmt.Sprintf("max_over_time(%s[%ds])", certificateAlerts, int(time.Since(quietSince).Seconds())))
	require.NoError(t, err)
	assert.Empty(t, warnings, "no certificate alert may fire or be pending")

	t.Log("backups are pruned and checked, and do not bring an old certificate back")
	for range 2 {
		runUnit(topology.TaskRenew)
		t.Log(runUnit(topology.TaskBackup))
	}
	archives, err := filepath.Glob(filepath.Join(backups, "*.warren*"))
	require.NoError(t, err)
	assert.Len(t, archives, 1)
	runUnit(topology.TaskRenew)
	t.Log(runUnit(topology.TaskBackupCheck))

	t.Log("a timer that stops running leads to alerts, and a renewal repairs expired certificates")
	runWarren(t, s, "renew", "--alert-after", "1s")
	hook.await(t, "RabbitMQTaskOverdue renew")
	eventually(t, "a certificate expiry warning", func() bool {
		return slices.Contains(hook.notifications(), "RabbitMQCertificateExpiringSoon")
	})
	eventually(t, "the expiry", func() bool {
		_, err := c.CertificateOf(t.Context(), c.Nodes()[0])
		invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
		return ok && invalid.Reason == x509.Expired
	})
	t.Log(runUnit(topology.TaskRenew))
	livetest.WaitHealthy(t, c)
	runWarren(t, s, "timers", "--remove")
}

// customAlertNode returns the node that the custom alert is labeled with, which is the leader of the queue
// "slow".
func customAlertNode(t *testing.T, c *cluster.Cluster) string {
	t.Helper()
	leader, err := c.Leader(t.Context(), "/", "slow")
	require.NoError(t, err)
	return leader.Name
}

// runService runs the command of a unit as systemd would: in its working directory, with only its
// environment variables, and without a terminal. It adds the passphrase, which the unit expects to find in
// its secrets file.
func runService(t *testing.T, s *livestack.Stack, unitFile string) string {
	t.Helper()
	text, err := os.ReadFile(unitFile)
	require.NoError(t, err)
	command := exec.CommandContext(t.Context(), "sh", "-c")
	for line := range strings.Lines(strings.ReplaceAll(string(text), "%%", "%")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		switch key {
		case "WorkingDirectory":
			command.Dir = value
		case "Environment":
			command.Env = append(command.Env, strings.Trim(value, `"`))
		case "ExecStart": // The shell reads double quotes as systemd does, but escapes a dollar sign differently.
			command.Args = append(command.Args, "exec "+strings.ReplaceAll(value, "$$", `\$`))
		}
	}
	for _, variable := range s.Warren().Env {
		if strings.HasPrefix(variable, "PULUMI_CONFIG_PASSPHRASE=") {
			assert.NotContains(t, string(text), variable)
			command.Env = append(command.Env, variable)
		}
	}
	output, err := command.CombinedOutput()
	require.NoErrorf(t, err, "%s\n%s", text, output)
	return string(output)
}

// startTimes returns when the running containers of the stack were started, by their IDs.
func startTimes(t *testing.T, s *livestack.Stack) map[string]string {
	t.Helper()
	containers, err := s.Docker.Running(t.Context(), engine.OfStack(s.Cluster))
	require.NoError(t, err)
	times := map[string]string{}
	for _, c := range containers {
		details, err := s.Docker.Inspect(t.Context(), c.ID)
		require.NoError(t, err)
		times[c.ID] = details.State.StartedAt
	}
	return times
}

// holdConnections keeps a connection to every endpoint open, and opens new TLS connections every second.
// The test fails if any connection is closed or refused. The returned function stops dialing and closes the
// connections.
func holdConnections(t *testing.T, c *cluster.Cluster) (end func()) {
	t.Helper()
	endpoints := slices.Concat(c.Outputs().AMQPURLs, c.Outputs().BalancedAMQPURLs)
	var closers []func()
	for _, endpoint := range endpoints {
		// closeConnection fails the test if the connection has been lost in the meantime.
		_, closeConnection := openChannel(t, c, endpoint)
		closers = append(closers, closeConnection)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var dialing sync.WaitGroup
	dialing.Go(func() {
		for wait.Sleep(ctx, time.Second) == nil {
			for _, node := range c.Nodes() {
				_, err := c.CertificateOf(t.Context(), node)
				assert.NoError(t, err, node.Name)
			}
			_, err := c.CertificateOfBalancer(t.Context(), c.LoadBalancers()[0])
			assert.NoError(t, err, "the load balancer")
		}
	})
	return func() {
		cancel()
		dialing.Wait()
		for _, closeConnection := range closers {
			closeConnection()
		}
	}
}

// createBacklogs publishes 200 messages to each of two queues. The queue "slow" gets a consumer that cannot
// keep up. The queue "burst" gets a fast consumer after 30 seconds, so its backlog is too short for an
// alert. The returned function stops the consumers.
func createBacklogs(t *testing.T, c *cluster.Cluster) (end func()) {
	t.Helper()
	channel, closeConnection := openChannel(t, c, c.Outputs().AMQPURL)
	for _, queue := range []string{"slow", "burst"} {
		declareQueue(t, channel, queue, topology.QuorumQueue)
		publish(t, channel, "to-"+queue, 200)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var consuming sync.WaitGroup
	consume := func(queue string, initialDelay, interval time.Duration) {
		consuming.Go(func() {
			_ = wait.Sleep(ctx, initialDelay) // The loop below checks ctx.
			deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
			assert.NoError(t, err)
			for wait.Sleep(ctx, interval) == nil {
				select {
				case delivery := <-deliveries:
					if !assert.NoError(t, delivery.Ack(false)) {
						return
					}
				case <-ctx.Done():
				}
			}
		})
	}
	consume("slow", 0, 5*time.Second)
	consume("burst", 30*time.Second, 0)
	return func() {
		cancel()
		consuming.Wait()
		closeConnection()
	}
}

// TestCertbotHook renews an operator-provided certificate in the way that a certbot deploy hook does.
//
//cluster:long
func TestCertbotHook(t *testing.T) {
	pair, err := certificate.NewAuthority("public", time.Now())
	require.NoError(t, err)
	authority, err := certificate.ReadAuthority(pair)
	require.NoError(t, err)
	issue := func(name, renewal string) certificate.Pair {
		issued, err :=
			authority.Issue(certificate.Subject{Name: name, AltNames: []string{name}}, renewal, time.Now())
		require.NoError(t, err)
		return issued
	}
	first := issue("mq.example.com", "first")
	s := livestack.New(t, map[string]any{
		"warren:tls": "required", "warren:tlsNames": []string{"mq.example.com"},
		"warren:tlsCaCertificate": pair.Chain, "warren:tlsCertificate": first.Chain,
	})
	s.SetSecret("warren:tlsKey", first.Key)
	c := livetest.Connect(t, s.MustUp())
	// runDeployHook passes a certificate to `warren renew` as certbot does, in the directory that
	// RENEWED_LINEAGE names.
	runDeployHook := func(renewed certificate.Pair) ([]byte, error) {
		lineage := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(lineage, "fullchain.pem"), []byte(renewed.Chain), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(lineage, "privkey.pem"), []byte(renewed.Key), 0o600))
		command := s.Warren("renew")
		command.Env = append(command.Env, "RENEWED_LINEAGE="+lineage)
		return command.CombinedOutput()
	}
	requirePresented := func(want certificate.Pair) {
		chain, err := certificate.Parse(want.Chain)
		require.NoError(t, err)
		for _, node := range c.Nodes() {
			presented, err := c.CertificateOf(t.Context(), node)
			require.NoError(t, err)
			require.True(t, presented[0].Equal(chain[0]), node.Name)
		}
		presented, err := c.CertificateOfBalancer(t.Context(), c.LoadBalancers()[0])
		require.NoError(t, err)
		require.True(t, presented[0].Equal(chain[0]), "the load balancer")
	}

	second := issue("mq.example.com", "second")
	underTraffic(t, c, "certbot", func() {
		stopConnections := holdConnections(t, c)
		defer stopConnections()
		output, err := runDeployHook(issue("www.example.com", ""))
		require.Error(t, err)
		assert.Contains(t, string(output), "is not valid for mq.example.com")
		requirePresented(first)
		output, err = runDeployHook(second)
		require.NoError(t, err, "%s", output)
		t.Logf("%s", output)
		requirePresented(second)
		assert.NotContains(t, runWarren(t, s, "renew"), "renewed")
		runWarren(t, s, "up")
		requirePresented(second)
	})

	t.Log("a certificate from standard input also reaches a stopped node, which stays stopped")
	runWarren(t, s, "stop", "rabbit2")
	third := issue("mq.example.com", "third")
	command := s.Warren("renew", "--certificate", "-")
	command.Stdin = strings.NewReader(third.Key + third.Chain)
	output, err := command.CombinedOutput()
	require.NoError(t, err, "%s", output)
	assert.False(t, c.Serves(t.Context(), c.Nodes()[1]))
	runWarren(t, s, "start", "rabbit2")
	requirePresented(third)
}
