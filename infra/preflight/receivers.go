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

// alertmanagerFile is the configuration of Alertmanager in the container in which it is tried out.
const alertmanagerFile = "alertmanager.yml"

// CheckReceivers finds mistakes in the receivers and the route of an operator that would keep Alertmanager
// from starting. It asks Alertmanager's own image, because each version accepts other settings. The error is
// a topology.Problems, and shows none of the values. If the check cannot run, the report says so.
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
		r.NotRun = append(r.NotRun, notRun("the setting warren:"+stackconfig.ReceiversKey, err))
		return nil
	}
	if result.ExitCode == 0 {
		return nil
	}
	return topology.Problems{{
		Key: stackconfig.ReceiversKey, Wrong: "is refused by Alertmanager (" + refusal(result.Output(), text) + ")",
		Remedy: "correct it: https://prometheus.io/docs/alerting/latest/configuration",
	}}
}

// ofRendered are places in the rendered file, which an operator does not see.
var ofRendered = regexp.MustCompile(`line \d+: `)

// refusal is why Alertmanager's tool refuses a configuration, without the values of what was written.
func refusal(output, text string) string {
	const begins = "FAILED: "
	if i := strings.Index(output, begins); i >= 0 {
		output = output[i+len(begins):]
	}
	output, _, _ = strings.Cut(output, "\n\n")
	output, _, _ = strings.Cut(output, "\namtool: ")
	var reasons []string
	for line := range strings.Lines(output) {
		reason := ofRendered.ReplaceAllString(strings.TrimSpace(line), "")
		if reason != "yaml: unmarshal errors:" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	output = strings.Join(reasons, "; ")
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(text), &document); err != nil {
		return "for a reason that may show a secret"
	}
	return hide(output, &document)
}

// hide replaces in a text the values in a document, but for names of receivers and very short ones.
func hide(text string, n *yaml.Node) string {
	const short = 3
	if n.Kind == yaml.ScalarNode && len(n.Value) > short {
		quoted := strconv.Quote(n.Value)
		return strings.NewReplacer(quoted, "(hidden)", quoted[1:len(quoted)-1], "(hidden)").Replace(text)
	}
	for i, inner := range n.Content {
		isKey := n.Kind == yaml.MappingNode && i%2 == 0
		ofName := n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Value == "name"
		if !isKey && !ofName {
			text = hide(text, inner)
		}
	}
	return text
}
