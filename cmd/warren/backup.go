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
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/backup"
	"warren/operate/cluster"
	"warren/topology"
)

// archiveFlags contains the flags shared by the commands that write or read an archive.
type archiveFlags struct {
	// keyPath is the file with the archive's private key (--key). image is the RabbitMQ image with which to
	// open the archive's data (--image).
	keyPath, image string
	// recipients contains the age public keys to encrypt to, instead of the key in the key file.
	recipients []string
	// yes skips confirmation prompts. changeKey allows the stack's backup key to be replaced.
	yes, changeKey bool
}

// addKeyFlag adds the --key flag. Each command adds the other flags that it needs itself.
func (f *archiveFlags) addKeyFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.keyPath, "key", "",
		"`FILE` with the backup's private key, in the format of the age encryption tool "+
			"(default ~/.warren/backup.key)")
}

// withArchive opens and verifies an archive, and passes it to use. The name "-" means standard input.
func (f *archiveFlags) withArchive(cmd *cobra.Command, name string, use func(*backup.Archive) error) error {
	if name == "-" {
		return f.withArchiveFrom(cmd, name, cmd.InOrStdin(), use)
	}
	file, err := backup.OpenFile(name)
	if err != nil {
		return err
	}
	defer file.Close()
	return f.withArchiveFrom(cmd, name, file, use)
}

// withArchiveFrom is like withArchive, for a file that is already open.
func (f *archiveFlags) withArchiveFrom(
	cmd *cobra.Command, name string, from io.Reader, use func(*backup.Archive) error,
) error {
	identities, err := f.identities()
	if err != nil {
		return err
	}
	cmd.PrintErrln("Verifying the archive.")
	archive, err := backup.Open(cmd.Context(), from, identities...)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer archive.Close()
	return use(archive)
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
			name := flags.destination(args[0])
			canKeep := flags.keep > 0 && !flags.check && !flags.partial && isDirectory(name)
			if cmd.Flags().Changed("keep") && !canKeep {
				return errors.New("--keep needs a positive number and a directory, and cannot be combined with " +
					"--check or --partial")
			}
			if flags.check {
				return opts.checkBackup(cmd, args[0], flags)
			}
			if name == "-" && terminal.Is(cmd.OutOrStdout()) {
				return errors.New("an archive cannot be written to a terminal: specify a file, or pipe the output to " +
					"another command")
			}
			return opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
				return opts.writeBackup(cmd, c, name, flags)
			})(cmd, args)
		},
	}
	flags.addKeyFlag(cmd)
	cmd.Flags().StringArrayVar(&flags.recipients, "recipient", nil,
		"encrypt to this age `PUBLIC-KEY` instead of the key in --key (repeatable)")
	cmd.Flags().BoolVar(&flags.changeKey, "change-key", false,
		"replace the stack's backup key with the key from --key or --recipient")
	cmd.Flags().BoolVar(&flags.partial, "partial", false, "accept an archive that is missing durable queues")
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

// destination returns the name to write a backup to, given the command's argument.
func (f backupFlags) destination(name string) string {
	switch name {
	case "-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1":
		return "-" // Under any other name, the summary would be printed into the archive.
	}
	// Like a trailing slash, --keep shows that the user means a directory, which may then be a symbolic link.
	if info, err := os.Stat(name); f.keep > 0 && err == nil && info.IsDir() && !isDirectory(name) {
		return name + "/"
	}
	return name
}

// checkBackup checks an archive, or the newest archive in a directory. If --alert-after is given, it
// records the successful check in the cluster.
func (o *options) checkBackup(cmd *cobra.Command, name string, flags backupFlags) error {
	began := time.Now()
	check := func(a *backup.Archive) error { return o.checkArchive(cmd, a, flags) }
	var err error
	if isDirectory(name) {
		err = o.withNewestArchive(cmd, name, flags, check)
	} else {
		err = flags.withArchive(cmd, name, check)
	}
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

// isDirectory reports whether name refers to a directory. A name with a trailing slash always does, so that
// the path of a missing directory is not used as the name of an archive. A symbolic link needs that slash,
// because someone else may have put the link in the place of an archive. The name "-" is never a directory.
func isDirectory(name string) bool {
	info, err := os.Lstat(name)
	return strings.HasSuffix(name, "/") || err == nil && info.IsDir() && name != "-"
}

// withNewestArchive opens and verifies the cluster's newest archive in a directory, and passes it to use.
func (o *options) withNewestArchive(
	cmd *cobra.Command, path string, flags backupFlags, use func(*backup.Archive) error,
) error {
	const advice = "To check an archive without its cluster, name its file instead of the directory"
	c, err := o.open(cmd.Context())
	if err != nil {
		return fmt.Errorf("%w\n%s", err, advice)
	}
	defer c.Close()
	directory, err := backup.OpenDirectory(cmd.Context(), c, path)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, advice)
	}
	defer directory.Close()
	file, err := directory.OpenNewest(cmd.Context(), time.Now())
	if err != nil {
		return err
	}
	defer file.Close()
	cmd.PrintErrf("Checking %s.\n", file.Name())
	return flags.withArchiveFrom(cmd, file.Name(), file, use)
}

