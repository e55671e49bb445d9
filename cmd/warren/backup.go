package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/backup"
	"warren/operate/cluster"
	"warren/topology"
)

// archiveFlags are those of the commands that write or read an archive.
type archiveFlags struct {
	key, image     string
	recipients     []string
	yes, changeKey bool
}

func (f *archiveFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.key, "key", "", "`FILE` with the archive's key, an identity of age "+
		"(default ~/.warren/backup.key)")
}

// read verifies the archive in a file, or on standard input for "-", and then passes it to use.
func (f *archiveFlags) read(cmd *cobra.Command, name string, use func(*backup.Archive) error) error {
	identities, err := f.identities()
	if err != nil {
		return err
	}
	from := cmd.InOrStdin()
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		from = file
	}
	cmd.PrintErrln("Verifying the archive.")
	archive, err := backup.Open(cmd.Context(), from, identities...)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer archive.Close()
	return use(archive)
}

// confirm says something, and returns an error unless the operator agrees, or has done so by --yes.
func confirm(cmd *cobra.Command, yes bool, text string) error {
	cmd.PrintErrln(text)
	if yes {
		return nil
	}
	if !terminal.Is(cmd.InOrStdin()) {
		return errors.New("nothing was changed: run this in a terminal, or agree by --yes")
	}
	cmd.PrintErr("Go on? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // no answer is no
		answer <- strings.ToLower(line)
	}()
	select {
	case line := <-answer:
		if strings.HasPrefix(line, "y") {
			return nil
		}
		return errors.New("nothing was changed")
	case <-cmd.Context().Done():
		return context.Cause(cmd.Context())
	}
}

type backupFlags struct {
	archiveFlags
	check, partial bool
	keep           int
	alertAfter     time.Duration
}

func newBackup(opts *options) *cobra.Command {
	var flags backupFlags
	cmd := &cobra.Command{
		Use:   "backup FILE | DIRECTORY",
		Short: "Save the messages, the definitions and the stack in an encrypted archive",
		Long: "Save the messages, the definitions and the stack in an encrypted archive, while the cluster is " +
			"running.\nFILE may be - for a pipe. The archive contains every message that was confirmed before the " +
			"backup began\nand was not acknowledged when it ended. If a durable queue cannot be saved, the backup " +
			"fails.\n\nThe first backup creates the key, and the stack remembers its public half. Later backups do " +
			"not need\nthe key file.\n\nAt least one node restarts. If that affects a queue, you are asked first." +
			"\n\nIn a DIRECTORY, the archive is named after the stack and the time, and --keep deletes older ones." +
			"\n\nWith --check, FILE is restored in isolation on this machine's engine, and its messages are " +
			"counted. That\nneeds no stack, and leaves nothing behind. In a DIRECTORY, the stack's newest archive " +
			"is checked.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			canKeep := flags.keep > 0 && !flags.check && !flags.partial && isDirectory(args[0])
			if cmd.Flags().Changed("keep") && !canKeep {
				return errors.New("--keep needs a positive number and a directory, and excludes --check and --partial")
			}
			if flags.check {
				return opts.checkBackup(cmd, args[0], flags)
			}
			if args[0] == "-" && terminal.Is(cmd.OutOrStdout()) {
				return errors.New("an archive cannot be written to a terminal: name a file, or add a pipe")
			}
			return opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
				return opts.save(cmd, c, args[0], flags)
			})(cmd, args)
		},
	}
	flags.register(cmd)
	cmd.Flags().StringArrayVar(&flags.recipients, "recipient", nil,
		"encrypt to a `PUBLIC-KEY` of age instead of --key; can be repeated")
	cmd.Flags().BoolVar(&flags.changeKey, "change-key", false,
		"replace the stack's backup key with that of --key or --recipient")
	cmd.Flags().BoolVar(&flags.partial, "partial", false, "accept an archive that is missing durable queues")
	cmd.Flags().DurationVar(&flags.alertAfter, "alert-after", 26*time.Hour,
		"fire an alert if there is no newer backup after this time; 0 for never. With --check, no newer check")
	cmd.Flags().IntVar(&flags.keep, "keep", 0,
		"after a backup into a directory, keep only this `NUMBER` of archives")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask before a restart affects queues")
	cmd.Flags().BoolVar(&flags.check, "check", false, "rehearse the restore of FILE")
	cmd.Flags().StringVar(&flags.image, "image", "", "the RabbitMQ image for --check (default: the nodes')")
	return cmd
}

// checkBackup checks an archive, or the newest one in a directory. With --alert-after, it records that in the
// stack.
func (o *options) checkBackup(cmd *cobra.Command, name string, flags backupFlags) error {
	began := time.Now()
	if isDirectory(name) {
		newest, err := archiveDirectory{name, o.stack}.newest()
		if err != nil {
			return err
		}
		name = newest
		cmd.PrintErrf("Checking %s.\n", name)
	}
	err := flags.read(cmd, name, func(a *backup.Archive) error { return o.checkArchive(cmd, a, flags) })
	if err != nil || !cmd.Flags().Changed("alert-after") {
		return err
	}
	c, err := o.open(cmd.Context())
	if err != nil {
		return fmt.Errorf("the archive is good, but the check cannot be recorded: %w", err)
	}
	defer c.Close()
	return c.RecordTask(cmd.Context(), topology.TaskBackupCheck, began, flags.alertAfter)
}

