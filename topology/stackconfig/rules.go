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

// checker is how a rule sees the whole cluster, and reports problems under the key of its setting.
type checker struct {
	*topology.Cluster
	// written is the configuration without defaults.
	written  topology.Config
	key      string
	problems *topology.Problems
}

// add reports a problem. Its first part continues a sentence that begins with the key.
func (c checker) add(wrong, remedy string) { c.problems.Add(c.key, wrong, remedy) }

// invalid reports a value of the wrong form.
func (c checker) invalid(value, remedy string) { c.add("is "+quoted(value), remedy) }

// at returns a checker that reports under another key, and field and index do so for a part of this one.
func (c checker) at(key string) checker {
	c.key = key
	return c
}

func (c checker) field(name string) checker { return c.at(c.key + "." + name) }

func (c checker) index(i int) checker { return c.at(fmt.Sprintf("%s[%d]", c.key, i)) }

func quoted[T ~string](s T) string { return strconv.Quote(string(s)) }

func printable(s string) bool { return !strings.ContainsFunc(s, unicode.IsControl) }

// oneOf admits some values, and a setting that is left out.
func oneOf[T ~string](values ...T) rule[T] {
	return func(c checker, value T) {
		if value == "" || slices.Contains(values, value) {
			return
		}
		words := make([]string, len(values))
		for i, v := range values {
			words[i] = string(v)
		}
		c.invalid(string(value), "write one of "+strings.Join(words, ", ")+suggest.DidYouMean(value, values))
	}
}

// between admits a range of numbers.
func between(least, most int, unit string) rule[int] {
	return func(c checker, n int) {
		if n < least || n > most {
			c.add(fmt.Sprintf("is %d", n), fmt.Sprintf("write %s from %d to %d", unit, least, most))
		}
	}
}

// isImage admits references of images, and a setting that is left out.
func isImage(example string) rule[string] {
	return func(c checker, image string) {
		if _, err := reference.ParseNormalizedNamed(image); err != nil && image != "" {
			c.add(fmt.Sprintf("is %q, which is no image reference (%v)", image, err),
				"write repository:tag, such as "+example)
		}
	}
}

// seriesOfImage returns the series that the tag of an image names, which is zero if it names none.
func seriesOfImage(image string) (topology.Series, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if tagged, ok := named.(reference.Tagged); ok {
		series, _ := topology.SeriesOfTag(tagged.Tag())
		return series, nil
	}
	return topology.Series{}, err
}

// knowsSeries reports whether the series can be told. If not, the rules that depend on it keep quiet.
func (c checker) knowsSeries() bool { return c.Series != topology.Series{} }

func checkImageTag(c checker, image string) {
	if _, err := seriesOfImage(image); err == nil && c.written.Series == "" && !c.knowsSeries() {
		c.add("is "+quoted(image)+", whose tag does not tell the RabbitMQ series",
			fmt.Sprintf("add the tag, or set warren:series to the series inside, such as %q", topology.NewestSeries))
	}
}

func checkSeries(c checker, series string) {
	if !c.knowsSeries() {
		if series != "" {
			c.invalid(series, fmt.Sprintf("write a RabbitMQ series such as %q, with quotes", topology.NewestSeries))
		}
		return
	}
	// A tag below any series of RabbitMQ's is a version of the image's own.
	if ofTag, _ := seriesOfImage(c.Image); ofTag != c.Series && ofTag.Compare(topology.OldestSeries) >= 0 {
		c.add(fmt.Sprintf("is %s, but the tag of %s says %s", c.Series, c.Image, ofTag),
			"leave one of them out or make them agree")
	}
	if c.Series.Compare(topology.OldestSeries) < 0 {
		c.add(fmt.Sprintf("is %s, which is not supported", c.Series),
			fmt.Sprintf("use RabbitMQ %s or later", topology.OldestSeries))
	}
}

func checkPluginFiles(c checker, files []string) {
	for _, file := range files {
		if topology.PluginName(file) == "" {
			c.add("names "+quoted(file),
				"write the path of a plugin's file, such as plugins/rabbitmq_delayed_message_exchange-4.3.0.ez")
		}
	}
}

func checkPlugins(c checker, plugins []string) {
	var brought []string
	for _, file := range c.PluginFiles {
		brought = append(brought, topology.PluginName(file.Path))
	}
	for _, name := range plugins {
		since, shipped := topology.ShippedPlugins[name]
		switch {
		case name != "" && slices.Contains(brought, name):
		case !shipped:
			c.add("names the unknown plugin "+quoted(name),
				"name plugins that come with RabbitMQ, or that warren:pluginFiles brings"+
					suggest.DidYouMean(name, append(slices.Sorted(maps.Keys(topology.ShippedPlugins)), brought...)))
		case c.knowsSeries() && c.Series.Compare(since) < 0:
			c.add(fmt.Sprintf("names %q, which RabbitMQ %s does not come with", name, c.Series),
				"leave it out or use another series")
		}
	}
}

var (
	// stackPattern is Docker's rule for names, with room for "warren-", the node's name and a suffix.
	stackPattern    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}$`)
	usernamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.@-]*$`)
)

func checkStackName(c checker, stack string) {
	if !stackPattern.MatchString(stack) {
		c.add("has the name "+quoted(stack),
			"use letters, digits, '-', '_' and '.', beginning with a letter or digit, at most 100")
	}
}