// checkArchive performs a test restore of an archive. It fails for a partial backup unless --partial is
// given.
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

// describeArchive prints whether an archive is signed, which stack and nodes it was taken from, and the
// RabbitMQ image and plugins that a restore would run.
func describeArchive(out io.Writer, a *backup.Archive) {
	signature := "signed"
	if !a.Signed {
		signature = "not signed, so anyone with the public key could have created it"
	}
	fmt.Fprintf(out, "The archive is intact, and %s.\n", signature)
	printField(out, "Stack", a.Stack+", saved "+a.Began.Format(timeLayout))
	printField(out, "Data", fmt.Sprintf("%s from %s, written by the image %s",
		units.HumanSizeWithPrecision(float64(a.Bytes), 3), strings.Join(a.Nodes, ", "), a.Image))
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

// archiveOptions returns the options for writing an archive of the stack, except for the key.
func (o *options) archiveOptions(cmd *cobra.Command, yes bool) backup.Options {
	return backup.Options{
		Progress: progress.To(cmd.ErrOrStderr()),
		Confirm:  func(text string) error { return confirm(cmd, yes, text) },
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
			return s.Save(ctx)
		},
	}
}

// writeBackup backs up the cluster to a file, to a directory, or to standard output if name is "-".
func (o *options) writeBackup(cmd *cobra.Command, c *cluster.Cluster, name string, flags backupFlags) error {
	saveOptions := o.archiveOptions(cmd, flags.yes)
	saveOptions.Partial = flags.partial
	saveOptions.Key = func(current backup.Key) (backup.Key, error) {
		return flags.backupKey(cmd.ErrOrStderr(), current, name)
	}
	var m backup.Manifest
	write := func(to io.Writer) (err error) {
		m, err = backup.Save(cmd.Context(), c, to, saveOptions)
		return err
	}
	var err error
	out := cmd.OutOrStdout()
	var directory *backup.Directory
	switch {
	case name == "-":
		err = write(out)
		// Standard output carries the archive, so print the summary to standard error.
		out = cmd.ErrOrStderr()
	case isDirectory(name):
		directory, err = backup.OpenDirectory(cmd.Context(), c, name)
		if err != nil {
			break
		}
		defer directory.Close()
		name, err = directory.Add(func(to io.Writer) (backup.Manifest, error) {
			err := write(to)
			return m, err
		})
		if err == nil {
			cmd.PrintErrf("Wrote %s.\n", directory.Path(name))
		}
	default:
		err = backup.WriteFile(name, write)
	}
	if err != nil {
		return fmt.Errorf("no archive was created: %w", err)
	}
	printErr := o.print(out, m, func() error {
		printManifest(out, m)
		return nil
	})
	// Delete old archives before the backup is recorded as successful, so that a failure to delete them leads
	// to an alert.
	if directory != nil && flags.keep > 0 {
		if err := directory.Prune(cmd.Context(), name, flags.keep, saveOptions.Progress); err != nil {
			return fmt.Errorf("the archive was written, but older ones cannot be deleted: %w", err)
		}
	}
	if err := backup.Finalize(cmd.Context(), c, m, flags.alertAfter); err != nil {
		return fmt.Errorf("the archive is complete, but a later step failed: %w", err)
	}
	return printErr
}

// printManifest prints a summary of what an archive contains and what it omits.
func printManifest(out io.Writer, m backup.Manifest) {
	fmt.Fprintf(out, "The archive contains %s in %s of stack %s, as of %s: %s from %s.\n",
		english.Plural(m.Messages(), "message"), english.Plural(len(m.Queues), "queue"), m.Stack,
		m.Began.Format(timeLayout), units.HumanSizeWithPrecision(float64(m.Bytes), 3),
		strings.Join(m.Nodes, ", "))
	if len(m.Omissions) > 0 {
		fmt.Fprintln(out, "It does not include:")
	}
	for _, omission := range m.Omissions {
		fmt.Fprintf(out, "  %s\n", terminal.Escape(omission))
	}
}

// rehearse performs a test restore on this machine's Docker engine, and prints the report.
func (o *options) rehearse(cmd *cobra.Command, a *backup.Archive, image string) error {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	report, err := a.Rehearse(cmd.Context(), docker, image, progress.To(cmd.ErrOrStderr()))
	if err != nil {
		return err
	}
	return o.printReport(cmd.OutOrStdout(), report)
}
