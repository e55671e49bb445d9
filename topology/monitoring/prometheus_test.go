package monitoring

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
	"golang.org/x/crypto/bcrypt"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

var testSecrets = topology.Secrets{AdminPassword: "admin's", StatsPassword: "stats' w:ö",
	ErlangCookie: "COOKIE"}

//cluster:short
func TestPromtoolAcceptsTheConfiguration(t *testing.T) {
	for name, config := range map[string]topology.Config{
		"plain text": monitoredConfig, "TLS": {TLS: topology.TLSRequired, Monitoring: monitoredConfig.Monitoring},
	} {
		t.Run(name, func(t *testing.T) { checkWithPromtool(t, stackOf(t, config)) })
	}
}

func checkWithPromtool(t *testing.T, s Stack) {
	t.Helper()
	runPromtool, dir := promtool(t), t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755))
	authority, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	for name, text := range map[string]string{
		"prometheus.yml":  strings.ReplaceAll(PrometheusConf(s), topology.UploadPath+"/", ""),
		"rules.yml":       RuleFile(s.Name, Rules(s)),
		"web.yml":         strings.ReplaceAll(WebConf(s, testSecrets), topology.UploadPath+"/", ""),
		"password":        testSecrets.StatsPassword,
		"ca.pem":          authority.Chain,
		"certificate.pem": authority.PEM(),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	output, err := runPromtool(dir, "check", "config", "--lint=all", "--lint-fatal", "prometheus.yml")
	require.NoErrorf(t, err, "%s", output)
	output, err = runPromtool(dir, "check", "web-config", "web.yml")
	require.NoErrorf(t, err, "%s", output)
}

func TestPasswordHashIsValidBcrypt(t *testing.T) {
	// The last password exceeds bcrypt's limit of 72 bytes.
	for _, password := range []string{"x", testSecrets.StatsPassword, strings.Repeat("long", 30)} {
		hash := passwordHash(password)
		require.NoError(t, bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)))
		assert.Error(t, bcrypt.CompareHashAndPassword([]byte(hash), []byte("another than "+password)))
	}
}

func TestFilesHaveNoPassword(t *testing.T) {
	s := testStack(t)
	for _, text := range []string{
		PrometheusConf(s), RuleFile(s.Name, Rules(s)), WebConf(s, testSecrets),
	} {
		for _, secret := range []string{testSecrets.AdminPassword, testSecrets.StatsPassword,
			testSecrets.ErlangCookie} {
			assert.NotContains(t, text, secret)
		}
	}
}

func TestEveryNodeAndLoadBalancerIsScraped(t *testing.T) {
	// The nodes serve metrics on port 15692 (15691 with TLS), the load balancers on 8405 (8406 with TLS), and
	// the agents on 15700. Prometheus runs on the first host, whose containers it reaches by name.
	for name, tc := range map[string]struct {
		config topology.Config
		want   []string
	}{
		"one engine": {topology.Config{}, []string{
			"rabbit1:15692", "rabbit2:15692", "rabbit3:15692", "haproxy:8405",
			"rabbit1:15700", "rabbit2:15700", "rabbit3:15700",
		}},
		"hosts": {topology.Config{Hosts: threeHosts, TLS: topology.TLSOff},
			[]string{
				"rabbit1:15692", "192.0.2.2:15692", "192.0.2.3:15692", "haproxy:8405", "192.0.2.2:8405",
				"rabbit1:15700", "192.0.2.2:15700", "192.0.2.3:15700",
			}},
		"hosts with TLS": {topology.Config{Hosts: threeHosts, TLS: topology.TLSOptional},
			[]string{
				"rabbit1:15691", "192.0.2.2:15691", "192.0.2.3:15691", "haproxy:8406", "192.0.2.2:8406",
				"rabbit1:15700", "192.0.2.2:15700", "192.0.2.3:15700",
			}},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, err := stackconfig.New("test", tc.config)
			require.NoError(t, err)
			var file prometheusFile
			require.NoError(t, yaml.Unmarshal([]byte(PrometheusConf(FromOutputs(cluster.Outputs(topology.Secrets{})))), &file))
			var targets []string
			// The first three jobs scrape the nodes, the load balancers and the nodes' agents.
			for _, job := range file.ScrapeConfigs[:3] {
				for _, target := range job.Targets {
					targets = append(targets, target.Targets[0]+target.Labels["__metrics_path__"])
				}
			}
			assert.Equal(t, tc.want, targets)
		})
	}
}

func TestMonitoredQueuesHaveTheirOwnJob(t *testing.T) {
	text := PrometheusConf(testStack(t))
	assert.Contains(t, text, "metrics_path: /metrics/detailed")
	assert.Contains(t, text, "- orders|invoices\n", "nodes must be asked for only these queues")
	assert.Contains(t, text, "regex: ^(?:(?:orders)|(?:invoices.*))$",
		"Prometheus must filter for nodes that ignore the parameter")
	assert.NotContains(t, PrometheusConf(Stack{Name: "test"}), "/metrics/detailed",
		"there must be no per-queue job without monitored queues")
}

func TestScrapingOverTLS(t *testing.T) {
	config := monitoredConfig
	config.TLS = topology.TLSRequired
	s := stackOf(t, config)
	text := PrometheusConf(s)
	assert.Equal(t, 6, strings.Count(text, ":15691"), "three nodes in each of two jobs")
	assert.Equal(t, 1, strings.Count(text, ":8406"), "the load balancer")
	// The six configurations with TLS are the jobs for the nodes, the load balancers, the monitored queues,
	// Prometheus and Alertmanager, and the connection over which alerts are sent to Alertmanager.
	assert.Equal(t, 6, strings.Count(text, "scheme: https"),
		"all connections except those to the agents use TLS")
	assert.Equal(t, 6, strings.Count(text, "server_name: 127.0.0.1"),
		"a custom certificate may include only the address that clients connect to")
	assert.Contains(t, WebConf(s, testSecrets), "cert_file: "+CertificatePath)

	config.TLSNames = []string{"rabbit.example.com"}
	assert.Equal(t, 6, strings.Count(PrometheusConf(stackOf(t, config)), "server_name: rabbit.example.com"))
	plain := testStack(t)
	assert.NotContains(t, PrometheusConf(plain)+WebConf(plain, testSecrets), "tls")
}
