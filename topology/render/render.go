// Package render generates the configuration files of a cluster for its RabbitMQ series. These include
// rabbitmq.conf, advanced.config, enabled_plugins, the definitions that nodes import at boot, the arguments
// of the Erlang virtual machine, haproxy.cfg and keepalived.conf.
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

// ports and paths contain the constants that templates refer to, as in {{port.AMQP}} and {{path.Stats}}.
// The ports are those inside the containers. paths contains both file paths and URL paths; Alive,
// AgentCheck, Takeover, AcceptsClients and Stats are URL paths.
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
		"TakeoverSocket":      takeoverSocketPath,
		"KeepalivedCheck":     KeepalivedCheckPath,
		"Alive":               topology.AlivePath,
		"AgentCheck":          topology.AgentCheckPath,
		"Takeover":            topology.TakeoverPath,
		"AcceptsClients":      topology.AcceptsClientsPath,
		"Stats":               topology.StatsPath,
	}
)

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"port":         func() map[string]int { return ports },
	"path":         func() map[string]string { return paths },
	"tls12Ciphers": func() []string { return tls12Ciphers },
	"tls13Ciphers": func() []string { return tls13Ciphers },
	"concat":       slices.Concat[[]string],
	"join":         strings.Join,
	"inc":          func(i int) int { return i + 1 },
	"float":        erlangFloat,

	"maxRecordBytes":    func() int { return topology.MaxRecordBytes },
	"runtimeParameters": RuntimeParameters,
}).Option("missingkey=error").ParseFS(templateFiles, "templates/*.tmpl"))

// render executes a template. It panics if the template does not match its data, which the golden file
// tests rule out.
func render(name string, data any) string {
	var b strings.Builder
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		panic(fmt.Sprintf("topology: rendering %s: %v", name, err))
	}
	return b.String()
}

// erlangFloat formats a number as an Erlang float, with digits on both sides of the decimal point and no
// exponent. RabbitMQ refuses to start if it finds 1 or 1e-05 where it expects a float.
func erlangFloat(f float64) string {
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}
