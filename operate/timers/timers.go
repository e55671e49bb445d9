// Package timers renders the systemd units that run a stack's routine tasks, and tells the cluster which
// tasks to expect.
package timers

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/internal/observe"
	"warren/internal/project"
	"warren/operate/cluster"
	"warren/topology"
)

// Timer runs one task on a schedule.
type Timer struct {
	// Task identifies the task in the names of the units.
	Task topology.Task
	// Description names the task in the Description= line of the units.
	Description string
	// Schedule is a calendar event as described in systemd.time(7).
	Schedule string
	// AlertAfter is how long after the last successful run an alert fires. It is the interval of the schedule,
	// plus an allowance for a slow or late run.
	AlertAfter time.Duration
	// Directory is a directory whose file system must be mounted for the task. It may be empty.
	Directory string
	// Arguments contains the arguments for the warren command.
	Arguments []string
}

// BackupOptions configures the scheduled backups.
type BackupOptions struct {
	// Directory receives the archives. If it is empty, no backups are scheduled.
	Directory string
	// KeyFile is the path of the backup key, or empty for the default.
	KeyFile string
	// Keep is the number of archives to keep.
	Keep int
	// NoCheck omits the weekly check of the newest archive.
	NoCheck bool
	// AcceptLoss accepts that every backup may discard messages; see [observe.LossError].
	AcceptLoss bool
}

// Select returns the requested backup timers, and the renewal timer if the stack uses TLS.
func Select(outputs topology.Outputs, backups BackupOptions) ([]Timer, error) {
	var selected []Timer
	if backups.Directory != "" {
		series, err := topology.ParseSeries(outputs.RabbitMQSeries)
		if err != nil || !series.HasBackups() {
			return nil, fmt.Errorf("--backup-dir requires RabbitMQ 4.3, but the stack runs %s",
				outputs.RabbitMQSeries)
		}
		directory, err := filepath.Abs(backups.Directory)
		if err != nil {
			return nil, err
		}
		if _, err := os.ReadDir(directory); err != nil {
			return nil, fmt.Errorf("--backup-dir: %w", err)
		}
		key := backups.KeyFile
		if key != "" {
			key, err = filepath.Abs(key)
			if err != nil {
				return nil, err
			}
		}
		backup := Backup(directory, backups.Keep, key)
		if backups.AcceptLoss {
			backup.Arguments = append(backup.Arguments, "--"+observe.AcceptLossFlag)
		}
		selected = append(selected, backup)
		if !backups.NoCheck {
			selected = append(selected, BackupCheck(directory, key))
		}
	}
	if outputs.HasTLS() {
		selected = append(selected, Renewal())
	}
	if len(selected) == 0 {
		return nil, errors.New("the stack has no certificates to renew: pass --backup-dir to schedule backups")
	}
	return selected, nil
}

// Backup returns the timer of a nightly backup into a directory. keep is the number of archives to keep.
// key is the key file, or empty for the default.
func Backup(directory string, keep int, key string) Timer {
	return Timer{
		Task: topology.TaskBackup, Description: "backup", Schedule: "*-*-* 03:00", AlertAfter: 26 * time.Hour,
		Directory: directory,
		Arguments: append([]string{"backup", directory + "/", "--keep", strconv.Itoa(keep), "--yes"},
			keyFlag(key)...),
	}
}

// BackupCheck returns the timer that rehearses a restore of the newest archive in a directory every week.
func BackupCheck(directory, keyFile string) Timer {
	return Timer{
		Task: topology.TaskBackupCheck, Description: "check of the newest backup", Schedule: "Sun *-*-* 05:00",
		AlertAfter: (7*24 + 4) * time.Hour, Directory: directory,
		Arguments: append([]string{"backup", directory + "/", "--check"}, keyFlag(keyFile)...),
	}
}

func keyFlag(keyFile string) []string {
	if keyFile == "" {
		return nil
	}
	return []string{"--key", keyFile}
}

// Renewal returns the timer that checks every hour whether certificates are due, and renews those that are.
// A certificate remains valid long after it is due, so AlertAfter allows for several failed runs in a row.
func Renewal() Timer {
	return Timer{
		Task: topology.TaskRenew, Description: "renewal of certificates", Schedule: "*-*-* *:30",
		AlertAfter: 6 * time.Hour, Arguments: []string{"renew"},
	}
}

