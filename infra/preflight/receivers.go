package preflight

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/internal/engine"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/topology/stackconfig"
)

// alertmanagerFile is the name of Alertmanager's configuration file in the probe container.
const alertmanagerFile = "alertmanager.yml"

// CheckReceivers checks text, the YAML in which the operator configures Alertmanager's receivers and route,
// for errors that would prevent Alertmanager from starting. It runs amtool in the stack's own Alertmanager
// image, because each version accepts different settings. If amtool rejects the configuration, the error is
// a topology.Problems that does not reveal the configured values. If the check cannot run, that is noted in
// r.NotRun.
func (r *Report) CheckReceivers(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, text string,
) error {
	if text == "" || !cluster.HasPrometheus() {
		return nil
	}
	conf, err := monitoring.AlertmanagerConf(text)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	result, err := monitoringEngine(docker, cluster).Probe(ctx, cluster.Monitoring.AlertmanagerImage,
		[]string{"amtool", "check-config", "/" + alertmanagerFile},
		engine.File{Path: alertmanagerFile, Content: conf})
	if err != nil {
		r.NotRun = append(r.NotRun, notRunMessage("the setting warren:"+stackconfig.ReceiversSetting, err))
		return nil
	}
	if result.ExitCode == 0 {
		return nil
	}
	return topology.Problems{{
		Key: stackconfig.ReceiversSetting, Description: "is rejected by Alertmanager (" +
			rejectionReason(result.Output(), text) + ")",
		Remedy: "correct it: https://prometheus.io/docs/alerting/latest/configuration",
	}}
}

// lineNumbers matches the line numbers in amtool's output. They are removed, because they refer to the
// generated configuration file, which the operator never sees.
var lineNumbers = regexp.MustCompile(`line \d+: `)

// rejectionReason extracts from amtool's output the reason why it rejected a configuration. The values that
// appear in the operator's receivers are hidden, because they may be secrets.
func rejectionReason(output, receivers string) string {
	const marker = "FAILED: "
	if i := strings.Index(output, marker); i >= 0 {
		output = output[i+len(marker):]
	}
	output, _, _ = strings.Cut(output, "\n\n")
	output, _, _ = strings.Cut(output, "\namtool: ")
	var reasons []string
	for line := range strings.Lines(output) {
		reason := lineNumbers.ReplaceAllString(strings.TrimSpace(line), "")
		if reason != "yaml: unmarshal errors:" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	output = strings.Join(reasons, "; ")
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(receivers), &document); err != nil {
		return "the reason is hidden, because it may contain a secret"
	}
	return hideValues(output, &document)
}

// hideValues replaces each value of a YAML document that appears in text with "(hidden)". The names of
// receivers and very short values are not replaced.
func hideValues(text string, n *yaml.Node) string {
	const maxVisibleLength = 3
	if n.Kind == yaml.ScalarNode && len(n.Value) > maxVisibleLength {
		quoted := strconv.Quote(n.Value)
		return strings.NewReplacer(quoted, "(hidden)", quoted[1:len(quoted)-1], "(hidden)").Replace(text)
	}
	for i, child := range n.Content {
		isKey := n.Kind == yaml.MappingNode && i%2 == 0
		isName := n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Value == "name"
		if !isKey && !isName {
			text = hideValues(text, child)
		}
	}
	return text
}
