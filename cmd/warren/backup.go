package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/infra/savedstack"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/backup"
	"warren/operate/backup/archive"
	"warren/operate/backup/keys"
	"warren/operate/backup/retention"
	"warren/operate/backup/storage"
	"warren/restore"
	"warren/topology"
)

// archiveFlags contains the flags shared by the commands that write or read an archive.
type archiveFlags struct {
	// acceptLoss accepts that stopping a node discards messages.
	acceptLoss bool
	key        keys.Options
	// image is the RabbitMQ image with which to open the archive's data.
	image string
	// yes skips confirmation prompts.
	yes bool
}

// addKeyFlag adds the --key flag. Each command adds the other flags that it needs itself.
func (f *archiveFlags) addKeyFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.key.File, "key", "",
		"`FILE` with the backup's private key, in the format of the age encryption tool "+
			"(default ~/.warren/backup.key)")
}

// openOptions returns the options for reading an archive.
func (f *archiveFlags) openOptions(cmd *cobra.Command) archive.OpenOptions {
	return archive.OpenOptions{Key: f.key, Stdin: cmd.InOrStdin(), Progress: progress.To(cmd.ErrOrStderr())}
}

// confirm prints text and asks the operator whether to continue. It returns an error unless the operator
// agrees. If yes is true, it does not ask.
func confirm(cmd *cobra.Command, yes bool, text string) error {
	cmd.PrintErrln(text)
	if yes {
		return nil
	}
	if !terminal.Is(cmd.InOrStdin()) {
		return errors.New("this step needs confirmation and was not started: run the command in a terminal, or " +
			"confirm with --yes")
	}
	cmd.PrintErr("Continue? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // A read error counts as "no".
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

// backupFlags contains the flags of `warren backup`.
type backupFlags struct {
	archiveFlags
	// check tests an existing archive instead of writing one. partial accepts an archive that is missing
	// durable queues.
	check, partial bool
	// keep is the number of archives to keep in the directory, or 0 to keep all.
	keep int
	// alertAfter is the time after which an alert fires, unless a newer backup or check has succeeded.
	alertAfter time.Duration
}

func newBackup(opts *options) *cobra.Command {
	var flags backupFlags
	cmd := &cobra.Command{
		Use:   "backup FILE | DIRECTORY",
		Short: "Save messages, definitions and the stack in an encrypted archive",
		Long: `Save the messages, the definitions and the stack in an encrypted archive while the cluster is running.

The archive contains every message that was confirmed before the backup started and that no consumer had
acknowledged when the backup finished. The backup fails if a durable queue cannot be saved, unless you pass
--partial. At least one node is restarted. If that affects a durable queue, you are asked to confirm first.
If the restart would discard messages, the backup picks another node, waits for their consumers, or refuses.

The first backup creates a key pair. The private key is written to the file that --key names, and the
cluster stores the public key. Later backups do not need the key file, but every restore and check does, so
store it separately from the cluster and the archives.

If FILE is -, the archive is written to standard output. If you pass a DIRECTORY, the archive is named after
the stack and the time, and --keep deletes older archives. It counts and deletes only complete, intact
archives of this cluster that still have their original names.

With --check, no backup is taken. Instead, FILE is restored in isolation on this machine's Docker engine,
and its messages are counted. This needs no stack and leaves nothing behind. If you pass a DIRECTORY
instead, the command needs the running cluster, and checks that cluster's newest complete archive.`,
		Example: `  # Back up the stack prod to a file
  warren backup prod.warren --stack prod

  # Back up to a directory without prompting, and keep the 14 newest archives
  warren backup /mnt/backups/ --keep 14 --yes

  # Test that an archive can be restored
  warren backup --check prod.warren --key backup.key`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("keep") && (flags.keep <= 0 || flags.check) {
				return usageErrorf("--keep needs a positive number, and cannot be combined with --check")
			}
			if flags.check {
				return opts.checkBackup(cmd, args[0], flags)
			}
			return opts.writeBackup(cmd, args[0], flags)
		},
	}
	flags.addKeyFlag(cmd)
	cmd.Flags().StringArrayVar(&flags.key.Recipients, "recipient", nil,
		"encrypt to this age `PUBLIC-KEY` instead of the key in --key (can be repeated)")
	cmd.Flags().BoolVar(&flags.key.Change, "change-key", false,
		"replace the stack's backup key with the key from --key or --recipient")
	cmd.Flags().BoolVar(&flags.partial, "partial", false, "accept an archive that is missing durable queues")
	addAcceptLossFlag(cmd, &flags.acceptLoss)
	cmd.Flags().DurationVar(&flags.alertAfter, "alert-after", 26*time.Hour,
		"alert if no newer backup (or --check) succeeds within this time; 0 disables the alert")
	cmd.Flags().IntVar(&flags.keep, "keep", 0,
		"keep only this `NUMBER` of archives in the directory, and delete older ones")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false,
		"do not ask for confirmation when a restart affects queues")
	cmd.Flags().BoolVar(&flags.check, "check", false, "test an existing archive by restoring it in isolation")
	cmd.Flags().StringVar(&flags.image, "image", "",
		"RabbitMQ `IMAGE` of the temporary nodes that --check restores the archive in (default: the image in "+
			"use at the time of the backup)")
	return cmd
}

