package topology

import "regexp"

// ImagePrefix begins the references of the images that Warren makes. No registry has them.
const ImagePrefix = "warren/"

// The official images, by release.
const (
	OfficialImage             = "rabbitmq:4.3.6-management"
	OfficialHAProxyImage      = "haproxy:3.2.26"
	OfficialPrometheusImage   = "prom/prometheus:v3.5.3"
	OfficialAlertmanagerImage = "prom/alertmanager:v0.33.1"
)

// The images that Warren makes. A clone takes the first four by default.
const (
	// DefaultImage is the RabbitMQ image.
	DefaultImage = ImagePrefix + "rabbitmq:4.3"
	// DefaultHAProxyImage is the load balancer's.
	DefaultHAProxyImage = ImagePrefix + "haproxy:3.2"
	// DefaultPrometheusImage and DefaultAlertmanagerImage are those that watch a stack.
	DefaultPrometheusImage   = ImagePrefix + "prometheus:3.5"
	DefaultAlertmanagerImage = ImagePrefix + "alertmanager:0.33"
	// KeepalivedImage has what gives a virtual address to one of several hosts.
	KeepalivedImage = ImagePrefix + "keepalived:2.3"
	// NetworkToolsImage has what changes the network between containers, with which faults are injected.
	NetworkToolsImage = ImagePrefix + "nettools:2"
	// DiskToolsImage has the simulated disk, with which storage faults are injected.
	DiskToolsImage = ImagePrefix + "disktools:3"
	// ClockToolsImage has what gives a node another clock.
	ClockToolsImage = ImagePrefix + "clocktools:1"
)

// dockerHub matches the optional name of Docker's default registry at the start of a reference.
const dockerHub = `^((index\.|registry-1\.)?docker\.io/)?`

var (
	ownImage      = regexp.MustCompile(dockerHub + ImagePrefix)
	officialImage = regexp.MustCompile(dockerHub +
		`((library/)?(rabbitmq|haproxy)|prom/(prometheus|alertmanager)|grafana/grafana)` +
		`(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?$`)
)

// IsOwnImage reports whether a reference names one of the images that Warren builds.
func IsOwnImage(reference string) bool { return ownImage.MatchString(reference) }

// IsOfficialImage reports whether a reference names an official image of a program that Warren deploys.
func IsOfficialImage(reference string) bool { return officialImage.MatchString(reference) }

// Images are the references of the images that the stack's containers have.
func (c *Cluster) Images() []string {
	images := []string{c.Image, c.HAProxyImage}
	if c.VirtualAddress != "" {
		images = append(images, KeepalivedImage)
	}
	if c.HasPrometheus() {
		images = append(images, c.Monitoring.PrometheusImage, c.Monitoring.AlertmanagerImage)
	}
	if c.HasGrafana() {
		images = append(images, c.Monitoring.GrafanaImage)
	}
	return images
}
