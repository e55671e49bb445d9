package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/infra/deploy"
	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/backup"
	"warren/operate/cluster"
	"warren/topology"
)

type restoreFlags struct {
	archiveFlags
	hosts, queues []string
	vhost         string
	lost, trust   bool
}

func newRestore(opts *options) *cobra.Command {
	var flags restoreFlags
	cmd := &cobra.Command{
		Use:   "restore FILE...",
		Short: "Restore a stack, individual queues or definitions from a backup",
		Long: "Restore a stack, with its messages and passwords, from an archive of `warren backup`. FILE " +
			"may be -\nfor a pipe. Run this in an empty directory or in the project's directory, whose files " +
			"are kept. It\nrefuses if the stack has data. If it was interrupted, run it again.\n\nWith " +
			"--queue, the messages of some queues are added to the running cluster instead. A missing " +
			"queue\nis declared, with its bindings.\n\nMessages that have expired since the backup are " +
			"dead-lettered as their queue would have done. The\nreport accounts for every message, and the " +
			"exit status is not 0 if it cannot.\n\nFiles of `warren export` are declared in a running " +
			"cluster that has no queues or users of its own.\nUsers get the stack's passwords, or else " +
			"random ones.",
		Example: "  warren restore prod.warren --key backup.key\n  warren restore prod.warren --queue orders",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			if len(files) > 1 || len(flags.queues) == 0 && !isArchive(files[0]) {
				return opts.withCluster(opts.restoreDefinitions)(cmd, files)
			}
			return flags.read(cmd, files[0], func(a *backup.Archive) error {
				describeArchive(cmd.ErrOrStderr(), a)
				if len(flags.queues) > 0 {
					return opts.restoreQueues(cmd, a, flags)
				}
				return opts.restoreStack(cmd, a, flags)
			})
		},
	}
	flags.register(cmd)
	cmd.Flags().StringArrayVar(&flags.hosts, "host", nil,
		"another `HOST` for each of the stack's, in their order, as for init")
	cmd.Flags().BoolVar(&flags.lost, "lost", false, "confirm that the cluster in Pulumi's state is lost")
	cmd.Flags().BoolVar(&flags.trust, "trust", false,
		"accept the settings, plugins and messages of an archive that is not signed")
	cmd.Flags().StringArrayVar(&flags.queues, "queue", nil,
		"add the messages of the queue `NAME` to the running cluster; may be given many times")
	cmd.Flags().StringVar(&flags.vhost, "vhost", topology.DefaultVirtualHost, "virtual host of the queues")
	cmd.Flags().StringVar(&flags.image, "image", "", "RabbitMQ's image for --queue (default: the nodes')")
	return cmd
}

// askForTrust returns an error unless the operator accepts some risks of an archive.
func (f restoreFlags) askForTrust(cmd *cobra.Command, risks ...string) error {
	if f.trust {
		return nil
	}
	question := "The archive needs your trust:\n  " + strings.Join(risks, "\n  ")
	if !terminal.Is(cmd.InOrStdin()) {
		return fmt.Errorf("nothing was changed. %s\nIf you know where it comes from, add --trust", question)
	}
	return confirm(cmd, false, question)
}

// unpackProject shows what an archive adds to the project, and writes the files that are missing.
func unpackProject(cmd *cobra.Command, a *backup.Archive, flags restoreFlags) error {
	unpacking, err := deploy.PlanUnpack(cmd.Context(), ".", a.Stack, a.StackFiles(), flags.hosts)
	if err != nil {
		return err
	}
	var engines []string
	for _, host := range unpacking.Hosts {
		engines = append(engines, host.Engine)
	}
	printField(cmd.ErrOrStderr(), "Images", unpacking.Images...)
	printField(cmd.ErrOrStderr(), "Hosts", engines...)
	printField(cmd.ErrOrStderr(), "Files", unpacking.Files...)
	if len(unpacking.Risks) > 0 && !a.Signed || unpacking.RunsCommands {
		if err := flags.askForTrust(cmd, unpacking.Risks...); err != nil {
			return err
		}
	}
	if err := unpacking.Write(); err != nil {
		return err
	}
	if len(unpacking.Files) > 0 {
		cmd.PrintErrf("Wrote %s.\n", strings.Join(unpacking.Files, ", "))
	}
	return nil
}

func isArchive(name string) bool {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return name == "-" || err == nil // a pipe can't be read twice
	}
	file, err := os.Open(name)
	if err != nil {
		return false
	}
	defer file.Close()
	beginning, _ := io.ReadAll(io.LimitReader(file, 4096)) // whoever reads it says what is wrong
	return backup.IsArchive(beginning)
}

// openForRestore opens a stack of the project in the working directory. Pulumi's output goes to standard error,
// because standard output is reserved for the report.
func openForRestore(cmd *cobra.Command, stack string, lost bool) (*deploy.Stack, error) {
	stderr := cmd.ErrOrStderr()
	return deploy.Open(cmd.Context(), ".", stack, deploy.Options{Lost: lost, Stdout: stderr, Stderr: stderr})
}

