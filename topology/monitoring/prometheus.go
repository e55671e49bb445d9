package monitoring

import (
	"cmp"
	"fmt"
	"time"

	"warren/topology"
)

// Files of Prometheus and Alertmanager inside their containers.
const (
	PrometheusPath = topology.UploadPath + "/prometheus.yml"
	RulesPath      = topology.UploadPath + "/rules.yml"
	// operatorRulesDirectory contains the alerting rules that the operator has written, as opposed to Warren's
	// rules in RulesPath.
	operatorRulesDirectory = topology.UploadPath + "/rules.d"
	// ClusterTLSPath configures TLS between the Alertmanagers. It refers to PeerCertificatePath and
	// PeerAuthorityPath.
	ClusterTLSPath      = topology.UploadPath + "/cluster-tls.yml"
	PeerCertificatePath = topology.UploadedInterNodePath
	PeerAuthorityPath   = topology.UploadedInterNodeAuthorityPath
	// WebPath configures authentication and TLS for the web UIs of Prometheus and Alertmanager.
	WebPath = topology.UploadPath + "/web.yml"
	// PasswordPath contains the password that Prometheus uses to scrape itself and Alertmanager.
	PasswordPath     = topology.UploadPath + "/password"
	AlertmanagerPath = topology.UploadPath + "/alertmanager.yml"
	// CertificatePath contains the certificate and key of Prometheus or Alertmanager, and AuthorityPath
	// contains the CA certificate. They exist only in stacks with TLS.
	CertificatePath = topology.UploadPath + "/certificate.pem"
	AuthorityPath   = topology.UploadPath + "/ca.pem"
)

type prometheusFile struct {
	Global struct {
		ScrapeInterval     string            `yaml:"scrape_interval"`
		ScrapeTimeout      string            `yaml:"scrape_timeout"`
		EvaluationInterval string            `yaml:"evaluation_interval"`
		ExternalLabels     map[string]string `yaml:"external_labels"`
	} `yaml:"global"`
	RuleFiles     []string       `yaml:"rule_files,omitempty"`
	Alerting      *alerting      `yaml:"alerting,omitempty"`
	ScrapeConfigs []scrapeConfig `yaml:"scrape_configs"`
}

type alerting struct {
	Alertmanagers []scrapeConfig `yaml:"alertmanagers"`
}

type scrapeConfig struct {
	Name      string              `yaml:"job_name,omitempty"`
	Interval  string              `yaml:"scrape_interval,omitempty"`
	Timeout   string              `yaml:"scrape_timeout,omitempty"`
	Path      string              `yaml:"metrics_path,omitempty"`
	Scheme    string              `yaml:"scheme,omitempty"`
	TLS       *tlsConfig          `yaml:"tls_config,omitempty"`
	BasicAuth *basicAuth          `yaml:"basic_auth,omitempty"`
	Params    map[string][]string `yaml:"params,omitempty"`
	// SampleLimit fails the scrape of a target that suddenly exports far more metrics, so that it cannot fill
	// the disk.
	SampleLimit int            `yaml:"sample_limit,omitempty"`
	Targets     []staticConfig `yaml:"static_configs"`
	// Relabels selects which of the scraped metrics are stored.
	Relabels []relabel `yaml:"metric_relabel_configs,omitempty"`
}

type relabel struct {
	From   []string `yaml:"source_labels,flow"`
	Regex  string   `yaml:"regex"`
	Action string   `yaml:"action"`
}

type basicAuth struct {
	Username     string `yaml:"username"`
	PasswordFile string `yaml:"password_file"`
}

// tlsConfig specifies how a target's certificate is verified.
type tlsConfig struct {
	AuthorityFile string `yaml:"ca_file"`
	ServerName    string `yaml:"server_name,omitempty"`
}

type staticConfig struct {
	Targets []string          `yaml:"targets"`
	Labels  map[string]string `yaml:"labels,omitempty"`
}

