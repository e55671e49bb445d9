package topology

import "regexp"

// ImagePrefix is the prefix of the images that Warren builds. These images are not published in any
// registry.
const ImagePrefix = "warren/"

// The default images, which are official images pinned to a release. OfficialImage is the RabbitMQ image.
const (
	OfficialImage             = "rabbitmq:4.3.6-management"
	OfficialHAProxyImage      = "haproxy:3.2.26"
	OfficialPrometheusImage   = "prom/prometheus:v3.5.3"
	OfficialAlertmanagerImage = "prom/alertmanager:v0.33.1"
)

// The images that Warren builds. Those named Local stand in for the official images, so that a stack that
// uses them can also be deployed without a registry.
const (
	// LocalImage is the RabbitMQ image.
	LocalImage = ImagePrefix + "rabbitmq:4.3"
	// LocalHAProxyImage is the load balancer image.
	LocalHAProxyImage = ImagePrefix + "haproxy:3.2"
	// LocalPrometheusImage and LocalAlertmanagerImage are the monitoring images.
	LocalPrometheusImage   = ImagePrefix + "prometheus:3.5"
	LocalAlertmanagerImage = ImagePrefix + "alertmanager:0.33"
	// KeepalivedImage contains keepalived, which assigns the virtual address to one of the hosts.
	KeepalivedImage = ImagePrefix + "keepalived:2.3"
	// NetworkToolsImage contains the tools that inject network faults between containers.
	NetworkToolsImage = ImagePrefix + "nettools:2"
	// DiskToolsImage contains the simulated disk that is used to inject storage faults.
	DiskToolsImage = ImagePrefix + "disktools:3"
	// ClockToolsImage contains the tools that shift a node's clock.
	ClockToolsImage = ImagePrefix + "clocktools:1"
)

// OfficialEquivalent returns the official image that one of Warren's own images is a tag of if a registry is
// reachable. It returns an empty string for any other reference.
func OfficialEquivalent(reference string) string {
	return map[string]string{
		LocalImage:                    OfficialImage,
		LocalHAProxyImage:             OfficialHAProxyImage,
		LocalPrometheusImage:          OfficialPrometheusImage,
		LocalAlertmanagerImage:        OfficialAlertmanagerImage,
		ImagePrefix + "rabbitmq:3.10": "rabbitmq:3.10-management",
		ImagePrefix + "rabbitmq:4.0":  "rabbitmq:4.0-management",
	}[reference]
}

// dockerHub matches the optional name of Docker's default registry at the start of a reference.
const dockerHub = `^((index\.|registry-1\.)?docker\.io/)?`

var (
	ownImagePattern      = regexp.MustCompile(dockerHub + ImagePrefix)
	officialImagePattern = regexp.MustCompile(dockerHub +
		`((library/)?(rabbitmq|haproxy)|prom/(prometheus|alertmanager)|grafana/grafana)` +
		`(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?$`)
)

// IsOwnImage reports whether a reference names one of the images that Warren builds.
func IsOwnImage(reference string) bool { return ownImagePattern.MatchString(reference) }

// IsOfficialImage reports whether a reference names an official image of a program that Warren deploys.
func IsOfficialImage(reference string) bool { return officialImagePattern.MatchString(reference) }

// Images returns the references of all images that the stack's containers use.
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
