package main

import (
	"slices"

	"warren/topology"
	"warren/topology/stackconfig"
)

// receivers returns who is told of alerts, as the operator has written it; empty if there is nobody. The
// error lists every mistake in it that shows without Alertmanager.
func (s settings) receivers(cluster *topology.Cluster) (string, error) {
	const key = stackconfig.ReceiversKey
	text, set := s.values[namespace+key]
	if !set {
		return "", nil
	}
	var problems topology.Problems
	add := func(wrong, remedy string) {
		problems = append(problems, topology.Problem{Key: key, Wrong: wrong, Remedy: remedy})
	}
	if !slices.Contains(s.encrypted, namespace+key) {
		add("is stored in plain text", "set it with `pulumi config set --secret warren:"+key+" <receivers.yaml`")
	}
	if cluster != nil && !cluster.HasPrometheus() {
		add("is set, but the stack has no Alertmanager", "set warren:monitoring to true, or remove it")
	}
	var own error
	if len(problems) > 0 {
		own = problems
	}
	return text, joinMistakes(own, stackconfig.ValidateReceivers(text))
}
