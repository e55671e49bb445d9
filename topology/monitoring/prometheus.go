package monitoring

import (
	"cmp"
	"fmt"

	"warren/topology"
)

// Files of Prometheus and Alertmanager inside their containers.
const (
	PrometheusPath = topology.UploadPath + "/prometheus.yml"
	RulesPath      = topology.UploadPath + "/rules.yml"
	// ownRulesDirectory contains the operator's rule files.
	ownRulesDirectory = topology.UploadPath + "/rules.d"
	// ClusterTLSPath configures TLS between the Alertmanagers, with the two files that follow.
	ClusterTLSPath      = topology.UploadPath + "/cluster-tls.yml"
	PeerCertificatePath = topology.UploadedInterNodePath
	PeerAuthorityPath   = topology.UploadedInterNodeAuthorityPath
	// WebPath asks for a password at the web pages of both.
	WebPath = topology.UploadPath + "/web.yml"
	// PasswordPath is the password with which Prometheus reads its own metrics and those of Alertmanager.
	PasswordPath     = topology.UploadPath + "/password"
	AlertmanagerPath = topology.UploadPath + "/alertmanager.yml"
	// CertificatePath is the certificate, with its key, of Prometheus or Alertmanager, and AuthorityPath that of
	// the authority, in stacks with TLS.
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
	// SampleLimit makes a target that suddenly has far more metrics fail instead of filling the disk.
	SampleLimit int            `yaml:"sample_limit,omitempty"`
	Targets     []staticConfig `yaml:"static_configs"`
	// Relabels says what is kept of what is read.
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

// tlsConfig says by what a target is recognised.
type tlsConfig struct {
	AuthorityFile string `yaml:"ca_file"`
	ServerName    string `yaml:"server_name,omitempty"`
}

type staticConfig struct {
	Targets []string          `yaml:"targets"`
	Labels  map[string]string `yaml:"labels,omitempty"`
}

// sampleLimit is several times the metrics of a node, which are aggregated over its queues and connections.
const sampleLimit = 20_000

// scrapeTimeout is less than the interval, as Prometheus asks for.
const scrapeTimeout = scrapeInterval - 1e9

// OwnRulesPath returns where Prometheus has the operator's rule file with an index, from 0.
func OwnRulesPath(index int) string { return fmt.Sprintf("%s/%d.yml", ownRulesDirectory, index+1) }

// PrometheusConf renders the configuration of the stack's own Prometheus. It sends its alerts to all
// Alertmanagers, and watches all monitors.
func PrometheusConf(s Stack) string {
	file := scrapes(s, AuthorityPath)
	own := func(job string, targets []Target) scrapeConfig {
		return s.withTLS(AuthorityPath, scrapeConfig{
			Name: job, BasicAuth: &basicAuth{s.Username, PasswordPath}, Targets: static("monitor", targets),
		})
	}
	file.RuleFiles = []string{RulesPath, ownRulesDirectory + "/*.yml"}
	file.Alerting = &alerting{[]scrapeConfig{own("", s.Alertmanagers)}}
	file.ScrapeConfigs = append(file.ScrapeConfigs,
		own("prometheus", s.Prometheuses), own("alertmanager", s.Alertmanagers))
	return render(file)
}

// ScrapeFile renders what is read of the stack, for `scrape_config_files` of another Prometheus. The
// certificate of the authority, in stacks with TLS, is a file beside it.
func ScrapeFile(s Stack, authority string) string {
	configs := scrapes(s, authority).ScrapeConfigs
	for i, c := range configs { // the other Prometheus may read less often than the alerts need
		configs[i].Interval = cmp.Or(c.Interval, duration(scrapeInterval))
		configs[i].Timeout = cmp.Or(c.Timeout, duration(scrapeTimeout))
	}
	return render(struct {
		ScrapeConfigs []scrapeConfig `yaml:"scrape_configs"`
	}{configs})
}

// withTLS is a reading, over TLS if the stack has it.
func (s Stack) withTLS(authority string, c scrapeConfig) scrapeConfig {
	if s.TLS {
		c.Scheme, c.TLS = "https", &tlsConfig{authority, s.ServerName}
	}
	return c
}

// scrapes is what any Prometheus reads of the stack.
func scrapes(s Stack, authority string) prometheusFile {
	var file prometheusFile
	file.Global.ScrapeInterval = duration(scrapeInterval)
	file.Global.ScrapeTimeout = duration(scrapeTimeout)
	file.Global.EvaluationInterval = duration(scrapeInterval)
	file.Global.ExternalLabels = map[string]string{"stack": s.Name}
	file.ScrapeConfigs = []scrapeConfig{
		s.withTLS(authority,
			scrapeConfig{Name: jobNodes, SampleLimit: sampleLimit, Targets: static("node", s.Nodes)}),
		s.withTLS(authority, scrapeConfig{
			Name: jobBalancers,
			// without listeners
			Params:      map[string][]string{"scope": {"global", "frontend", "backend", "server"}},
			SampleLimit: sampleLimit, Targets: static("balancer", s.Balancers),
		}),
		{Name: jobAgents, SampleLimit: sampleLimit, Targets: static("agent", s.Agents)},
	}
	if len(s.watchedQueues()) > 0 {
		file.ScrapeConfigs = append(file.ScrapeConfigs, s.withTLS(authority, s.queueScrape()))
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

// static are targets with their names under a label.
func static(label string, targets []Target) []staticConfig {
	var configs []staticConfig
	for _, t := range targets {
		// The default of instance is the address, which differs from host to host. Alertmanager only recognizes
		// the same alert from two Prometheus servers if all labels are equal.
		labels := map[string]string{label: t.Name, "instance": t.Name, "container": t.Container}
		configs = append(configs, staticConfig{Targets: []string{t.Address}, Labels: labels})
	}
	return configs
}

// PrometheusCommand runs Prometheus with its data in a folder.
func PrometheusCommand(m topology.Monitor, data string) []string {
	c := m.Cluster
	return []string{
		"prometheus",
		"--config.file=" + PrometheusPath,
		"--web.config.file=" + WebPath,
		"--web.external-url=" + m.Output().PrometheusURL,
		"--storage.tsdb.path=" + data,
		"--storage.tsdb.retention.time=" + c.Monitoring.Retention,
		fmt.Sprintf("--storage.tsdb.retention.size=%dB", c.Monitoring.RetentionSize.Bytes()),
		// A dashboard that asks for too much fails by itself, and not with all of Prometheus.
		"--query.max-samples=5000000",
		"--query.timeout=20s",
	}
}

// AlertmanagerCommand runs Alertmanager with its data in a directory, in a cluster with the other monitors.
func AlertmanagerCommand(m topology.Monitor, data string) []string {
	command := []string{
		"alertmanager",
		"--config.file=" + AlertmanagerPath,
		"--web.config.file=" + WebPath,
		"--web.external-url=" + m.Output().AlertmanagerURL,
		"--storage.path=" + data,
	}
	if len(m.Peers()) == 0 {
		return append(command, "--cluster.listen-address=")
	}
	address := func(host string) string {
		return onNetwork(m.Cluster.Host(host).Address, topology.AlertmanagerClusterPort)
	}
	command = append(command,
		"--cluster.listen-address="+onNetwork("0.0.0.0", topology.AlertmanagerClusterPort),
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
	return render(object{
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