// Expect makes an alert fire unless the timer's task succeeds within t.AlertAfter from now.
func (t Timer) Expect(ctx context.Context, c *cluster.Cluster) error {
	return c.ExpectTask(ctx, t.Task, time.Now().Add(t.AlertAfter))
}

// StopExpecting turns off the alerts about overdue tasks. It returns the names of the timer units to disable.
func StopExpecting(ctx context.Context, c *cluster.Cluster, e Environment) ([]string, error) {
	var names []string
	for _, task := range []topology.Task{topology.TaskBackup, topology.TaskBackupCheck, topology.TaskRenew} {
		if err := c.StopExpectingTask(ctx, task); err != nil {
			return nil, err
		}
		names = append(names, Timer{Task: task}.Name(e)+".timer")
	}
	return names, nil
}

// Environment describes how warren runs on this machine.
type Environment struct {
	// Stack is the name of the stack that the tasks act on. It may be qualified.
	Stack string
	// Program is the absolute path of the warren binary, and Project is the absolute path of the project
	// directory.
	Program, Project string
	// User is the account that the services run as.
	User string
	// Variables contains environment variables. They must not be secret, because every user can read unit
	// files.
	Variables map[string]string
}

// instance identifies the stack on this machine. It includes a digest of the project's path, because
// projects in different directories can have the same name and the same stacks.
func (e Environment) instance() string {
	digest := sha256.Sum256([]byte(e.Project))
	return fmt.Sprintf("%s-%x", project.ShortName(e.Stack), digest[:4])
}

// SecretsFile returns the path of an optional file with additional environment variables for the services.
func (e Environment) SecretsFile() string { return "/etc/warren/" + e.instance() + ".env" }

// Name returns the name of the timer's two units, without their suffixes.
func (t Timer) Name(e Environment) string { return fmt.Sprintf("warren-%s-%s", e.instance(), t.Task) }

// Units returns the service unit and the timer unit, keyed by file name.
func (t Timer) Units(e Environment) map[string]string {
	header := fmt.Sprintf("# Written by `warren timers`.\n[Unit]\nDescription=Warren: %s of stack %s in %s\n",
		t.Description, e.Stack, quote(e.Project))

	var service strings.Builder
	service.WriteString(header + "Wants=network-online.target\nAfter=network-online.target docker.service\n")
	// Without RequiresMountsFor, the task could run while the directory's file system is not mounted. The
	// archives would then be written below the empty mount point, on the wrong disk.
	if t.Directory != "" {
		fmt.Fprintf(&service, "RequiresMountsFor=%s\n", quote(t.Directory))
	}
	fmt.Fprintf(&service, "\n[Service]\nType=oneshot\nUser=%s\nWorkingDirectory=%s\n",
		escapeSpecifiers(e.User), escapeSpecifiers(e.Project))
	for _, name := range slices.Sorted(maps.Keys(e.Variables)) {
		fmt.Fprintf(&service, "Environment=%s\n", quote(name+"="+e.Variables[name]))
	}
	fmt.Fprintf(&service, "EnvironmentFile=-%s\n", e.SecretsFile())
	alertAfter := fmt.Sprintf("%dh", int(t.AlertAfter.Hours()))
	command := []string{quote(e.Program)}
	for _, word := range slices.Concat(t.Arguments, []string{"--alert-after", alertAfter, "--stack", e.Stack}) {
		command = append(command, quote(strings.ReplaceAll(word, "$", "$$")))
	}
	fmt.Fprintf(&service, "ExecStart=%s\n", strings.Join(command, " "))
	// A run that hangs would keep systemd from starting the next one.
	fmt.Fprintf(&service, "TimeoutStartSec=%s\n", alertAfter)

	timer := header + fmt.Sprintf("\n[Timer]\nOnCalendar=%s\nPersistent=true\n\n[Install]\nWantedBy=timers.target\n",
		t.Schedule)
	return map[string]string{t.Name(e) + ".service": service.String(), t.Name(e) + ".timer": timer}
}

// escapeSpecifiers keeps systemd from expanding a % in text as a specifier, such as %h.
func escapeSpecifiers(text string) string { return strings.ReplaceAll(text, "%", "%%") }

// quote quotes a word, if necessary, as described in systemd.syntax(7), which uses C escape sequences.
func quote(word string) string {
	word = escapeSpecifiers(word)
	if quoted := strconv.Quote(word); quoted != `"`+word+`"` || strings.ContainsAny(word, " ';") {
		return quoted
	}
	return word
}