func checkUsername(c checker, name string) {
	switch {
	case !usernamePattern.MatchString(name):
		c.invalid(name, "use letters, digits, '-', '_', '.' and '@', beginning with a letter or digit")
	case name == "guest":
		c.add(`is "guest", RabbitMQ's well-known default user`, "use another name")
	case name == topology.AgentUsername:
		c.add("is "+quoted(name)+", the user of Warren's own containers", "use another name")
	}
}

func checkLogDriver(c checker, driver string) {
	if driver == "none" {
		c.add("is none, so there would be no logs to show why a node does not start",
			"use a driver that keeps logs, such as "+defaultLogDriver+" or local")
	}
}

// checkApplication admits relative names only. They are in the outputs, from which the files are found in
// whatever folder the project is.
func checkApplication(c checker, files topology.FilesConfig) {
	for _, file := range files {
		if !filepath.IsLocal(file) {
			c.invalid(file, "write the path of a file in the project's folder, such as "+
				topology.DefaultApplicationFile+", a list of such paths, or [] for none")
		}
	}
}

// reservedPaths are where Warren or RabbitMQ keep their own files in a node's container.
var reservedPaths = []string{
	topology.DataPath, topology.TLSPath, topology.UploadPath, topology.RunPath, topology.RabbitMQConfPath,
	topology.AdvancedConfigPath, topology.EnabledPluginsPath, topology.RabbitMQConfFolder + "/conf.d",
	topology.RabbitMQConfFolder + "/rabbitmq-env.conf",
}

// checkFiles checks the operator's own files. No problem shows their content.
func checkFiles(c checker, files map[string]string) {
	const remedy = "write a path such as " + topology.RabbitMQConfFolder + "/ldap-ca.pem"
	for _, file := range slices.Sorted(maps.Keys(files)) {
		overlaps := func(reserved string) bool {
			return strings.HasPrefix(file+"/", reserved+"/") || strings.HasPrefix(reserved, file+"/")
		}
		switch {
		case !path.IsAbs(file) || path.Clean(file) != file || file == "/":
			c.add("names "+quoted(file)+", which is no absolute path of a file", remedy)
		case slices.ContainsFunc(reservedPaths, overlaps):
			c.add("names "+quoted(file)+", which belongs to Warren or would change its settings", remedy)
		case slices.Contains([]string{"/etc/hosts", "/etc/hostname", "/etc/resolv.conf"}, file):
			c.add("names "+quoted(file)+", which Docker writes itself",
				"put the names that nodes need into the name server of their hosts")
		case files[file] == "":
			c.add("has nothing for "+quoted(file), "give the content of the file")
		}
	}
}

func checkBindAddress(c checker, address string) {
	if addr, err := netip.ParseAddr(address); err != nil || addr.Zone() != "" {
		c.invalid(address, "write an IP address of this host, such as "+defaultBindAddress+", or 0.0.0.0 for all")
	} else if c.HasHosts() && address != defaultBindAddress {
		c.add("is "+quoted(address)+", and with warren:hosts ports are published on the hosts' addresses",
			"leave it out")
	}
}

const maxPort = 65535

// checkPorts checks all ports that the stack publishes on a host.
func checkPorts(c checker, ports topology.PortsConfig) {
	var reserved []int // for the nodes, if each has a host of its own
	remedy := "move one of the base ports; node number i, from 0, gets base + i"
	users := map[int][]string{}
	publish := func(port int, user string) {
		switch {
		case port < 1 || port > maxPort:
			c.add(fmt.Sprintf("give %s port %d", user, port), fmt.Sprintf("use ports from 1 to %d", maxPort))
		case slices.Contains(reserved, port):
			c.add(fmt.Sprintf("give %s port %d, which nodes have", user, port), "use another port")
		default:
			users[port] = append(users[port], user)
		}
	}
	nodes := c.Nodes
	if c.HasHosts() {
		_, metrics := topology.MetricsPorts(c.HasTLS())
		reserved = append(c.HostPorts(), topology.AMQPPort, topology.ManagementPort,
			topology.BalancerMetricsPort, metrics)
		remedy = "use different ports"
		nodes = []topology.Node{
			{Name: "the nodes", AMQPPort: topology.AMQPPort, ManagementPort: topology.ManagementPort},
		}
	}
	for _, n := range nodes {
		for _, p := range c.ClientPorts(n) {
			if !c.HasHosts() || p.Inside != topology.AMQPPort && p.Inside != topology.ManagementPort {
				publish(p.Outside, p.Use+" of "+n.Name)
			}
		}
	}
	for _, p := range c.LoadBalancerPorts() {
		publish(p.Outside, p.Use+" of the load balancer")
	}
	if c.HasPrometheus() {
		publish(ports.Prometheus, "Prometheus")
		publish(ports.Alertmanager, "Alertmanager")
	}
	if len(c.Monitors()) > 1 {
		publish(topology.AlertmanagerClusterPort, "the cluster of the Alertmanagers")
	}
	if c.HasGrafana() {
		publish(ports.Grafana, "Grafana")
	}
	for _, port := range slices.Sorted(maps.Keys(users)) {
		if len(users[port]) > 1 {
			c.add(fmt.Sprintf("give port %d to %s", port, strings.Join(users[port], " and to ")), remedy)
		}
	}
}

// onHostsOnly admits only the standard port for nodes on hosts of their own, because their peers know
// nothing but their names.
func onHostsOnly(standard int) rule[int] {
	return func(c checker, port int) {
		if c.HasHosts() && port != 0 && port != standard {
			c.add(fmt.Sprintf("is %d, and nodes on hosts of their own have port %d", port, standard), "leave it out")
		}
	}
}
