package topology

import "strings"

// AlertmanagerMemory is the memory limit of Alertmanager's container, in bytes.
const AlertmanagerMemory = 128 << 20

// GrafanaMemory is that of Grafana's.
const GrafanaMemory = 384 << 20

// HasPrometheus reports whether the stack has a Prometheus and an Alertmanager of its own.
func (c *Cluster) HasPrometheus() bool { return c.Monitoring.Enabled && c.Monitoring.Remote == "" }

// HasGrafana reports whether it has a Grafana as well.
func (c *Cluster) HasGrafana() bool { return c.HasPrometheus() && c.Monitoring.GrafanaImage != "" }

// MonitoringMemory is what all containers of the monitoring may take, in bytes.
func (c *Cluster) MonitoringMemory() int64 {
	memory := c.Monitoring.MemoryLimit.Bytes() + AlertmanagerMemory
	if c.HasGrafana() {
		memory += GrafanaMemory
	}
	return memory
}

// MonitoringOutput tells how to reach a stack's Prometheus and Alertmanager. Their user is Outputs.Username,
// and the password Outputs.StatsPassword.
type MonitoringOutput struct {
	PrometheusURL   string `json:"prometheusUrl"`
	AlertmanagerURL string `json:"alertmanagerUrl"`
	// Prometheus and Alertmanager are the names of the containers.
	Prometheus   string `json:"prometheus"`
	Alertmanager string `json:"alertmanager"`
	// GrafanaURL and Grafana are empty if the stack has none.
	GrafanaURL string `json:"grafanaUrl,omitempty"`
	Grafana    string `json:"grafana,omitempty"`
	// Remote tells that the Prometheus is one elsewhere, at PrometheusURL. There is no Alertmanager then, and no
	// container.
	Remote bool `json:"remote,omitempty"`
	// Queues are regular expressions of names of queues that are watched each by itself.
	Queues []string `json:"queues,omitempty"`
	// Targets are the addresses of applications with metrics of their own, as host:port.
	Targets []string `json:"targets,omitempty"`
}

// MaxQueuePattern is how long a QueuePattern may be, in bytes. RabbitMQ refuses a longer one.
const MaxQueuePattern = 2000

// QueuePattern is a regular expression of the names that one of several expressions matches as a whole.
func QueuePattern(queues []string) string { return "^(?:(?:" + strings.Join(queues, ")|(?:") + "))$" }

// MonitoringHost is the name of the host that Prometheus and Alertmanager are on: that of the first load
// balancer; empty if the stack runs on one engine.
func (c *Cluster) MonitoringHost() string { return c.LoadBalancerHosts[0] }

// PrometheusContainerName is the name of the container that runs Prometheus.
func (c *Cluster) PrometheusContainerName() string { return c.NetworkName() + "-" + PrometheusHost }

// AlertmanagerContainerName is the name of the container that runs Alertmanager.
func (c *Cluster) AlertmanagerContainerName() string { return c.NetworkName() + "-" + AlertmanagerHost }

// GrafanaContainerName is the name of the container that runs Grafana.
func (c *Cluster) GrafanaContainerName() string { return c.NetworkName() + "-" + GrafanaHost }

// MonitoringVolumeName is the name of the volume with the data of one of the two containers.
func MonitoringVolumeName(container string) string { return container + VolumeSuffix }

// MonitoringOutput tells how to reach the stack's Prometheus; nil if it has none.
func (c *Cluster) MonitoringOutput() *MonitoringOutput {
	m := c.Monitoring
	if !m.Enabled {
		return nil
	}
	out := &MonitoringOutput{Queues: m.Queues, Targets: m.Targets}
	out.Remote, out.PrometheusURL = m.Remote != "", m.Remote
	at := func(port int) string { return c.httpURL(c.hostPort(c.MonitoringHost(), port), "") }
	if c.HasPrometheus() {
		out.Prometheus, out.PrometheusURL = c.PrometheusContainerName(), at(c.Ports.Prometheus)
		out.Alertmanager, out.AlertmanagerURL = c.AlertmanagerContainerName(), at(c.Ports.Alertmanager)
	}
	if c.HasGrafana() {
		out.Grafana, out.GrafanaURL = c.GrafanaContainerName(), at(c.Ports.Grafana)
	}
	return out
}
