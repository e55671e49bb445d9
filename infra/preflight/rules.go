package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"warren/internal/engine"
	"warren/topology"
)

// CheckRuleFiles validates the operator's Prometheus rule files with promtool, in the stack's own
// Prometheus image. contents holds the text of each file, in the order of the ruleFiles setting. If
// promtool rejects any file, the error is a topology.Problems. If promtool cannot be run for a file, that
// is noted in r.NotRun instead.
func (r *Report) CheckRuleFiles(
	ctx context.Context, reachable engine.Group, cluster *topology.Cluster, contents []string,
) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	const pathInContainer = "/rules.yml"
	var problems topology.Problems
	for i, content := range contents {
		name := cluster.Monitoring.RuleFiles[i]
		result, err := monitoringEngine(reachable, cluster).Probe(ctx, cluster.Monitoring.PrometheusImage,
			[]string{"promtool", "check", "rules", pathInContainer},
			engine.File{Path: pathInContainer, Content: content})
		if err != nil {
			r.NotRun = append(r.NotRun, notRunMessage("the rule file "+name, err))
			continue
		}
		if result.ExitCode == 0 {
			continue
		}
		_, reason, found := strings.Cut(result.Output(), "FAILED:")
		if !found {
			reason = result.Output()
		}
		reason = strings.ReplaceAll(strings.Join(strings.Fields(reason), " "), pathInContainer, name)
		problems.Add(fmt.Sprintf("monitoring.ruleFiles[%d]", i), "is rejected by Prometheus ("+reason+")",
			"correct it: https://prometheus.io/docs/prometheus/latest/configuration/alerting_rules")
	}
	return problems.Err()
}

// monitoringEngine returns the reachable engine of a host that runs the monitoring containers, and
// therefore has their images. If there is none, it returns the first reachable engine.
func monitoringEngine(reachable engine.Group, cluster *topology.Cluster) *engine.Client {
	for _, docker := range reachable {
		if slices.Contains(cluster.MonitoringHosts, docker.Host) {
			return docker
		}
	}
	return reachable[0]
}
