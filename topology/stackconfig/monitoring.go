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

// retentionPattern is a duration as Prometheus takes it, without the units that are too short for one.
var retentionPattern = regexp.MustCompile(`^[1-9][0-9]*[hdwy]$`)

func checkRetention(c checker, retention string) {
	if !retentionPattern.MatchString(retention) {
		c.invalid(retention, "write a number and h, d, w or y, such as 15d")
	}
}

// enoughForPrometheus admits sizes from some bytes on.
func enoughForPrometheus(least int64) rule[topology.Size] {
	return func(c checker, size topology.Size) {
		switch bytes := size.Bytes(); {
		case bytes == 0:
			c.invalid(string(size), sizeRemedy)
		case bytes < least:
			c.add("is "+quoted(size)+", too little for Prometheus", fmt.Sprintf("use at least %dMiB", least>>20))
		}
	}
}

// checkQueuePatterns checks the regular expressions of chosen queues, each by itself and all together.
func checkQueuePatterns(c checker, patterns []string) {
	for i, pattern := range patterns {
		checkQueuePattern(c.index(i), pattern)
	}
	watched := topology.WatchedQueues(patterns, c.Monitoring.Backlogs)
	if size := len(topology.QueuePattern(watched)); size > topology.MaxQueuePattern {
		c.add(fmt.Sprintf("has %d bytes in all, and RabbitMQ takes %d at most", size, topology.MaxQueuePattern),
			`write fewer, such as "invoices.*" for all that begin with invoices`)
	}
}

func checkQueuePattern(c checker, pattern string) {
	if _, err := regexp.Compile(pattern); err != nil || pattern == "" {
		c.invalid(pattern, `write a name of queues or a regular expression, such as orders or "invoices.*"`)
	}
}

const backlogsExample = "[{queues: orders, messages: 10000, for: 10m}]"

func checkBacklogs(c checker, backlogs []topology.Backlog) {
	for i, backlog := range backlogs {
		entry := c.index(i)
		checkQueuePattern(entry.field("queues"), backlog.Queues)
		if backlog.Messages < 1 {
			entry.field("messages").add("is missing or not positive", "write a number of messages, such as 10000")
		}
		if backlog.For.Value() < time.Second {
			entry.field("for").invalid(string(backlog.For), "write how long the backlog must last, such as 10m")
		}
		if slices.Contains(backlogs[:i], backlog) {
			entry.add("repeats an earlier entry", "remove it")
		}
	}
}

func checkRuleFiles(c checker, files []string) {
	for i, file := range files {
		if file == "" || slices.Contains(files[:i], file) {
			c.index(i).invalid(file, "name each file once, by its path in the project")
		}
	}
}

func checkTargets(c checker, targets []string) {
	for i, target := range targets {
		host, text, err := net.SplitHostPort(target)
		port, _ := strconv.Atoi(text) // 0 is no port
		if err != nil || host == "" || strings.Contains(host, "/") || port < 1 || port > maxPort {
			c.index(i).invalid(target,
				"write a host and a port that Prometheus reaches, such as orders.example.com:9100")
		}
	}
}

// checkRemote checks the URL of a Prometheus elsewhere, and that nothing is set for one of the stack's own.
func checkRemote(c checker, remote string) {
	if remote == "" {
		return
	}
	u, err := url.Parse(remote)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil {
		c.invalid(remote,
			"write the URL of your Prometheus without credentials, such as http://prometheus.example.com:9090")
	}
	own := c.written
	own.Monitoring.Remote, own.Monitoring.Targets = "", nil
	own.Monitoring.Queues, own.Monitoring.Backlogs = nil, nil
	for _, s := range allSettings(&own) {
		if strings.HasPrefix(s.key, "monitoring.") && !s.field.IsZero() {
			c.at(s.key).add("is for the stack's own Prometheus, and monitoring.remote names another",
				"leave one of them out")
		}
	}
}
