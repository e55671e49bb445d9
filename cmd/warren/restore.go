package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/infra/deploy"
	"warren/infra/savedstack"
	"warren/internal/progress"
	"warren/internal/terminal"
	"warren/operate/backup/archive"
	"warren/operate/cluster"
	"warren/restore"
	"warren/restore/recovery"
	"warren/topology"
)

// restoreFlags contains the flags of `warren restore`.
type restoreFlags struct {
	archiveFlags
	// hosts contains replacements for the archived stack's hosts, in order. queues names the queues to restore
	// into the running cluster, instead of restoring the whole stack.
	hosts, queues []string
	// vhost is the virtual host of those queues.
	vhost string
	// again restores the messages of those queues even if an earlier run has restored them.
	again bool
	// lost confirms that the cluster in Pulumi's state no longer exists. trust accepts the risks of an
	// archive, such as a missing signature, without a prompt.
	lost, trust bool
	// state restores only the Pulumi state of a cluster that still exists.
	state bool
}

func newRestore(opts *options) *cobra.Command {
	var flags restoreFlags
	cmd := &cobra.Command{
		Use:   "restore FILE...",
		Short: "Restore a stack, individual queues or definitions from a backup",
		Long: `Restore a stack, with its messages and passwords, from an archive created by "warren backup". If FILE is -,
the archive is read from standard input.

Run this command in an empty directory or in the project directory. Existing files are kept. The restore
is refused if the stack has data. If it is interrupted, run the same command again.

With --state, only the project's files and the Pulumi state are restored, for a cluster that is still
running. The cluster is not changed, and the archive may be older than the last deployment.

With --queue, the messages of the named queues are added to the running cluster instead. A queue that
does not exist is declared, together with its bindings. If you run the command again, it skips the
messages that it has already added, unless the queue has been purged or deleted since.

Messages that have expired since the backup are dead-lettered, as their queue would have done. The report
accounts for every message. If any message is unaccounted for, the exit status is not 0.

FILE can also be one or more definitions files from "warren export definitions". They are declared in a
running cluster that has no queues or users of its own. Users get the passwords that the stack has for
them, or else random passwords.`,
		Example: `  # Recreate a stack from an archive, in an empty directory
  warren restore prod.warren --key backup.key

  # Recreate a stack whose three hosts are lost, on new machines
  warren restore prod.warren --lost --host root@192.0.2.1 --host root@192.0.2.2 --host root@192.0.2.3

  # Get back the lost Pulumi state of a running cluster
  warren restore prod.warren --state

  # Add the saved messages of one queue to the running cluster
  warren restore prod.warren --queue orders

  # Declare exported definitions in an empty cluster
  warren restore definitions.yaml`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			if flags.again && len(flags.queues) == 0 {
				return usageErrorf("--again needs --queue")
			}
			isDefinitions, err := archive.AreDefinitions(files)
			if err != nil {
				return err
			}
			if isDefinitions && (flags.state || len(flags.queues) > 0) {
				return fmt.Errorf("--state and --queue need one readable archive from `warren backup`, which %s is not",
					strings.Join(files, " "))
			}
			if isDefinitions {
				return opts.withCluster(opts.restoreDefinitions)(cmd, files)
			}
			a, err := archive.Open(cmd.Context(), files[0], flags.openOptions(cmd))
			if err != nil {
				return err
			}
			defer a.Close()
			describeArchive(cmd.ErrOrStderr(), a)
			if len(flags.queues) > 0 {
				return opts.restoreQueues(cmd, a, flags)
			}
			return opts.restoreStack(cmd, a, flags)
		},
	}
	flags.addKeyFlag(cmd)
	cmd.Flags().StringArrayVar(&flags.hosts, "host", nil,
		"replacement `HOST`, written as for warren init; repeat it for each host, in order")
	cmd.Flags().BoolVar(&flags.lost, "lost", false, "confirm that the cluster in Pulumi's state is lost")
	cmd.Flags().BoolVar(&flags.trust, "trust", false,
		"accept an archive's settings, plugins and messages without asking, even if the archive was not signed "+
			"with your backup key; use this only if you trust its source")
	cmd.Flags().StringArrayVar(&flags.queues, "queue", nil,
		"add the saved messages of the queue `NAME` to the running cluster (can be repeated)")
	cmd.Flags().StringVar(&flags.vhost, "vhost", topology.DefaultVirtualHost,
		"virtual host of the queues named by --queue")
	cmd.Flags().BoolVar(&flags.again, "again", false,
		"with --queue, also add the messages that an earlier run has added")
	cmd.Flags().StringVar(&flags.image, "image", "",
		"RabbitMQ `IMAGE` of the temporary node that reads the archive for --queue (default: the image in use "+
			"at the time of the backup)")
	cmd.Flags().BoolVar(&flags.state, "state", false,
		"restore only the Pulumi state of a running cluster, without changing the cluster")
	cmd.MarkFlagsMutuallyExclusive("state", "queue")
	cmd.MarkFlagsMutuallyExclusive("state", "lost")
	return cmd
}

