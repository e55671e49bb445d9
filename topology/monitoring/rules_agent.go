package monitoring

// jobAgents is what the readings of agents are called.
const jobAgents = "warren"

// One agent exports the metrics of the whole cluster. Another one takes over when its node goes, and agents
// that are cut off from each other both export. So alerts aggregate them, such that the agent that sees most
// counts.

// clock is the clock of an agent's machine.
const clock = `warren_agent_time_seconds{job="warren"}`

func agentRules() []Rule {
	return []Rule{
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
