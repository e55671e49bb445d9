package stackconfig

import (
	"fmt"
	"maps"
	"net/netip"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/distribution/reference"

	"warren/internal/suggest"
	"warren/topology"
)

// checker gives a validation rule access to the whole cluster, and records problems under the key of the
// setting that is being validated.
type checker struct {
	*topology.Cluster
	// original is the configuration as the operator wrote it, without defaults.
	original topology.Config
	key      string
	problems *topology.Problems
}

// add reports a problem. The description continues a sentence that begins with the key.
func (c checker) add(description, remedy string) { c.problems.Add(c.key, description, remedy) }

// invalid reports a malformed value.
func (c checker) invalid(value, remedy string) { c.add("is "+quoted(value), remedy) }

// at returns a checker that reports problems under a different key.
func (c checker) at(key string) checker {
	c.key = key
	return c
}

// field returns a checker for a field of the current setting.
func (c checker) field(name string) checker { return c.at(c.key + "." + name) }

// index returns a checker for an element of the current setting.
func (c checker) index(i int) checker { return c.at(fmt.Sprintf("%s[%d]", c.key, i)) }

func quoted[T ~string](s T) string { return strconv.Quote(string(s)) }

func isPrintable(s string) bool { return !strings.ContainsFunc(s, unicode.IsControl) }

// oneOf returns a rule that accepts the given values and the empty string.
func oneOf[T ~string](values ...T) rule[T] {
	return func(c checker, value T) {
		if value == "" || slices.Contains(values, value) {
			return
		}
		words := make([]string, len(values))
		for i, v := range values {
			words[i] = string(v)
		}
		c.invalid(string(value), "use one of "+strings.Join(words, ", ")+suggest.DidYouMean(value, values))
	}
}

// between returns a rule that accepts the numbers from low to high, inclusive.
func between(low, high int, unit string) rule[int] {
	return func(c checker, n int) {
		if n < low || n > high {
			c.add(fmt.Sprintf("is %d", n), fmt.Sprintf("use a number of %s from %d to %d", unit, low, high))
		}
	}
}

// imageReference returns a rule that accepts valid image references and the empty string.
func imageReference(example string) rule[string] {
	return func(c checker, image string) {
		if _, err := reference.ParseNormalizedNamed(image); err != nil && image != "" {
			c.add(fmt.Sprintf("is %q, which is not a valid image reference (%v)", image, err),
				"use repository:tag, such as "+example)
		}
	}
}

// seriesOfImage returns the series in an image's tag, or the zero Series if the tag does not contain one.
func seriesOfImage(image string) (topology.Series, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if tagged, ok := named.(reference.Tagged); ok {
		series, _ := topology.SeriesOfTag(tagged.Tag())
		return series, nil
	}
	return topology.Series{}, err
}

// isSeriesKnown reports whether the RabbitMQ series could be determined. If not, the rules that depend on
// it are skipped.
func (c checker) isSeriesKnown() bool { return c.Series != topology.Series{} }

// checkImageTag requires that the image's tag indicates the RabbitMQ series, unless warren:series is set.
func checkImageTag(c checker, image string) {
	if _, err := seriesOfImage(image); err == nil && c.original.Series == "" && !c.isSeriesKnown() {
		c.add("is "+quoted(image)+", whose tag does not indicate the RabbitMQ series",
			fmt.Sprintf("add the tag, or set warren:series to the series in the image, such as %q",
				topology.NewestSeries))
	}
}

func checkSeries(c checker, series string) {
	if !c.isSeriesKnown() {
		if series != "" {
			c.invalid(series, fmt.Sprintf("use a RabbitMQ series in quotes, such as %q", topology.NewestSeries))
		}
		return
	}
	// A tag that looks like an unsupported old series, such as 1.0, is assumed to be the version of a custom
	// image rather than of RabbitMQ, so it does not conflict with warren:series.
	if tagSeries, _ := seriesOfImage(c.Image); tagSeries != c.Series &&
		tagSeries.Compare(topology.OldestSeries) >= 0 {
		c.add(fmt.Sprintf("is %s, but the tag of %s indicates %s", c.Series, c.Image, tagSeries),
			"remove one of them, or make them match")
	}
	if c.Series.Compare(topology.OldestSeries) < 0 {
		c.add(fmt.Sprintf("is %s, which is not supported", c.Series),
			fmt.Sprintf("use RabbitMQ %s or later", topology.OldestSeries))
	}
}