// sampleLimit is the maximum number of samples in one scrape of a target. It is several times the number of
// samples that a node exports. A node's number of samples does not grow with the load, because the node
// aggregates over its queues and connections.
const sampleLimit = 20_000

// scrapeTimeout is shorter than the scrape interval, as Prometheus requires.
const scrapeTimeout = scrapeInterval - time.Second

// OperatorRulesPath returns the path in the Prometheus container of the operator's rule file with the given
// zero-based index.
func OperatorRulesPath(index int) string {
	return fmt.Sprintf("%s/%d.yml", operatorRulesDirectory, index+1)
}

// PrometheusConf renders the configuration of the stack's own Prometheus. That Prometheus sends its alerts
// to all Alertmanagers. In addition to the jobs in baseConfig, it scrapes every Prometheus and Alertmanager
// of the stack.
func PrometheusConf(s Stack) string {
	file := baseConfig(s, AuthorityPath)
	monitorJob := func(job string, targets []Target) scrapeConfig {
		return s.withTLS(AuthorityPath, scrapeConfig{
			Name: job, BasicAuth: &basicAuth{s.Username, PasswordPath}, Targets: staticConfigs("monitor", targets),
		})
	}
	file.RuleFiles = []string{RulesPath, operatorRulesDirectory + "/*.yml"}
	// The alerting section has the same format as a scrape job, but no job name.
	file.Alerting = &alerting{[]scrapeConfig{monitorJob("", s.Alertmanagers)}}
	file.ScrapeConfigs = append(file.ScrapeConfigs,
		monitorJob("prometheus", s.Prometheuses), monitorJob("alertmanager", s.Alertmanagers))
	return renderYAML(file)
}

// ScrapeFile renders the stack's scrape jobs for the `scrape_config_files` setting of an external
// Prometheus. caPath is the path of the CA certificate, which is used only if the stack has
// TLS.
func ScrapeFile(s Stack, caPath string) string {
	configs := baseConfig(s, caPath).ScrapeConfigs
	// Set the intervals explicitly, because the external Prometheus may scrape less often than the alerts
	// require.
	for i, c := range configs {
		configs[i].Interval = cmp.Or(c.Interval, formatDuration(scrapeInterval))
		configs[i].Timeout = cmp.Or(c.Timeout, formatDuration(scrapeTimeout))
	}
	return renderYAML(struct {
		ScrapeConfigs []scrapeConfig `yaml:"scrape_configs"`
	}{configs})
}

// withTLS enables TLS in a scrape configuration if the stack uses TLS.
func (s Stack) withTLS(caPath string, c scrapeConfig) scrapeConfig {
	if s.TLS {
		c.Scheme = "https"
		c.TLS = &tlsConfig{caPath, s.ServerName}
	}
	return c
}

// baseConfig returns the configuration that the stack's own Prometheus and an external Prometheus have in
// common.
func baseConfig(s Stack, caPath string) prometheusFile {
	var file prometheusFile
	file.Global.ScrapeInterval = formatDuration(scrapeInterval)
	file.Global.ScrapeTimeout = formatDuration(scrapeTimeout)
	file.Global.EvaluationInterval = formatDuration(scrapeInterval)
	file.Global.ExternalLabels = map[string]string{"stack": s.Name}
	file.ScrapeConfigs = []scrapeConfig{
		s.withTLS(caPath,
			scrapeConfig{Name: jobNodes, SampleLimit: sampleLimit, Targets: staticConfigs("node", s.Nodes)}),
		s.withTLS(caPath, scrapeConfig{
			Name: jobBalancers,
			// Leave out the metrics of listeners.
			Params:      map[string][]string{"scope": {"global", "frontend", "backend", "server"}},
			SampleLimit: sampleLimit, Targets: staticConfigs("balancer", s.Balancers),
		}),
		{Name: jobAgents, SampleLimit: sampleLimit, Targets: staticConfigs("agent", s.Agents)},
	}
	if len(s.watchedQueues()) > 0 {
		file.ScrapeConfigs = append(file.ScrapeConfigs, s.withTLS(caPath, s.queueScrape()))
	}
	if len(s.Applications) > 0 {
		file.ScrapeConfigs = append(file.ScrapeConfigs, scrapeConfig{
			Name: jobApplications, SampleLimit: sampleLimit, Targets: []staticConfig{{Targets: s.Applications}},
		})
	}
	for i := range file.ScrapeConfigs {
		file.ScrapeConfigs[i].Name = s.Prefix + file.ScrapeConfigs[i].Name
	}
	return file
}