// checkArchive rehearses a restore, and fails for a partial backup unless that is accepted.
func (o *options) checkArchive(cmd *cobra.Command, a *backup.Archive, flags backupFlags) error {
	describeArchive(cmd.ErrOrStderr(), a)
	if err := o.rehearse(cmd, a, flags.image); err != nil {
		return err
	}
	if err := a.CheckComplete(); err != nil && !flags.partial {
		return fmt.Errorf("%w. To accept that, add --partial", err)
	}
	return nil
}

// describeArchive prints where an archive comes from, and what it would run.
func describeArchive(out io.Writer, a *backup.Archive) {
	signature := "signed"
	if !a.Signed {
		signature = "not signed, so anyone with the public key could have made it"
	}
	fmt.Fprintf(out, "The archive is intact, and %s.\n", signature)
	printField(out, "Stack", a.Stack+", saved "+a.Began.Format(timeLayout))
	printField(out, "Data", fmt.Sprintf("%s from %s, written by the image %s",
		units.HumanSizeWithPrecision(float64(a.Bytes), 3), strings.Join(a.Nodes, ", "), a.Image))
	printField(out, "Plugins", a.Plugins()...)
}

const timeLayout = "2006-01-02 15:04:05 MST"

// printField prints a labeled line with values from an archive, unless there are none.
func printField(out io.Writer, label string, values ...string) {
	if len(values) > 0 {
		fmt.Fprintf(out, "  %-8s %s\n", label+":", terminal.Escape(strings.Join(values, ", ")))
	}
}

// archiveOptions returns how an archive of the stack is made, except for its key.
func (o *options) archiveOptions(cmd *cobra.Command, yes bool) backup.Options {
	return backup.Options{
		Progress: cmd.ErrOrStderr(), Confirm: func(text string) error { return confirm(cmd, yes, text) },
		Stack: func(ctx context.Context) (map[string][]byte, []string, error) {
			if root, _ := project.Find("."); o.outputs != "" || project.Read(root).Foreign() {
				return nil, []string{"The stack's files and Pulumi's state. Only single queues can be restored."}, nil
			}
			s, err := deploy.Open(ctx, ".", o.stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
			if err != nil {
				return nil, nil, err
			}
			return s.Save(ctx)
		},
	}
}

func (o *options) save(cmd *cobra.Command, c *cluster.Cluster, name string, flags backupFlags) error {
	directory := archiveDirectory{name, o.stack}
	if isDirectory(name) {
		if err := directory.claim(c.Outputs().Owner); err != nil {
			return fmt.Errorf("no archive was made: %w", err)
		}
		name = directory.newFile(time.Now())
		cmd.PrintErrf("Writing %s.\n", name)
	}
	how := o.archiveOptions(cmd, flags.yes)
	how.Partial = flags.partial
	how.Key = func(current backup.Key) (backup.Key, error) {
		return flags.backupKey(cmd.ErrOrStderr(), current, name)
	}
	var m backup.Manifest
	write := func(to io.Writer) (err error) {
		m, err = backup.Save(cmd.Context(), c, to, how)
		return err
	}
	var err error
	out := cmd.OutOrStdout()
	if name == "-" {
		err = write(out)
		out = cmd.ErrOrStderr()
	} else {
		err = backup.WriteFile(name, write)
	}
	if err != nil {
		return fmt.Errorf("no archive was made: %w", err)
	}
	printErr := o.print(out, m, func() error {
		printManifest(out, m)
		return nil
	})
	if flags.keep > 0 { // This comes before the success is recorded, so that a failure leads to an alert.
		if err := directory.prune(name, flags.keep, cmd.ErrOrStderr()); err != nil {
			return fmt.Errorf("the archive is complete, but older ones cannot be deleted: %w", err)
		}
	}
	if err := backup.Conclude(cmd.Context(), c, m, flags.alertAfter); err != nil {
		return fmt.Errorf("the archive is complete, but: %w", err)
	}
	return printErr
}

func printManifest(out io.Writer, m backup.Manifest) {
	fmt.Fprintf(out, "The archive has %s in %s of stack %s, as of %s: %s from %s.\n",
		topology.Plural(m.Messages(), "message"), topology.Plural(len(m.Queues), "queue"), m.Stack,
		m.Began.Format(timeLayout), units.HumanSizeWithPrecision(float64(m.Bytes), 3),
		strings.Join(m.Nodes, ", "))
	if len(m.Lacks) > 0 {
		fmt.Fprintln(out, "It does not include:")
	}
	for _, omission := range m.Lacks {
		fmt.Fprintf(out, "  %s\n", terminal.Escape(omission))
	}
}

func (o *options) rehearse(cmd *cobra.Command, a *backup.Archive, image string) error {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	report, err := a.Check(cmd.Context(), docker, image, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	return o.printReport(cmd.OutOrStdout(), report)
}
