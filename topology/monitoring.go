package topology

import (
	"slices"
	"strings"
)

// AlertmanagerMemory is the memory limit of Alertmanager's container, in bytes.
const AlertmanagerMemory = 128 << 20

// GrafanaMemory is the memory limit of Grafana's container, in bytes. It is Grafana's stated minimum.
const GrafanaMemory = 512 << 20

// WatchdogReceiver is the name of the Alertmanager receiver for the watchdog alert, which always fires to
// show that alerting works. The receiver gets no other alerts.
const WatchdogReceiver = "watchdog"

// HasPrometheus reports whether the stack has a Prometheus and an Alertmanager of its own.
func (c *Cluster) HasPrometheus() bool { return c.Monitoring.Enabled && c.Monitoring.Remote == "" }

// HasGrafana reports whether the stack has its own Grafana in addition to its own Prometheus.
func (c *Cluster) HasGrafana() bool { return c.HasPrometheus() && c.Monitoring.GrafanaImage != "" }

// Monitor is a Prometheus and an Alertmanager on one host. A stack on several hosts has two monitors. Both
// evaluate all alerts, and their Alertmanagers form a cluster, so that each notification is sent once.
type Monitor struct {
	// Host is the name of the monitor's host. It is empty if the stack runs on a single Docker engine.
	Host    string
	Cluster *Cluster
}

// Monitors returns the monitors of the stack. There are none unless the stack has its own Prometheus.
func (c *Cluster) Monitors() []Monitor {
	if !c.HasPrometheus() {
		return nil
	}
	monitors := make([]Monitor, len(c.MonitoringHosts))
	for i, host := range c.MonitoringHosts {
		monitors[i] = Monitor{host, c}
	}
	return monitors
}

// MonitorOn returns the monitor on the given host, and reports whether that host has one.
func (c *Cluster) MonitorOn(host string) (Monitor, bool) {
	return Monitor{host, c}, c.HasPrometheus() && slices.Contains(c.MonitoringHosts, host)
}

// Peers returns the other monitors of the stack.
func (m Monitor) Peers() []Monitor {
	return slices.DeleteFunc(m.Cluster.Monitors(), func(other Monitor) bool { return other.Host == m.Host })
}

// HasGrafana reports whether the stack's Grafana runs on this monitor's host. Only the first monitor has a
// Grafana.
func (m Monitor) HasGrafana() bool {
	return m.Cluster.HasGrafana() && m.Host == m.Cluster.MonitoringHosts[0]
}

// Name returns the name within the stack of one of the monitor's programs, such as "prometheus-h1", or just
// "prometheus" on a single Docker engine. The program argument is [PrometheusHost], [AlertmanagerHost] or
// [GrafanaHost]. These constants are the host names of containers, and do not name a machine as
// Monitor.Host does.
func (m Monitor) Name(program string) string { return strings.TrimSuffix(program+"-"+m.Host, "-") }

// ContainerName returns the name of the container that runs a program. See [Monitor.Name].
func (m Monitor) ContainerName(program string) string {
	return m.Cluster.NetworkName() + "-" + m.Name(program)
}

// Memory returns the sum of the memory limits of the monitor's containers, in bytes.
func (m Monitor) Memory() int64 {
	memory := m.Cluster.Monitoring.MemoryLimit.Bytes() + AlertmanagerMemory
	if m.HasGrafana() {
		memory += GrafanaMemory
	}
	return memory
}

// Output returns the stack output that describes how to reach the monitor.
func (m Monitor) Output() MonitorOutput {
	c := m.Cluster
	url := func(port int) string { return c.httpURL(c.publishedEndpoint(m.Host, port), "") }
	out := MonitorOutput{
		Host:            m.Host,
		Prometheus:      m.ContainerName(PrometheusHost),
		PrometheusURL:   url(c.Ports.Prometheus),
		Alertmanager:    m.ContainerName(AlertmanagerHost),
		AlertmanagerURL: url(c.Ports.Alertmanager),
	}
	if m.HasGrafana() {
		out.Grafana = m.ContainerName(GrafanaHost)
		out.GrafanaURL = url(c.Ports.Grafana)
	}
	return out
}

// MonitoringVolumeName returns the name of the data volume of a monitoring container.
func MonitoringVolumeName(container string) string { return container + VolumeSuffix }

// MonitorOutput describes how to reach a [Monitor]. To log in to its web UIs, use Outputs.Username and
// Outputs.StatsPassword.
type MonitorOutput struct {
	Host            string `json:"host,omitempty"`
	PrometheusURL   string `json:"prometheusUrl"`
	AlertmanagerURL string `json:"alertmanagerUrl"`
	// Prometheus and Alertmanager are the names of the containers.
	Prometheus   string `json:"prometheus"`
	Alertmanager string `json:"alertmanager"`
	// GrafanaURL and Grafana are empty if the host has no Grafana.
	GrafanaURL string `json:"grafanaUrl,omitempty"`
	Grafana    string `json:"grafana,omitempty"`
}

// Containers returns the names of the monitor's containers.
func (m MonitorOutput) Containers() []string {
	if m.Grafana == "" {
		return []string{m.Prometheus, m.Alertmanager}
	}
	return []string{m.Prometheus, m.Alertmanager, m.Grafana}
}

// MonitoringOutput describes how a stack is monitored.
type MonitoringOutput struct {
	// Monitors lists the stack's own monitors. It is empty if Remote is set.
	Monitors []MonitorOutput `json:"monitors,omitempty"`
	// Remote is the URL of an external Prometheus.
	Remote string `json:"remoteUrl,omitempty"`
	// Queues are regular expressions for the names of the queues that are monitored individually.
	Queues []string `json:"queues,omitempty"`
	// Backlogs defines alerts for queues that contain too many messages.
	Backlogs []Backlog `json:"backlogs,omitempty"`
	// Targets are the host:port addresses of applications that export their own metrics.
	Targets []string `json:"targets,omitempty"`
}

// MonitoringOutput returns the stack output that describes the monitoring, or nil if monitoring is
// disabled.
func (c *Cluster) MonitoringOutput() *MonitoringOutput {
	m := c.Monitoring
	if !m.Enabled {
		return nil
	}
	out := &MonitoringOutput{Remote: m.Remote, Queues: m.Queues, Backlogs: m.Backlogs, Targets: m.Targets}
	for _, monitor := range c.Monitors() {
		out.Monitors = append(out.Monitors, monitor.Output())
	}
	return out
}

// Monitors returns the stack's own monitors, if it has any.
func (o Outputs) Monitors() []MonitorOutput {
	if o.Monitoring == nil {
		return nil
	}
	return o.Monitoring.Monitors
}

// MaxQueuePattern is the maximum length of a [QueuePattern] in bytes. RabbitMQ rejects longer patterns.
const MaxQueuePattern = 2000

// QueuePattern combines regular expressions into one that matches a queue name if any of them matches the
// whole name.
func QueuePattern(queues []string) string { return "^(?:(?:" + strings.Join(queues, ")|(?:") + "))$" }

// WatchedQueues returns regular expressions for the names of all queues whose individual metrics Prometheus
// needs. These are the expressions in queues, and those that the backlog alerts apply to.
func WatchedQueues(queues []string, backlogs []Backlog) []string {
	watched := slices.Clone(queues)
	for _, backlog := range backlogs {
		if !slices.Contains(watched, backlog.Queues) {
			watched = append(watched, backlog.Queues)
		}
	}
	return watched
}
