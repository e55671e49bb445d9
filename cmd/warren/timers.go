package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/atomicfile"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/timers"
	"warren/topology"
)

// timerFlags contains the flags of `warren timers`.
type timerFlags struct {
	// unitDirectory is where the systemd units are written, and backupDirectory is where the scheduled backups
	// go. keyFileOrDefault is the path of the backup key.
	unitDirectory, backupDirectory, keyFile string
	// keep is the number of backup archives to keep.
	keep int
	// noCheck omits the weekly backup check. If remove is true, the command writes no units, and instead turns
	// off the alert that fires when a scheduled task is overdue.
	noCheck, remove bool
}

func newTimers(opts *options) *cobra.Command {
	var flags timerFlags
	cmd := &cobra.Command{
		Use:   "timers",
		Short: "Generate systemd timers for backups and certificate renewal",
		Long: `Generate systemd units that run routine tasks as the current user, in the current project:

  backup         every night at 03:00, with --backup-dir
  backup-check   every Sunday at 05:00, with --backup-dir
  renew          every hour, if the stack uses TLS

The command writes the units to a directory and prints how to install them. It also enables the
RabbitMQTaskOverdue alert, which fires if one of these tasks fails or does not run. The alert therefore fires
if you do not install the units.`,
		Example: `  # Schedule nightly backups, and keep the last 14 archives
  warren timers --backup-dir /mnt/backups --keep 14

  # Stop alerting about the tasks, and print how to disable the timers
  warren timers --remove`,
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			if opts.outputsFile != "" || opts.cluster != "" {
				return errors.New("timers only work in a project that `warren up` deploys")
			}
			if flags.remove {
				return opts.removeTimers(cmd, c)
			}
			return opts.writeTimers(cmd, c, flags)
		}),
	}
	cmd.Flags().StringVar(&flags.unitDirectory, "dir", "systemd", "`DIRECTORY` to write the units to")
	cmd.Flags().StringVar(&flags.backupDirectory, "backup-dir", "",
		"schedule backups to this `DIRECTORY`, which must exist")
	cmd.Flags().IntVar(&flags.keep, "keep", 7, "`NUMBER` of backup archives to keep")
	cmd.Flags().StringVar(&flags.keyFile, "key", "", "`FILE` with the backup key (default ~/.warren/backup.key)")
	cmd.Flags().BoolVar(&flags.noCheck, "no-check", false,
		"do not schedule the weekly backup check, which needs the backup key and a Docker engine on this machine")
	cmd.Flags().BoolVar(&flags.remove, "remove", false,
		"stop alerting about the tasks, and print how to disable the timers")
	return cmd
}

// selectTimers returns the backup timers that the flags request, and the renewal timer if the stack uses
// TLS.
func (f timerFlags) selectTimers(outputs topology.Outputs) ([]timers.Timer, error) {
	var selected []timers.Timer
	if f.backupDirectory != "" {
		series, err := topology.ParseSeries(outputs.RabbitMQSeries)
		if err != nil || !series.HasBackups() {
			return nil, fmt.Errorf("--backup-dir requires RabbitMQ 4.3, but the stack runs %s", outputs.RabbitMQSeries)
		}
		if err := checkPositive("keep", f.keep); err != nil {
			return nil, err
		}
		directory, err := filepath.Abs(f.backupDirectory)
		if err != nil {
			return nil, err
		}
		if _, err := os.ReadDir(directory); err != nil {
			return nil, fmt.Errorf("--backup-dir: %w", err)
		}
		key := f.keyFile
		if key != "" {
			key, err = filepath.Abs(key)
			if err != nil {
				return nil, err
			}
		}
		selected = append(selected, timers.Backup(directory, f.keep, key))
		if !f.noCheck {
			selected = append(selected, timers.BackupCheck(directory, key))
		}
	}
	if outputs.HasTLS() {
		selected = append(selected, timers.Renewal())
	}
	if len(selected) == 0 {
		return nil, errors.New("the stack has no certificates to renew: pass --backup-dir to schedule backups")
	}
	return selected, nil
}

// inheritedVariables are the environment variables that are copied into the units. They locate warren's
// tools, Docker engine and state, and normally contain no secrets.
var inheritedVariables = []string{
	"PATH", "HOME", "DOCKER_HOST", "DOCKER_CONFIG", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY", "PULUMI_HOME",
	"PULUMI_BACKEND_URL", "PULUMI_CONFIG_PASSPHRASE_FILE", "AWS_PROFILE", "AWS_REGION",
}

