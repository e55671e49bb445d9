package stackconfig

import (
	"fmt"
	"regexp"
	"strings"

	"warren/topology"
	"warren/topology/render"
)

// validateExtraConf checks the operator's own lines of rabbitmq.conf.
func validateExtraConf(problems *problemList, c *topology.Cluster) {
	for _, r := range confRefusals(c.ExtraConf, renderedValues(c), portUses(c)) {
		problems.add("rabbitmqConf", r.Wrong, r.Remedy)
	}
}

// renderedValues are the settings in the nodes' rabbitmq.conf, without the operator's own lines. The value is
// empty for those that differ between nodes, or that something else stands for.
func renderedValues(c *topology.Cluster) map[string]string {
	without := *c
	without.ExtraConf = ""
	values := map[string]string{}
	if c.HasHosts() { // the virtual machine's arguments
		values["stream.replication.port_range.min"], values["stream.replication.port_range.max"] = "", ""
	}
	// The trial has no other address than the loopback one, and would not notice.
	values["loopback_users."+topology.AgentUsername], values["loopback_users."+c.Username] = "false", "false"
	for _, n := range c.Nodes {
		settings, _ := parseConf(render.RabbitMQConf(&without, n))
		for _, s := range settings {
			if other, twice := values[s.Canonical]; twice && other != s.Value {
				s.Value = ""
			}
			values[s.Canonical] = s.Value
		}
	}
	return values
}

// Blame returns a complaint of RabbitMQ's together with the operator's own lines that it names, and without
// the passwords in those.
func Blame(c *topology.Cluster, complaint string) string {
	settings, _ := parseConf(c.ExtraConf)
	var lines strings.Builder
	for _, s := range settings {
		if s.Value != "" && secretSetting.MatchString(s.Canonical+"="+s.Value) {
			complaint, s.Value = strings.ReplaceAll(complaint, s.Value, "(hidden)"), "(hidden)"
		}
		wholeKey := regexp.MustCompile(`(^|[^\w.])` + regexp.QuoteMeta(s.Key) + `\.?($|[^\w.])`)
		// RabbitMQ complains of a key that it has renamed by the new name, but it quotes the value.
		if wholeKey.MatchString(complaint) || strings.Contains(complaint, `"`+s.Value+`" cannot be converted`) {
			fmt.Fprintf(&lines, "\nLine %d of warren:rabbitmqConf is: %s = %s", s.Line, s.Key, s.Value)
		}
	}
	return complaint + lines.String()
}

// secretSetting matches key=value if the key names a secret, or the value is a URL with one.
var secretSetting = regexp.MustCompile(`^[^=]*(pass|password|passphrase|secret|token|_key)=|://[^/]*@`)

// portUses are the ports that are taken inside a node's container.
func portUses(c *topology.Cluster) map[int]string {
	uses := map[int]string{
		topology.EPMDPort:         "epmd, the Erlang port mapper",
		topology.AMQPPort:         "AMQP",
		topology.ManagementPort:   "the management interface",
		topology.PrometheusPort:   "the metrics",
		topology.DistributionPort: "the Erlang distribution",
	}
	if c.HasTLS() {
		uses[topology.AMQPTLSPort], uses[topology.ManagementTLSPort] = "AMQP over TLS", "the management "+
			"interface over TLS"
		uses[topology.PrometheusTLSPort] = "the metrics over TLS"
	}
	return uses
}