// checkBackup checks an archive, or the newest archive in a directory. If --alert-after is given, it
// records the successful check in the cluster.
func (o *options) checkBackup(cmd *cobra.Command, name string, flags backupFlags) error {
	began := time.Now()
	a, err := o.openArchive(cmd, name, flags.openOptions(cmd))
	if err != nil {
		return err
	}
	defer a.Close()
	describeArchive(cmd.ErrOrStderr(), a)
	err = restore.Rehearse(cmd.Context(), a, flags.partial, o.restoreOptions(cmd, flags.image))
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

// openArchive opens an archive, or the cluster's newest archive if name is a directory.
func (o *options) openArchive(
	cmd *cobra.Command, name string, openOptions archive.OpenOptions,
) (*archive.Archive, error) {
	if !storage.IsDirectory(name) {
		return archive.Open(cmd.Context(), name, openOptions)
	}
	c, err := o.open(cmd.Context())
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, retention.NoClusterAdvice)
	}
	defer c.Close()
	return retention.OpenNewest(cmd.Context(), c, name, openOptions)
}

// describeArchive prints whether an archive is signed, which stack and nodes it was taken from, and the
// RabbitMQ image and plugins that a restore would run.
func describeArchive(out io.Writer, a *archive.Archive) {
	signature := "signed"
	if !a.Signed {
		signature = "not signed, so anyone with the public key could have created it"
	}
	fmt.Fprintf(out, "The archive is intact, and %s.\n", signature)
	printField(out, "Stack", a.Stack+", saved "+a.Began.Format(timeLayout))
	printField(out, "Data", fmt.Sprintf("%s from %s, written by the image %s",
		english.Bytes(a.Bytes), strings.Join(a.Nodes, ", "), a.Image))
	printField(out, "Plugins", a.Plugins()...)
}

// timeLayout is the format in which times are shown to the operator.
const timeLayout = "2006-01-02 15:04:05 MST"

// printField prints a labeled line with values from an archive, unless there are none.
func printField(out io.Writer, label string, values ...string) {
	if len(values) > 0 {
		fmt.Fprintf(out, "  %-8s %s\n", label+":", terminal.Escape(strings.Join(values, ", ")))
	}
}

// archiveOptions returns the options for writing an archive of the stack.
func (o *options) archiveOptions(cmd *cobra.Command, flags archiveFlags) backup.Options {
	return backup.Options{
		Key:        flags.key,
		AcceptLoss: flags.acceptLoss,
		Progress:   progress.To(cmd.ErrOrStderr()),
		Confirm:    func(text string) error { return confirm(cmd, flags.yes, text) },
		// Stack returns the stack's files to include in the archive, and descriptions of anything that is
		// omitted.
		Stack: func(ctx context.Context) (map[string][]byte, []string, error) {
			if root, _ := project.Find("."); o.outputsFile != "" || project.Read(root).HasCustomProgram() {
				return nil, []string{"The stack's files and Pulumi's state. Only single queues can be restored."}, nil
			}
			s, err := deploy.Open(ctx, ".", o.stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
			if err != nil {
				return nil, nil, err
			}
			return savedstack.Save(ctx, s)
		},
	}
}

// writeBackup backs up the cluster to a file, to a directory, or to standard output if name is "-".
func (o *options) writeBackup(cmd *cobra.Command, name string, flags backupFlags) error {
	out := cmd.OutOrStdout()
	saveOptions := backup.SaveOptions{
		Options: o.archiveOptions(cmd, flags.archiveFlags),
		Path:    name, Stdout: out, Keep: flags.keep, AlertAfter: flags.alertAfter,
	}
	saveOptions.Partial = flags.partial
	if saveOptions.ToStdout() {
		if terminal.Is(out) {
			return errors.New("an archive cannot be written to a terminal: specify a file, or pipe the output to " +
				"another command")
		}
		// Standard output carries the archive, so print the summary to standard error.
		out = cmd.ErrOrStderr()
	}
	saveOptions.PrintManifest = func(m archive.Manifest) error {
		return o.print(out, summarizeManifest(m), func() error {
			printManifest(out, m)
			return nil
		})
	}
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	return backup.Save(cmd.Context(), c, saveOptions)
}

// printManifest prints a summary of what an archive contains and what it omits.
func printManifest(out io.Writer, m archive.Manifest) {
	fmt.Fprintf(out, "The archive contains %s in %s of stack %s, as of %s: %s from %s.\n",
		english.Plural(m.Messages(), "message"), english.Plural(len(m.Queues), "queue"), m.Stack,
		m.Began.Format(timeLayout), english.Bytes(m.Bytes),
		strings.Join(m.Nodes, ", "))
	if len(m.Omissions) > 0 {
		fmt.Fprintln(out, "It does not include:")
	}
	for _, omission := range m.Omissions {
		fmt.Fprintf(out, "  %s\n", terminal.Escape(omission))
	}
}
