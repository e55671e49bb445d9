package topology

import (
	"cmp"
	"regexp"
	"strings"
)

// ImagePrefix is the prefix of the images that Warren builds. These images are not published in any
// registry.
const ImagePrefix = "warren/"

// The default images, which are official images pinned to a release. OfficialImage is the RabbitMQ image of a
// new stack, and its series changes with Warren's releases.
const (
	OfficialImage             = "rabbitmq:4.4.2-management"
	OfficialHAProxyImage      = "haproxy:3.2.31"
	OfficialPrometheusImage   = "prom/prometheus:v3.5.5"
	OfficialAlertmanagerImage = "prom/alertmanager:v0.33.1"
)

// The images that Warren builds. Those named Local stand in for the official images, so that a stack that
// uses them can also be deployed without a registry.
const (
	// LocalImage is the name of the RabbitMQ images, whose tag is their series. As a stack's image, the name
	// alone leaves the series open; see [ImageFor].
	LocalImage = ImagePrefix + "rabbitmq"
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
	official := map[string]string{
		LocalImage + ":4.4":    OfficialImage,
		LocalImage + ":4.3":    "rabbitmq:4.3.9-management",
		LocalHAProxyImage:      OfficialHAProxyImage,
		LocalPrometheusImage:   OfficialPrometheusImage,
		LocalAlertmanagerImage: OfficialAlertmanagerImage,
	}[reference]
	tag, isRabbitMQ := strings.CutPrefix(reference, LocalImage+":")
	if official == "" && isRabbitMQ && seriesPattern.MatchString(tag) {
		return officialRelease(tag)
	}
	return official
}

// LeavesSeriesOpen reports whether a value of warren:image leaves the choice of the series to [ImageFor].
func LeavesSeriesOpen(image string) bool { return image == "" || image == LocalImage }

// ImageFor returns the RabbitMQ image of a stack. deployed is the release that the stack runs, such as
// "4.3.6", or its series if only that is known. It is empty for a new stack.
//
// If the settings name no series, a stack keeps the deployed series whatever Warren's default is, because an
// upgrade cannot be undone.
func ImageFor(c Config, deployed string) string {
	if !LeavesSeriesOpen(c.Image) {
		return c.Image
	}
	deployedSeries, _ := SeriesOfTag(deployed)
	configuredSeries, _ := ParseSeries(c.Series) // Package stackconfig reports an invalid value.
	series := cmp.Or(configuredSeries, deployedSeries, NewestSeries)
	local := LocalImage + ":" + series.String()
	switch {
	case c.Image == LocalImage:
		return local
	case series != NewestSeries && series == deployedSeries && releasePattern.MatchString(deployed):
		return officialRelease(deployed)
	}
	return OfficialEquivalent(local)
}

// officialRelease returns the official RabbitMQ image of a release, or of the newest release of a series.
func officialRelease(version string) string { return "rabbitmq:" + version + "-management" }

// NewestLocalImage returns the newest of Warren's RabbitMQ images that is present and has one of the
// [CurrentSeries]. If there is none, it returns the image of [NewestSeries].
func NewestLocalImage(isPresent func(reference string) bool) string {
	for _, series := range CurrentSeries {
		if image := LocalImage + ":" + series.String(); isPresent(image) {
			return image
		}
	}
	return LocalImage + ":" + NewestSeries.String()
}

// dockerHub matches the optional name of Docker's default registry at the start of a reference.
const dockerHub = `^((index\.|registry-1\.)?docker\.io/)?`

var (
	releasePattern       = regexp.MustCompile(`^\d+\.\d+\.\d+$`)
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