func checkFeatures(c checker, features []topology.Feature) {
	var known []string
	for _, feature := range topology.OptionalFeatures() {
		known = append(known, string(feature))
	}
	for _, feature := range features {
		if name := string(feature); !slices.Contains(known, name) {
			c.add("names the unknown feature "+quoted(name),
				"use a name from the refusal of `warren preview`"+suggest.DidYouMean(name, known))
		}
	}
}

func checkPluginFiles(c checker, files []string) {
	for _, file := range files {
		if topology.PluginName(file) == "" {
			c.add("contains "+quoted(file),
				"use the path of a plugin archive, such as plugins/rabbitmq_delayed_message_exchange-4.3.0.ez")
		}
	}
}

func checkPlugins(c checker, plugins []string) {
	var fromFiles []string
	for _, file := range c.PluginFiles {
		fromFiles = append(fromFiles, topology.PluginName(file.Path))
	}
	for _, name := range plugins {
		since, shipped := topology.ShippedPlugins[name]
		switch {
		// The plugin comes from warren:pluginFiles, so it is valid.
		case name != "" && slices.Contains(fromFiles, name):
		case !shipped:
			c.add("names the unknown plugin "+quoted(name),
				"use a plugin that ships with RabbitMQ or is listed in warren:pluginFiles"+
					suggest.DidYouMean(name, append(slices.Sorted(maps.Keys(topology.ShippedPlugins)), fromFiles...)))
		case c.isSeriesKnown() && c.Series.Compare(since) < 0:
			c.add(fmt.Sprintf("names %q, which RabbitMQ %s does not include", name, c.Series),
				"remove it, or use another series")
		}
	}
}

var (
	// stackPattern follows Docker's rule for names, and leaves room for the "warren-" prefix, a node name and
	// a suffix.
	stackPattern    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}$`)
	usernamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.@-]*$`)
)

func checkStackName(c checker, stack string) {
	if !stackPattern.MatchString(stack) {
		c.add("has the invalid name "+quoted(stack),
			"use at most 100 letters, digits, '-', '_' and '.', beginning with a letter or digit")
	}
}

func checkUsername(c checker, name string) {
	switch {
	case !usernamePattern.MatchString(name):
		c.invalid(name, "use letters, digits, '-', '_', '.' and '@', beginning with a letter or digit")
	case name == "guest":
		c.add(`is "guest", RabbitMQ's well-known default user`, "use another name")
	case name == topology.AgentUsername:
		c.add("is "+quoted(name)+", which is reserved for Warren's agent", "use another name")
	}
}

func checkLogDriver(c checker, driver string) {
	if driver == "none" {
		c.add("is none, so there would be no logs to show why a node does not start",
			"use a driver that keeps logs, such as "+defaultLogDriver+" or local")
	}
}

// checkApplication accepts only relative paths. The paths are stored in the stack outputs, and must still
// be valid when the project is in a different directory.
func checkApplication(c checker, files topology.FilesConfig) {
	for _, file := range files {
		if !filepath.IsLocal(file) {
			c.invalid(file, "use the path of a file in the project directory, such as app.yaml, "+
				"a list of such paths, or [] for none")
		}
	}
}

// reservedPaths lists the paths in a node's container that belong to Warren or RabbitMQ.
var reservedPaths = []string{
	topology.DataPath, topology.TLSPath, topology.UploadPath, topology.RunPath, topology.RabbitMQConfPath,
	topology.AdvancedConfigPath, topology.EnabledPluginsPath, topology.RabbitMQConfDir + "/conf.d",
	topology.RabbitMQConfDir + "/rabbitmq-env.conf",
}

