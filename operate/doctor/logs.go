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
	// maxLoggedErrors limits the number of different client errors that are counted.
	maxLoggedErrors = 200
	// crashWindow is how long after a restart the preceding crash is still reported.
	crashWindow = 10 * time.Minute
)

// loggedError is an error that RabbitMQ has sent to clients.
type loggedError struct {
	reason string
	count  int
	last   time.Time
}

var (
	// clientError matches the reasons for which RabbitMQ refuses a client or closes its channel.
	clientError = regexp.MustCompile(`(operation \S+ caused a \w+ exception|\w+ login refused|` +
		`access to vhost '.*' refused|vhost \S+ not found|connection refused(:| for user)|` +
		`MQTT connection failed|STOMP login failed|` +
		`missed heartbeats from client|(SERVER|CLIENT) ALERT: Fatal)[^\x1b\n]*`)
	// routineError matches errors that are part of normal operation: a node that stops, and a client that tests
	// whether something exists or is in use.
	routineError = regexp.MustCompile(`connection_forced|in exclusive use|` +
		`declare caused a channel exception not_found: no `)
	// erlangPID matches the ID of an Erlang process.
	erlangPID = regexp.MustCompile(`<\d+\.\d+\.\d+>`)
	// variablePart matches the parts of an error that differ between its repetitions.
	variablePart = regexp.MustCompile(`amq\.[\w-]+|\d+`)
	// fatalLine matches the log lines that can explain why a container has exited.
	fatalLine = regexp.MustCompile(`(?i)level"?[=:]"?error|exception during startup|error during startup|` +
		`cannot allocate|kernel pid terminated|terminating during boot|exited unexpectedly|msg=.?repairing`)
)

// addLoggedErrors counts the client errors in a log whose lines begin with the engine's timestamps. It
// omits the errors of the doctor's own connections, whose processes log their name before any error.
func addLoggedErrors(counted []loggedError, log string) []loggedError {
	index := map[string]int{}
	for i, e := range counted {
		index[variablePart.ReplaceAllString(e.reason, "")] = i
	}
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
		if reason == "" || ownProcesses[pid] || routineError.MatchString(reason) {
			continue
		}
		key := variablePart.ReplaceAllString(reason, "")
		i, known := index[key]
		if !known {
			if len(counted) == maxLoggedErrors {
				continue
			}
			i = len(counted)
			index[key] = i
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
	// Restarts is how often Docker has restarted the container since it was last started on purpose.
	Restarts int `json:"restarts"`
	// OutOfMemory is true if the kernel has killed one of the container's processes for lack of memory.
	OutOfMemory bool `json:"outOfMemory"`
	// Reason is taken from the log before the last exit.
	Reason string `json:"reason"`
}

// observeCrash returns the zero value unless a container has crashed recently.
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
	log, err := c.Logs(ctx, name, since, condition.Exited)
	crash.Reason = exitReason(log)
	if err == nil && !crash.OutOfMemory {
		crash.OutOfMemory, err = c.RanOutOfMemory(ctx, name, since, condition.Exited)
	}
	if err != nil {
		crash.Reason += fmt.Sprintf(" (%v)", err)
	}
	return crash
}

// exitReason returns the last two fatal errors in a log, which are usually RabbitMQ's and the agent's. If
// there are none, it returns the last line.
func exitReason(log string) string {
	var fatal []string
	last := "the log is empty"
	for line := range strings.Lines(log) {
		_, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if text == "" {
			continue
		}
		last = fmt.Sprintf("%.300s", text)
		if fatalLine.MatchString(text) {
			fatal = append(fatal, last)
		}
	}
	if len(fatal) == 0 {
		return last
	}
	return strings.Join(slices.Compact(fatal[max(0, len(fatal)-2):]), "; ")
}
