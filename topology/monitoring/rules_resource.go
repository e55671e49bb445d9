package monitoring

import (
	"warren/topology"
)

func resourceRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "MemoryAlarm",
			When:     "a node uses more memory than it may",
			Expr:     `rabbitmq_alarms_memory_used_watermark{job="rabbitmq"} == 1`,
			For:      atOnce,
			Severity: Critical,
			Summary:  "Node {{ $labels.node }} has reached its memory high watermark.",
			Means:    RunbookMemoryAlarm,
			Fix: []string{s.doctor(),
				"docker exec {{ $labels.container }} rabbitmq-diagnostics memory_breakdown --unit mb"},
			Inhibits: []string{"NothingConfirmed"},
		},
		{
			// A node whose disk is completely full leaves the alarm out of its metrics (seen on 4.3).
			Name: "DiskAlarm",
			When: "a node has less disk free than it must",
			Expr: `rabbitmq_alarms_free_disk_space_watermark{job="rabbitmq"} == 1 or ` +
				`rabbitmq_disk_space_available_bytes{job="rabbitmq"} < ` +
				`rabbitmq_disk_space_available_limit_bytes{job="rabbitmq"}`,
			For:      atOnce,
			Severity: Critical,
			Summary:  "Node {{ $labels.node }} has reached its free disk space limit.",
			Means:    RunbookDiskAlarm,
			Fix:      []string{s.doctor(), freeDisk},
			Inhibits: []string{"NothingConfirmed"},
		},
		{
			// Half an hour of readings, so that the first minutes after a start foretell nothing. And it must still
			// fill up: one large file, such as an image, looks like a steep slope for an hour.
			Name: "DiskFillsUp",
			When: "a disk reaches its limit within 24 hours, at the rate of the last hour",
			Expr: fillsWithin("1h") + ` and ` + fillsWithin("10m") +
				` and count_over_time(rabbitmq_disk_space_available_bytes{job="rabbitmq"}[1h]) > 360`,
			For:      lasting,
			Severity: Warning,
			Summary:  "The disk of node {{ $labels.node }} will reach its free-space limit within 24 hours.",
			Means: "If the disk goes on filling up as in the last hour, it will reach its limit within 24 hours. " +
				"Then publishers are blocked in the whole cluster.",
			Fix: []string{freeDisk, s.doctor()},
		},
	}
}

// fillsWithin finds nodes whose disks reach their limit within 24 hours, at the rate of the last while.
func fillsWithin(last string) string {
	return `predict_linear(rabbitmq_disk_space_available_bytes{job="rabbitmq"}[` + last + `], 24 * 3600)` +
		` < rabbitmq_disk_space_available_limit_bytes{job="rabbitmq"}`
}

// freeDisk shows how much space the disk of a node has.
const freeDisk = "docker exec {{ $labels.container }} df -h " + topology.DataPath
