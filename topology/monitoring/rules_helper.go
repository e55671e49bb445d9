package monitoring

import (
	"warren/topology"
)

// jobAgents is what the readings of agents are called.
const jobAgents = "warren"

// clock is the clock of an agent's machine.
const clock = `warren_agent_time_seconds{job="warren"}`

// helperDown is what is seen of helpers that are gone. What reads a helper through the agent of a node knows
// nothing of it while that agent is gone, of which other alerts tell. The container that gives HAProxy its
// configuration has no metrics: HAProxy knows whether it runs.
const helperDown = `up{job="warren",role!="node"} == 0` +
	` unless on (through) label_replace(up{job="warren",role="node"} == 0, "through", "$1", "agent", "(.*)")` +
	` or label_replace(haproxy_server_status{job="haproxy",proxy="` + topology.BalancerHelperProxy +
	`",state="UP"} == 0, "container", "$1` + topology.ConfigSuffix + `", "container", "(.*)")`

func helperRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "HelperDown",
			When:     "a [helper](architecture.md#glossary) does not answer",
			Expr:     helperDown,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "The helper {{ $labels.container }} does not answer.",
			Means:    RunbookHelperGone,
			Fix:      []string{s.doctor(), logs, "pulumi up --stack " + s.Name},
		},
		{
			Name:     "HelperUnhealthy",
			When:     "a helper can't do its work, or its work was undone",
			Expr:     `warren_agent_phase{job="warren",phase=~"lost|refused"} == 1`,
			For:      soon,
			Severity: Warning,
			Summary:  "Helper {{ $labels.container }} can't do its work (phase: {{ $labels.phase }}).",
			Means:    RunbookHelperUnhealthy,
			Fix:      []string{s.doctor(), logs, "pulumi up --stack " + s.Name},
		},
		{
			Name:     "ClockSkew",
			When:     "the clocks of a host and of Prometheus differ by more than 5 s",
			Expr:     `abs(` + clock + ` - timestamp(` + clock + `)) > 5`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "The clock of {{ $labels.agent }} differs from Prometheus' by {{ $value | humanizeDuration }}.",
			Means: "Messages expire too early or too late, and logs of several hosts are out of order. " +
				"Certificates may be rejected.",
			Fix: []string{"timedatectl  # on the host of {{ $labels.container }}, and on that of Prometheus"},
		},
	}
}