// staticConfigs converts targets to static configurations, and stores each target's name in the given
// label.
func staticConfigs(label string, targets []Target) []staticConfig {
	var configs []staticConfig
	for _, t := range targets {
		// Set the instance label to the target's name. By default it would be the target's address, which depends
		// on the host that Prometheus runs on. Alertmanager deduplicates alerts from two Prometheus servers only
		// if all of their labels are equal.
		labels := map[string]string{label: t.Name, "instance": t.Name, "container": t.Container}
		configs = append(configs, staticConfig{Targets: []string{t.Address}, Labels: labels})
	}
	return configs
}

// PrometheusCommand returns the command line that runs Prometheus with its data in dataDir.
func PrometheusCommand(m topology.Monitor, dataDir string) []string {
	c := m.Cluster
	return []string{
		"prometheus",
		"--config.file=" + PrometheusPath,
		"--web.config.file=" + WebPath,
		"--web.external-url=" + m.Output().PrometheusURL,
		"--storage.tsdb.path=" + dataDir,
		"--storage.tsdb.retention.time=" + c.Monitoring.Retention,
		fmt.Sprintf("--storage.tsdb.retention.size=%dB", c.Monitoring.RetentionSize.Bytes()),
		// These limits make an expensive query fail instead of taking down Prometheus.
		"--query.max-samples=5000000",
		"--query.timeout=20s",
	}
}

// AlertmanagerCommand returns the command line that runs Alertmanager with its data in dataDir. A monitor
// is the Prometheus and the Alertmanager on one host. If the stack has other monitors than m, their
// Alertmanagers form a cluster with this one.
func AlertmanagerCommand(m topology.Monitor, dataDir string) []string {
	command := []string{
		"alertmanager",
		"--config.file=" + AlertmanagerPath,
		"--web.config.file=" + WebPath,
		"--web.external-url=" + m.Output().AlertmanagerURL,
		"--storage.path=" + dataDir,
	}
	if len(m.Peers()) == 0 {
		// An empty address disables clustering.
		return append(command, "--cluster.listen-address=")
	}
	address := func(host string) string {
		return hostPort(m.Cluster.Host(host).Address, topology.AlertmanagerClusterPort)
	}
	command = append(command,
		"--cluster.listen-address="+hostPort("0.0.0.0", topology.AlertmanagerClusterPort),
		"--cluster.advertise-address="+address(m.Host))
	for _, peer := range m.Peers() {
		command = append(command, "--cluster.peer="+address(peer.Host))
	}
	if m.Cluster.HasTLS() {
		command = append(command, "--cluster.tls-config="+ClusterTLSPath)
	}
	return command
}

// ClusterTLSConf renders the file that makes the Alertmanagers authenticate each other with certificates:
// https://prometheus.io/docs/alerting/latest/https/#gossip-traffic.
func ClusterTLSConf() string {
	return renderYAML(object{
		"tls_server_config": object{
			"cert_file": PeerCertificatePath, "key_file": PeerCertificatePath,
			"client_ca_file": PeerAuthorityPath, "client_auth_type": "RequireAndVerifyClientCert",
		},
		"tls_client_config": object{
			"cert_file": PeerCertificatePath, "key_file": PeerCertificatePath,
			"ca_file": PeerAuthorityPath, "server_name": topology.AlertmanagerHost,
		},
	})
}
