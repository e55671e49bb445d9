package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/timers"
	"warren/topology"
)

type timerFlags struct {
	directory, backups, key string
	keep                    int
	noCheck, remove         bool
}

func newTimers(opts *options) *cobra.Command {
	var flags timerFlags
	cmd := &cobra.Command{
		Use:   "timers",
		Short: "Write systemd timers for backups, their checks and the renewal of certificates",
		Long: "Write systemd units that run routine tasks as this user, in this project:\n\n" +
			"  backup         every night at 03:00, with --backups\n" +
			"  backup-check   every Sunday at 05:00, with --backups\n" +
			"  renew          every hour, if the stack has TLS\n\n" +
			"From then on, the alert TaskOverdue fires if one of these tasks fails or does not run, even if " +
			"the units\nare never installed. The command prints how to install them.",
		Example: "  warren timers --backups /mnt/backups --keep 14",
		Args:    cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			if opts.outputs != "" || opts.cluster != "" {
				return errors.New("timers only work in a project that `warren up` deploys")
			}
			if flags.remove {
				return removeTimers(cmd, c)
			}
			return opts.writeTimers(cmd, c, flags)
		}),
	}
	cmd.Flags().StringVar(&flags.directory, "dir", "systemd", "the `DIRECTORY` to write the units to")
	cmd.Flags().StringVar(&flags.backups, "backups", "", "the existing `DIRECTORY` for the archives")
	cmd.Flags().IntVar(&flags.keep, "keep", 7, "the `NUMBER` of archives to keep")
	cmd.Flags().StringVar(&flags.key, "key", "", "`FILE` with the backup key (default ~/.warren/backup.key)")
	cmd.Flags().BoolVar(&flags.noCheck, "no-check", false,
		"leave out the check, which needs the backup key and a Docker engine on this machine")
	cmd.Flags().BoolVar(&flags.remove, "remove", false,
		"stop expecting the tasks, and print how to remove the units")
	return cmd
}

// choose returns the timers that the flags ask for and the stack needs.
func (f timerFlags) choose(outputs topology.Outputs) ([]timers.Timer, error) {
	var chosen []timers.Timer
	if f.backups != "" {
		if series, err := topology.ParseSeries(outputs.RabbitMQSeries); err != nil || !series.HasBackups() {
			return nil, fmt.Errorf("--backups needs RabbitMQ 4.3, and the stack runs %s", outputs.RabbitMQSeries)
		}
		if err := positive("keep", f.keep); err != nil {
			return nil, err
		}
		directory, err := filepath.Abs(f.backups)
		if err != nil {
			return nil, err
		}
		if _, err := os.ReadDir(directory); err != nil {
			return nil, fmt.Errorf("--backups: %w", err)
		}
		key := f.key
		if key != "" {
			key, err = filepath.Abs(key)
			if err != nil {
				return nil, err
			}
		}
		chosen = append(chosen, timers.Backup(directory, f.keep, key))
		if !f.noCheck {
			chosen = append(chosen, timers.BackupCheck(directory, key))
		}
	}
	if outputs.HasTLS() {
		chosen = append(chosen, timers.Renewal())
	}
	if len(chosen) == 0 {
		return nil, errors.New("the stack has no certificates to renew: pass --backups to schedule backups")
	}
	return chosen, nil
}

// inheritedVariables say where warren finds its tools, its engine and its state. They contain no secrets.
var inheritedVariables = []string{
	"PATH", "HOME", "DOCKER_HOST", "DOCKER_CONFIG", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY", "PULUMI_HOME",
	"PULUMI_BACKEND_URL", "PULUMI_CONFIG_PASSPHRASE_FILE", "AWS_PROFILE", "AWS_REGION",
}

// timerEnvironment describes how this process runs. It also returns the names of the variables that are set,
// and that a service needs but a unit must not contain.
func timerEnvironment(stack string) (e timers.Environment, secrets []string, err error) {
	e = timers.Environment{Stack: stack, Variables: map[string]string{}}
	e.Project, err = project.Find(".")
	if err != nil {
		return e, nil, err
	}
	if project.Read(e.Project).Foreign() {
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
		if address, err := url.Parse(value); err == nil && address.Redacted() != address.String() {
			secrets = append(secrets, name)
		} else if value != "" {
			e.Variables[name] = value
		}
	}
	for _, name := range []string{"PULUMI_CONFIG_PASSPHRASE", "PULUMI_ACCESS_TOKEN", "AWS_SECRET_ACCESS_KEY"} {
		if os.Getenv(name) != "" {
			secrets = append(secrets, name)
		}
	}
	return e, secrets, nil
}

func (o *options) writeTimers(cmd *cobra.Command, c *cluster.Cluster, flags timerFlags) error {
	chosen, err := flags.choose(c.Outputs())
	if err != nil {
		return err
	}
	environment, secrets, err := timerEnvironment(o.stack)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(flags.directory, 0o755); err != nil {
		return err
	}
	var files []string
	for _, timer := range chosen {
		units := timer.Units(environment)
		for _, name := range slices.Sorted(maps.Keys(units)) {
			file := filepath.Join(flags.directory, name)
			if err := os.WriteFile(file, []byte(units[name]), 0o644); err != nil {
				return err
			}
			files = append(files, file)
		}
		if err := c.ExpectTask(cmd.Context(), timer.Task, time.Now().Add(timer.AlertAfter)); err != nil {
			return err
		}
	}
	if flags.backups == "" {
		cmd.PrintErrln("No backups are scheduled. To schedule them, pass --backups.")
	}
	if c.Outputs().Monitoring == nil {
		cmd.PrintErrln("The stack has no monitoring, so nobody is alerted if a task fails. Set warren:monitoring.")
	}
	if len(secrets) > 0 {
		cmd.PrintErrf("The units do not contain %s. Write the secrets that the tasks need into %s, readable only "+
			"by root.\n", strings.Join(secrets, ", "), timers.SecretsFile(o.stack))
	}
	if len(c.Outputs().Hosts) > 0 && os.Getenv("SSH_AUTH_SOCK") != "" {
		cmd.PrintErrln("The services have no SSH agent. They need a key without a passphrase to reach the hosts.")
	}
	out := cmd.OutOrStdout()
	return o.print(out, files, func() error { return printInstallation(out, o.stack, chosen, files) })
}

func printInstallation(out io.Writer, stack string, chosen []timers.Timer, files []string) error {
	var text strings.Builder
	fmt.Fprintf(&text, "Wrote %d units. Install them, and try each service once:\n\n  sudo cp", len(files))
	for _, file := range files {
		fmt.Fprintf(&text, " \\\n    %s", terminal.ShellJoin(file))
	}
	text.WriteString(" \\\n    /etc/systemd/system/\n  sudo systemctl daemon-reload\n")
	for _, timer := range chosen {
		name := timer.Name(stack)
		fmt.Fprintf(&text, "  sudo systemctl enable --now %s.timer && sudo systemctl start %[1]s\n", name)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

func removeTimers(cmd *cobra.Command, c *cluster.Cluster) error {
	var names []string
	for _, task := range []topology.Task{topology.TaskBackup, topology.TaskBackupCheck, topology.TaskRenew} {
		if err := c.StopExpectingTask(cmd.Context(), task); err != nil {
			return err
		}
		names = append(names, timers.Timer{Task: task}.Name(c.Stack())+".timer")
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "The tasks are no longer expected. Disable the timers that "+
		"you have installed:\n\n  sudo systemctl disable --now %s\n",
		strings.Join(names, "\n  sudo systemctl disable --now "))
	return err
}