// confirmTrust lists the risks of an archive, and returns an error unless the operator accepts them.
func (f restoreFlags) confirmTrust(cmd *cobra.Command, risks ...string) error {
	if f.trust {
		return nil
	}
	question := "Restore this archive only if you trust it:\n  " + strings.Join(risks, "\n  ")
	if !terminal.Is(cmd.InOrStdin()) {
		return fmt.Errorf("nothing was changed. %s\nIf you know where it comes from, add --trust", question)
	}
	return confirm(cmd, false, question)
}

// unpackProject shows what an archive adds to the project, and writes the files that are missing.
func unpackProject(cmd *cobra.Command, a *archive.Archive, flags restoreFlags) error {
	unpackPlan, err := savedstack.PlanUnpack(cmd.Context(), ".", a.Stack, a.StackFiles(), flags.hosts)
	if err != nil {
		return err
	}
	var engines []string
	for _, host := range unpackPlan.Hosts {
		engines = append(engines, host.Engine)
	}
	printField(cmd.ErrOrStderr(), "Images", unpackPlan.Images...)
	printField(cmd.ErrOrStderr(), "Hosts", engines...)
	printField(cmd.ErrOrStderr(), "Files", unpackPlan.Files...)

	confirmTrust := func(risks []string) error { return flags.confirmTrust(cmd, risks...) }
	if err := unpackPlan.Write(a.Signed, confirmTrust); err != nil {
		return err
	}
	if len(unpackPlan.Files) > 0 {
		cmd.PrintErrf("Wrote %s.\n", strings.Join(unpackPlan.Files, ", "))
	}
	return nil
}

// openForRestore opens a stack of the project in the working directory. lost confirms that the cluster in
// Pulumi's state no longer exists. Pulumi's output goes to standard error, because standard output is
// reserved for the report.
func openForRestore(cmd *cobra.Command, stack string, lost bool) (*deploy.Stack, error) {
	stderr := cmd.ErrOrStderr()
	return deploy.Open(cmd.Context(), ".", stack, deploy.Options{Lost: lost, Stdout: stderr, Stderr: stderr})
}

// restoreStack writes the project files that are missing, and restores the whole stack from the archive.
func (o *options) restoreStack(cmd *cobra.Command, a *archive.Archive, flags restoreFlags) error {
	// An archive only has the short name, so the organization comes from --stack or from the selection.
	if err := restore.CheckStack(a, o.stack); err != nil {
		if cmd.Flags().Changed("stack") {
			return err
		}
		o.stack = a.Stack
	}
	if err := unpackProject(cmd, a, flags); err != nil {
		return err
	}

	stack, err := openForRestore(cmd, o.stack, flags.lost)
	if err != nil {
		return err
	}
	target, err := restore.Lock(cmd.Context(), stack)
	if err != nil {
		return err
	}
	defer target.Close()
	if !flags.state {
		return restore.Stack(cmd.Context(), a, target, o.restoreOptions(cmd, ""))
	}
	if err := target.RestoreState(cmd.Context(), a.StackFiles()); err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "The state of stack %s is restored. The cluster was not changed.\n", a.Stack)
	return nil
}

