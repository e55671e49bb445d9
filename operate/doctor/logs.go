package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"warren/operate/cluster"
)

const (
	// errorWindow is how much of the log is searched for client errors, and for the reason of a crash.
	errorWindow = time.Minute
	// crashWindow is how long after a restart the preceding crash is still reported.
	crashWindow = 10 * time.Minute
)

// loggedError is an error that RabbitMQ has sent to clients.
type loggedError struct {
	// reason is one of the phrases in clientError.
	reason string
	count  int
	last   time.Time
}

// Anybody who can connect, even without credentials, can write to a node's log, for example with a user
// name. The doctor therefore only repeats fixed phrases of a log, and lines that RabbitMQ's logger cannot
// have written.
var (
	// clientError matches the reasons for which RabbitMQ refuses a client or closes its channel.
	clientError = regexp.MustCompile(`(channel|connection) exception (access_refused|not_found|not_allowed|` +
		`precondition_failed|resource_error|command_invalid|channel_error|frame_error|unexpected_frame|` +
		`not_implemented|internal_error)|login refused|refused for user|connection refused:|` +
		`MQTT connection failed|STOMP login failed|missed heartbeats from client|(SERVER|CLIENT) ALERT: Fatal`)
	// routineError matches errors that are part of normal operation: a client that tests whether something
	// exists or is in use.
	routineError = regexp.MustCompile(`in exclusive use|declare caused a channel exception not_found: no `)
	// erlangPID matches the ID of an Erlang process.
	erlangPID = regexp.MustCompile(`<\d+\.\d+\.\d+>`)
	// fatalLine matches the last words of the Erlang VM and of the agent. RabbitMQ's logger starts each of its
	// own lines with the time.
	fatalLine = regexp.MustCompile(`^(agent: |panic: |fatal error: |\w+_alloc: |Kernel pid terminated|` +
		`Runtime terminating during boot|Exception during startup|Error during startup)`)
	// requestedExit matches the lines of an exit that the agent or `rabbitmqctl stop` has asked for.
	requestedExit = regexp.MustCompile(
		`^agent: restarting the node|^([^<]*<[\d.]+> |\{[^\\]*"msg":")RabbitMQ is asked to stop`)
)

// addLoggedErrors counts the client errors in a log whose lines begin with the engine's timestamps. It
// omits the errors of the doctor's own connections, whose processes log their name before any error.
func addLoggedErrors(counted []loggedError, log string) []loggedError {
	ownProcesses := map[string]bool{}
	for line := range strings.Lines(log) {
		timestamp, text, _ := strings.Cut(line, " ")
		var entry struct{ Msg, PID string }
		if err := json.Unmarshal([]byte(text), &entry); err == nil { // See warren:logFormat.
			text = entry.Msg
		}
		pid := cmp.Or(entry.PID, erlangPID.FindString(text))
		if pid != "" && strings.Contains(text, clientName) {
			ownProcesses[pid] = true
		}
		reason := clientError.FindString(text)
		if reason == "" || ownProcesses[pid] || routineError.MatchString(text) {
			continue
		}
		i := slices.IndexFunc(counted, func(e loggedError) bool { return e.reason == reason })
		if i < 0 {
			i = len(counted)
			counted = append(counted, loggedError{reason: reason})
		}
		counted[i].count++
		if at, err := time.Parse(time.RFC3339Nano, timestamp); err == nil && at.After(counted[i].last) {
			counted[i].last = at
		}
	}
	return counted
}

// Crash describes a container that has recently exited without being asked to.
type Crash struct {
	// Restarts is how often Docker has restarted the container since it was last started on purpose. That
	// includes earlier restarts that were not crashes.
	Restarts int `json:"restarts"`
	// OutOfMemory is true if the kernel has killed one of the container's processes for lack of memory.
	OutOfMemory bool `json:"outOfMemory"`
	// Reason is taken from the log before the last exit.
	Reason string `json:"reason"`
}

// observeCrash returns the zero value unless a container's last exit was recent, and was a crash. Docker also
// restarts a container after a backup and after a repair.
func observeCrash(ctx context.Context, c *cluster.Cluster, name string, condition cluster.Condition) Crash {
	restarted := condition.Restarts > 0 && condition.State != "exited"
	longAgo := condition.State == stateRunning && time.Since(condition.Exited) > crashWindow
	if longAgo || !restarted && !condition.OOMKilled {
		return Crash{}
	}
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	crash := Crash{Restarts: condition.Restarts, OutOfMemory: condition.OOMKilled}
	since := condition.Exited.Add(-errorWindow)
	// If the engine cannot return the log or the events, a node that is down is still reported as such.
	log, _ := c.Logs(ctx, name, since, condition.Exited)
	crash.Reason = crashReason(log)
	if !crash.OutOfMemory {
		crash.OutOfMemory, _ = c.RanOutOfMemory(ctx, name, since, condition.Exited)
	}
	if crash.Reason == "" && !crash.OutOfMemory {
		return Crash{}
	}
	crash.Reason = cmp.Or(crash.Reason, "no error")
	return crash
}

// crashReason returns the last two fatal errors in a log, which are usually RabbitMQ's and the agent's. It
// returns "" if there are none, or if the last exit was asked for.
func crashReason(log string) string {
	var fatal []string
	requested := false
	for line := range strings.Lines(log) {
		_, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		requested = requested || requestedExit.MatchString(text)
		if !fatalLine.MatchString(text) {
			continue
		}
		fatal = append(fatal, fmt.Sprintf("%.300s", text))
		if requested {
			fatal, requested = nil, false
		}
	}
	if requested {
		return ""
	}
	return strings.Join(slices.Compact(fatal[max(0, len(fatal)-2):]), "; ")
}
