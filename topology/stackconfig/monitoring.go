package stackconfig

import (
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/topology"
)

// retentionPattern matches a Prometheus duration in hours, days, weeks or years. Shorter units make no
// sense for retention.
var retentionPattern = regexp.MustCompile(`^[1-9][0-9]*[hdwy]$`)

func checkRetention(c checker, retention string) {
	if !retentionPattern.MatchString(retention) {
		c.invalid(retention, "use a number followed by h, d, w or y, such as 15d")
	}
}

// minPrometheusSize returns a rule that accepts sizes of at least minBytes.
func minPrometheusSize(minBytes int64) rule[topology.Size] {
	return func(c checker, size topology.Size) {
		switch bytes := size.Bytes(); {
		case bytes == 0:
			c.invalid(string(size), sizeRemedy)
		case bytes < minBytes:
			c.add("is "+quoted(size)+", which is too little for Prometheus",
				fmt.Sprintf("use at least %dMiB", minBytes>>20))
		}
	}
}

// checkQueuePatterns validates the regular expression for each monitored queue, and their combined length.
func checkQueuePatterns(c checker, patterns []string) {
	for i, pattern := range patterns {
		checkQueuePattern(c.index(i), pattern)
	}
	watched := topology.WatchedQueues(patterns, c.Monitoring.Backlogs)
	if size := len(topology.QueuePattern(watched)); size > topology.MaxQueuePattern {
		c.add(fmt.Sprintf("is %d bytes long in total, but RabbitMQ accepts at most %d", size,
			topology.MaxQueuePattern),
			`use fewer patterns, such as "invoices.*" for all queues that begin with invoices`)
	}
}

func checkQueuePattern(c checker, pattern string) {
	if _, err := regexp.Compile(pattern); err != nil || pattern == "" {
		c.invalid(pattern, `use a queue name or a regular expression, such as orders or "invoices.*"`)
	}
}

const backlogsExample = "[{queues: orders, messages: 10000, for: 10m}]"

func checkBacklogs(c checker, backlogs []topology.Backlog) {
	for i, backlog := range backlogs {
		entry := c.index(i)
		checkQueuePattern(entry.field("queues"), backlog.Queues)
		if backlog.Messages < 1 {
			entry.field("messages").add("is missing or not positive", "use a number of messages, such as 10000")
		}
		if backlog.For.Value() < time.Second {
			entry.field("for").invalid(string(backlog.For), "specify how long the backlog must last, such as 10m")
		}
		if slices.Contains(backlogs[:i], backlog) {
			entry.add("repeats an earlier entry", "remove it")
		}
	}
}

func checkRuleFiles(c checker, files []string) {
	for i, file := range files {
		if file == "" || slices.Contains(files[:i], file) {
			c.index(i).invalid(file, "list each file once, by its path in the project")
		}
	}
}

// checkTargets validates the addresses in monitoring.targets, each of which must be a host and a port.
func checkTargets(c checker, targets []string) {
	for i, target := range targets {
		host, portText, err := net.SplitHostPort(target)
		port, _ := strconv.Atoi(portText) // An invalid number yields 0, which is rejected below.
		if err != nil || host == "" || strings.Contains(host, "/") || port < 1 || port > maxPort {
			c.index(i).invalid(target,
				"use a host and port that Prometheus can reach, such as orders.example.com:9100")
		}
	}
}

// checkRemote validates the URL of an external Prometheus. If that URL is set, it also rejects the settings
// that apply only to the stack's own Prometheus.
func checkRemote(c checker, remote string) {
	if remote == "" {
		return
	}
	u, err := url.Parse(remote)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil {
		c.invalid(remote,
			"use the URL of your Prometheus without credentials, such as http://prometheus.example.com:9090")
	}

	// In a copy of the configuration as the operator wrote it, clear the settings that also apply to an
	// external Prometheus. Any monitoring setting that remains is a conflict.
	remaining := c.original
	remaining.Monitoring.Remote = ""
	remaining.Monitoring.Targets = nil
	remaining.Monitoring.Queues = nil
	remaining.Monitoring.Backlogs = nil
	for _, s := range allSettings(&remaining) {
		if strings.HasPrefix(s.key, "monitoring.") && !s.field.IsZero() {
			c.at(s.key).add("applies only to the stack's own Prometheus, but monitoring.remote is set",
				"remove one of the two settings")
		}
	}
}