// restoreStack writes the project files that are missing, and restores the whole stack from the archive.
func (o *options) restoreStack(cmd *cobra.Command, a *backup.Archive, flags restoreFlags) error {
	if cmd.Flags().Changed("stack") && o.stack != a.Stack {
		return fmt.Errorf("the archive belongs to stack %s, and can only be restored under that name", a.Stack)
	}
	if err := unpackProject(cmd, a, flags); err != nil {
		return err
	}

	stack, err := openForRestore(cmd, a.Stack, flags.lost)
	if err != nil {
		return err
	}
	target, err := stack.LockForRestore(cmd.Context())
	if err != nil {
		return err
	}
	defer target.Close()
	return a.RestoreStack(cmd.Context(), target, o.restoreOptions(cmd))
}

func (o *options) restoreOptions(cmd *cobra.Command) backup.RestoreOptions {
	return backup.RestoreOptions{
		Component: o.cluster,
		Printer:   restorePrinter{cmd: cmd, opts: o},
		Progress:  cmd.ErrOrStderr(),
	}
}

// restorePrinter implements [backup.Printer]. Only the report goes to standard output.
type restorePrinter struct {
	cmd  *cobra.Command
	opts *options
}

func (p restorePrinter) PrintManifest(m backup.Manifest) { printManifest(p.cmd.ErrOrStderr(), m) }

func (p restorePrinter) PrintReport(r backup.Report) error {
	return p.opts.printReport(p.cmd.OutOrStdout(), r)
}

func (p restorePrinter) PrintAddresses(stack string, outputs topology.Outputs) error {
	return printAddresses(p.cmd.ErrOrStderr(), outputs, stack)
}

func (o *options) restoreQueues(cmd *cobra.Command, a *backup.Archive, flags restoreFlags) error {
	if !a.Signed {
		risk := "It is not signed, and its queues and messages would be added to the running cluster."
		if err := flags.askForTrust(cmd, risk); err != nil {
			return err
		}
	}
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	var ids []plan.QueueID
	for _, name := range flags.queues {
		ids = append(ids, plan.QueueID{VHost: flags.vhost, Name: name})
	}
	report, err := a.RestoreQueues(cmd.Context(), c, ids, flags.image, func() error {
		state, err := live.ReadDefinitions(cmd.Context(), c)
		if err != nil {
			return err
		}
		created, err := state.RestoreQueues(cmd.Context(), a.Definitions(), flags.vhost, flags.queues)
		for _, id := range created {
			cmd.PrintErrf("Declared %s.\n", id)
		}
		return err
	}, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	return o.printReport(cmd.OutOrStdout(), report)
}

func (o *options) restoreDefinitions(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	desired, err := desiredBy(state, files)
	if err != nil {
		return err
	}
	if there := state.Foreign(desired); len(there) > 0 {
		return fmt.Errorf("the cluster is not empty: it has %s; use `warren declare` to add to it",
			strings.Join(there, ", "))
	}
	results, err := state.Apply(cmd.Context(), desired, live.Options{
		Passwords: state.WithRandomPasswords(live.Passwords(c.Outputs()), desired), Trial: trialOf(cmd, c),
	})
	return errors.Join(o.printResults(cmd.OutOrStdout(), results), err)
}

func newRecover(opts *options) *cobra.Command {
	var flags archiveFlags
	cmd := &cobra.Command{
		Use:   "recover [FILE]",
		Short: "Rebuild a cluster that has permanently lost half of its nodes or more",
		Long: "Rebuild a cluster that has permanently lost half of its nodes or more. The surviving nodes " +
			"are stopped\nand saved in the archive FILE, using the most up-to-date replica of each queue. " +
			"The command reports what\nmay be lost, and asks for confirmation. Then it restores the stack " +
			"from the archive.\n\nOn several hosts, first enter new machines in warren:hosts, under the " +
			"names of the lost ones.",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.recoverStack(cmd, args, &flags)
		},
	}
	flags.register(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask")
	return cmd
}

// recoverStack runs `warren recover`. args contains the name of the archive, if one was given.
func (o *options) recoverStack(cmd *cobra.Command, args []string, flags *archiveFlags) error {
	if o.outputs != "" {
		return errors.New("recover deploys the stack, so it must run in the project and does not accept --outputs")
	}

	ctx := cmd.Context()
	stack, err := openForRestore(cmd, o.stack, true)
	if err != nil {
		return err
	}
	target, err := stack.LockForRestore(ctx)
	if err != nil {
		return err
	}
	defer target.Close()
	if err := stack.CheckRestored(); err != nil {
		return err
	}
	c, err := o.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	name := c.Stack() + time.Now().UTC().Format("-20060102T150405.warren")
	if len(args) > 0 {
		name = args[0]
	}
	if _, err := os.Stat(name); err == nil || name == "-" {
		return fmt.Errorf("cannot save the archive as %s: specify a file that does not exist yet", name)
	}

	saveOptions := o.archiveOptions(cmd, flags.yes)
	saveOptions.Key = func(current backup.Key) (backup.Key, error) {
		return flags.recoveryKey(cmd.ErrOrStderr(), current, name)
	}
	return backup.Recover(ctx, c, target, backup.RecoverOptions{
		ArchivePath: name,
		KeyFile:     recoveryKeyFile{flags},
		Save:        saveOptions,
		Restore:     o.restoreOptions(cmd),
	})
}

// recoveryKeyFile implements [backup.KeyFile]. It reads the flags on each call, because recoveryKey may point them
// at a new key file.
type recoveryKeyFile struct{ flags *archiveFlags }

func (k recoveryKeyFile) Path() string { return k.flags.keyFile() }

func (k recoveryKeyFile) Identities() ([]age.Identity, error) { return k.flags.identities() }