// timerEnvironment captures the user, project and environment of this process, for use in the units. It
// also returns the names of the variables that the services need, but that contain secrets and so must not
// be written to a unit.
func timerEnvironment(
	ctx context.Context, stack string,
) (e timers.Environment, secretNames []string, err error) {
	e = timers.Environment{Stack: stack, Variables: map[string]string{}}
	e.Project, err = project.Find(".")
	if err != nil {
		return e, nil, err
	}
	// The names of the units depend on this path, so it must be the same however the project was reached.
	e.Project, err = filepath.EvalSymlinks(e.Project)
	if err != nil {
		return e, nil, err
	}
	if project.Read(e.Project).HasCustomProgram() {
		return e, nil, errors.New("timers only work in a project that `warren up` deploys")
	}
	e.Program, err = os.Executable()
	if err != nil {
		return e, nil, err
	}
	account, err := user.Current()
	if err != nil {
		return e, nil, err
	}
	e.User = account.Username

	for _, name := range inheritedVariables {
		value := os.Getenv(name)
		if name == project.BackendVariable && project.Read(e.Project).Backend.URL == "" {
			// The services must keep this backend if the user logs in to another one.
			value = project.Backend(ctx, e.Project)
		}
		if project.WithoutCredentials(value) != value {
			secretNames = append(secretNames, name)
		} else if value != "" {
			e.Variables[name] = value
		}
	}
	for _, name := range []string{"PULUMI_CONFIG_PASSPHRASE", "PULUMI_ACCESS_TOKEN", "AWS_SECRET_ACCESS_KEY"} {
		if os.Getenv(name) != "" {
			secretNames = append(secretNames, name)
		}
	}
	return e, secretNames, nil
}

func (o *options) writeTimers(cmd *cobra.Command, c *cluster.Cluster, flags timerFlags) error {
	selected, err := flags.selectTimers(c.Outputs())
	if err != nil {
		return err
	}
	environment, secretNames, err := timerEnvironment(cmd.Context(), o.stack)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(flags.unitDirectory, 0o755); err != nil {
		return err
	}
	var files []string
	for _, timer := range selected {
		units := timer.Units(environment)
		for _, name := range slices.Sorted(maps.Keys(units)) {
			file := filepath.Join(flags.unitDirectory, name)
			if err := atomicfile.Write(file, []byte(units[name]), 0o644); err != nil {
				return err
			}
			files = append(files, file)
		}
		// From now on, an alert fires unless the task succeeds within timer.AlertAfter.
		if err := c.ExpectTask(cmd.Context(), timer.Task, time.Now().Add(timer.AlertAfter)); err != nil {
			return err
		}
	}

	if flags.backupDirectory == "" {
		cmd.PrintErrln("No backups are scheduled. To schedule them, pass --backup-dir.")
	}
	if c.Outputs().Monitoring == nil {
		cmd.PrintErrln("The stack has no monitoring, so nobody is alerted if a task fails. Set warren:monitoring.")
	}
	if len(secretNames) > 0 {
		cmd.PrintErrf("The units do not contain %s. Write the secrets that the tasks need into %s, readable only "+
			"by root.\n", strings.Join(secretNames, ", "), environment.SecretsFile())
	}
	if len(c.Outputs().Hosts) > 0 && os.Getenv("SSH_AUTH_SOCK") != "" {
		cmd.PrintErrln("The services cannot use your SSH agent. They need a key without a passphrase to reach " +
			"the hosts.")
	}
	out := cmd.OutOrStdout()
	return o.print(out, files, func() error { return printInstallation(out, environment, selected, files) })
}

func printInstallation(out io.Writer, e timers.Environment, selected []timers.Timer, files []string) error {
	var text strings.Builder
	fmt.Fprintf(&text, "Wrote %d units. Install them, and try each service once:\n\n  sudo cp", len(files))
	for _, file := range files {
		fmt.Fprintf(&text, " \\\n    %s", terminal.ShellJoin(file))
	}
	text.WriteString(" \\\n    /etc/systemd/system/\n  sudo systemctl daemon-reload\n")
	for _, timer := range selected {
		name := timer.Name(e)
		fmt.Fprintf(&text, "  sudo systemctl enable --now %s.timer && sudo systemctl start %[1]s\n", name)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// removeTimers turns off the alerts about overdue tasks, and prints the commands that disable the timers.
// It does not remove any units itself.
func (o *options) removeTimers(cmd *cobra.Command, c *cluster.Cluster) error {
	environment, _, err := timerEnvironment(cmd.Context(), o.stack)
	if err != nil {
		return err
	}
	var names []string
	for _, task := range []topology.Task{topology.TaskBackup, topology.TaskBackupCheck, topology.TaskRenew} {
		if err := c.StopExpectingTask(cmd.Context(), task); err != nil {
			return err
		}
		names = append(names, timers.Timer{Task: task}.Name(environment)+".timer")
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "The tasks are no longer expected. Disable the timers that "+
		"you have installed:\n\n  sudo systemctl disable --now %s\n",
		strings.Join(names, "\n  sudo systemctl disable --now "))
	return err
}