func (o *options) restoreOptions(cmd *cobra.Command, image string) restore.Options {
	return restore.Options{
		Stack:     o.stack,
		Component: o.cluster,
		Image:     image,
		Printer:   restorePrinter{cmd: cmd, opts: o},
		Progress:  progress.To(cmd.ErrOrStderr()),
	}
}

// restorePrinter implements [restore.Printer]. It prints the report, which accounts for the restored
// messages, to standard output, and everything else to standard error.
type restorePrinter struct {
	cmd  *cobra.Command
	opts *options
}

func (p restorePrinter) PrintManifest(m archive.Manifest) { printManifest(p.cmd.ErrOrStderr(), m) }

func (p restorePrinter) PrintReport(r restore.Report) error {
	return p.opts.printReport(p.cmd.OutOrStdout(), r)
}

func (p restorePrinter) PrintAddresses(stack string, outputs topology.Outputs) error {
	return printAddresses(p.cmd.ErrOrStderr(), outputs, stack)
}

// restoreQueues adds the saved messages of the queues named by --queue to the running cluster.
func (o *options) restoreQueues(cmd *cobra.Command, a *archive.Archive, flags restoreFlags) error {
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	confirmTrust := func(risk string) error { return flags.confirmTrust(cmd, risk) }
	selection := restore.QueueSelection{VHost: flags.vhost, Names: flags.queues, Again: flags.again}
	return restore.Queues(cmd.Context(), a, c, selection, confirmTrust, o.restoreOptions(cmd, flags.image))
}

// restoreDefinitions declares the contents of definitions files in an empty cluster.
func (o *options) restoreDefinitions(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	desired, err := readDesiredDefinitions(state, files)
	if err != nil {
		return err
	}
	results, err := state.Restore(cmd.Context(), desired, newValidator(cmd, c))
	return errors.Join(o.printResults(cmd.OutOrStdout(), results), err)
}

func newRecover(opts *options) *cobra.Command {
	var flags archiveFlags
	cmd := &cobra.Command{
		Use:   "recover [FILE]",
		Short: "Rebuild a cluster that has permanently lost half of its nodes or more",
		Long: `Rebuild a cluster that has permanently lost half of its nodes or more.

The surviving nodes are stopped and saved in the archive FILE, using the most up-to-date replica of each
queue. By default, FILE is named after the stack and the time. The command reports what may be lost and
asks for confirmation. It then restores the stack from the archive.

If the stack runs on several hosts, first edit warren:hosts. Change the engine and address of each lost host
to point to a new machine, but do not change its name.`,
		Example: `  # Rebuild the stack prod from its surviving nodes
  warren recover --stack prod

  # Choose the archive and the key, and do not ask for confirmation
  warren recover survivors.warren --key backup.key --yes`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return opts.recoverStack(cmd, args, flags)
		},
	}
	flags.addKeyFlag(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	addAcceptLossFlag(cmd, &flags.acceptLoss)
	return cmd
}

// recoverStack runs `warren recover`. args contains the name of the archive, if one was given.
func (o *options) recoverStack(cmd *cobra.Command, args []string, flags archiveFlags) error {
	if o.outputsFile != "" {
		return errors.New("recover deploys the stack, so it must run in the project and does not accept --outputs")
	}

	ctx := cmd.Context()
	stack, err := openForRestore(cmd, o.stack, true)
	if err != nil {
		return err
	}
	target, err := restore.Lock(ctx, stack)
	if err != nil {
		return err
	}
	defer target.Close()
	c, err := o.open(ctx)
	if err != nil {
		// An unfinished restore can be the reason why the stack has no outputs.
		if restoreErr := target.CheckRestored(); restoreErr != nil {
			return restoreErr
		}
		return err
	}
	defer c.Close()

	recoverOptions := recovery.Options{
		Save: o.archiveOptions(cmd, flags), Restore: o.restoreOptions(cmd, ""),
	}
	if len(args) > 0 {
		recoverOptions.ArchivePath = args[0]
	}
	return recovery.Recover(ctx, c, target, recoverOptions)
}
