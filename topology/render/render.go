// Package render writes the files of a cluster: rabbitmq.conf, advanced.config, enabled_plugins, the
// definitions, the arguments of the Erlang virtual machine, and haproxy.cfg. They fit the cluster's series.
package render

import (
	"embed"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"warren/topology"
)

//go:embed templates
var templateFiles embed.FS

// ports and paths are the constants that templates name, as {{port.AMQP}} and {{path.Stats}}. The ports are
// those inside the containers.
var (
	ports = map[string]int{
		"AMQP": topology.AMQPPort, "AMQPTLS": topology.AMQPTLSPort,
		"Management": topology.ManagementPort, "ManagementTLS": topology.ManagementTLSPort,
		"Stats": topology.StatsPort, "StatsTLS": topology.StatsTLSPort,
		"BalancerMetrics": topology.BalancerMetricsPort, "BalancerMetricsTLS": topology.BalancerMetricsTLSPort,
		"Prometheus": topology.PrometheusPort,
		"Agent":      topology.AgentPort,
	}
	paths = map[string]string{
		"Definitions":         topology.DefinitionsPath,
		"Certificate":         topology.CertificatePath,
		"Authority":           topology.AuthorityPath,
		"ClientAuthority":     topology.ClientAuthorityPath,
		"InterNode":           topology.InterNodePath,
		"InterNodeAuthority":  topology.InterNodeAuthorityPath,
		"BalancerCertificate": topology.LoadBalancerCertificatePath,
		"BalancerSocket":      topology.LoadBalancerSocketPath,
		"KeepalivedCheck":     KeepalivedCheckPath,
		"Alive":               topology.AlivePath,
		"AgentCheck":          topology.AgentCheckPath,
		"TakesClients":        topology.TakesClientsPath,
		"Stats":               topology.StatsPath,
	}
)

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"port":         func() map[string]int { return ports },
	"path":         func() map[string]string { return paths },
	"tls12Ciphers": func() []string { return ciphers },
	"tls13Ciphers": func() []string { return cipherSuites },
	"concat":       slices.Concat[[]string],
	"join":         strings.Join,
	"inc":          func(i int) int { return i + 1 },
	"float":        erlangFloat,
}).Option("missingkey=error").ParseFS(templateFiles, "templates/*.tmpl"))

// render executes a template with data. It fails only if a template does not fit its data, which the tests of
// every file rule out.
func render(name string, data any) string {
	var b strings.Builder
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		panic(fmt.Sprintf("topology: rendering %s: %v", name, err))
	}
	return b.String()
}

// erlangFloat writes a number as Erlang reads a float: with digits on both sides of the point and no
// exponent. RabbitMQ refuses to start with 1 or 1e-05 in place of a float.
func erlangFloat(f float64) string {
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}