// checkFiles validates the operator's additional files. The problems never quote a file's content.
func checkFiles(c checker, files map[string]string) {
	const remedy = "use a path such as " + topology.RabbitMQConfDir + "/ldap-ca.pem"
	for _, file := range slices.Sorted(maps.Keys(files)) {
		overlaps := func(reserved string) bool {
			return strings.HasPrefix(file+"/", reserved+"/") || strings.HasPrefix(reserved, file+"/")
		}
		switch {
		case !path.IsAbs(file) || path.Clean(file) != file || file == "/":
			c.add("names "+quoted(file)+", which is not an absolute file path", remedy)
		case slices.ContainsFunc(reservedPaths, overlaps):
			c.add("names "+quoted(file)+", which belongs to Warren or would change its settings", remedy)
		case slices.Contains([]string{"/etc/hosts", "/etc/hostname", "/etc/resolv.conf"}, file):
			c.add("names "+quoted(file)+", which Docker manages",
				"add the names that the nodes need to the DNS server that their hosts use")
		case files[file] == "":
			c.add("has no content for "+quoted(file), "provide the content of the file")
		}
	}
}

func checkBindAddress(c checker, address string) {
	if addr, err := netip.ParseAddr(address); err != nil || addr.Zone() != "" {
		c.invalid(address,
			"use an IP address of this host, such as "+defaultBindAddress+", or 0.0.0.0 for all interfaces")
	} else if c.HasHosts() && address != defaultBindAddress {
		c.add("is "+quoted(address)+", but with warren:hosts, ports are published on the hosts' addresses",
			"remove it")
	}
}

const maxPort = 65535

// checkPorts checks that all ports that the stack publishes on a host are in range, and that no port is
// used twice.
func checkPorts(c checker, ports topology.PortsConfig) {
	var reserved []int // The ports that the nodes use in a multi-host stack.
	remedy := "change one of the base ports (node i, counting from 0, uses the base port + i)"
	purposesByPort := map[int][]string{}
	recordPort := func(port int, purpose string) {
		switch {
		case port < 1 || port > maxPort:
			c.add(fmt.Sprintf("assigns %s port %d", purpose, port), fmt.Sprintf("use ports from 1 to %d", maxPort))
		case slices.Contains(reserved, port):
			c.add(fmt.Sprintf("assigns %s port %d, which the nodes use", purpose, port), "use another port")
		default:
			purposesByPort[port] = append(purposesByPort[port], purpose)
		}
	}

	nodes := c.Nodes
	// In a multi-host stack, all nodes publish the same ports, so one placeholder node stands for all of them.
	if c.HasHosts() {
		_, metricsPort := topology.MetricsPorts(c.HasTLS())
		reserved = append(c.InterHostPorts(), topology.AMQPPort, topology.ManagementPort,
			topology.BalancerMetricsPort, metricsPort)
		remedy = "use different ports"
		nodes = []topology.Node{
			{Name: "the nodes", AMQPPort: topology.AMQPPort, ManagementPort: topology.ManagementPort},
		}
	}
	for _, n := range nodes {
		for _, p := range c.ClientPorts(n) {
			// In a multi-host stack, skip the AMQP and management ports, which are already reserved.
			if !c.HasHosts() || p.ContainerPort != topology.AMQPPort && p.ContainerPort != topology.ManagementPort {
				recordPort(p.HostPort, p.Purpose+" of "+n.Name)
			}
		}
	}
	for _, p := range c.LoadBalancerPorts() {
		recordPort(p.HostPort, p.Purpose+" of the load balancer")
	}
	if c.HasPrometheus() {
		recordPort(ports.Prometheus, "Prometheus")
		recordPort(ports.Alertmanager, "Alertmanager")
	}
	if len(c.Monitors()) > 1 {
		recordPort(topology.AlertmanagerClusterPort, "the cluster of the Alertmanagers")
	}
	if c.HasGrafana() {
		recordPort(ports.Grafana, "Grafana")
	}

	for _, port := range slices.Sorted(maps.Keys(purposesByPort)) {
		if len(purposesByPort[port]) > 1 {
			c.add(fmt.Sprintf("assigns port %d to %s", port, strings.Join(purposesByPort[port], " and to ")), remedy)
		}
	}
}

// standardPortOnHosts returns a rule that requires the standard port in a multi-host stack, where a node
// knows only the names of its peers and not their ports.
func standardPortOnHosts(standard int) rule[int] {
	return func(c checker, port int) {
		if c.HasHosts() && port != 0 && port != standard {
			c.add(fmt.Sprintf("is %d, but nodes in a multi-host stack must use port %d", port, standard), "remove it")
		}
	}
}
