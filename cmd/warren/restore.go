package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/definitions/live"
	"warren/infra/deploy"
	"warren/internal/engine"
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
				if cmd.Flags().Changed("stack") && opts.stack != a.Stack {
					return fmt.Errorf("the archive is of stack %s, and is restored under that name", a.Stack)
				}
				if err := unpackProject(cmd, a, flags); err != nil {
					return err
				}
				return withReserved(cmd, a.Stack, flags.lost, func(s *deploy.Stack) error {
					return opts.restoreStack(cmd, s, a, nil)
				})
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

// withReserved opens a stack whose files are there, and keeps other restores from it while it is used.
func withReserved(cmd *cobra.Command, stack string, lost bool, use func(*deploy.Stack) error) error {
	progress := cmd.ErrOrStderr()
	s, err := deploy.Open(cmd.Context(), ".", stack,
		deploy.Options{Lost: lost, Stdout: progress, Stderr: progress})
	if err != nil {
		return err
	}
	reserved, err := s.Reserve(cmd.Context())
	if err != nil {
		return err
	}
	defer reserved.Close()
	return use(s)
}

// restoreStack restores a reserved stack in three steps: it fills the volumes, deploys the cluster, and puts
// back the messages that were set aside. replace are the nodes whose volumes may be deleted.
func (o *options) restoreStack(
	cmd *cobra.Command, s *deploy.Stack, a *backup.Archive, replace []string,
) error {
	ctx, progress := cmd.Context(), cmd.ErrOrStderr()
	fits := func(ctx context.Context, c *topology.Cluster, on engine.Group) error {
		return a.Fits(ctx, c, on, progress)
	}
	fill := func(
		c *topology.Cluster, on engine.Group, newVolume func(topology.Node) error,
	) (deploy.Filled, error) {
		restoration, err := a.Restore(ctx, c, on, newVolume, progress)
		if err != nil {
			return deploy.Filled{}, err
		}
		state, err := json.Marshal(restoration)
		return deploy.Filled{DeployBy: restoration.DeployBy(), Progress: state}, err
	}
	state, err := s.Restore(ctx, deploy.Restoration{
		ID: a.ID, Nodes: a.Nodes, Saved: a.StackFiles(), Fits: fits, Fill: fill, Replace: replace,
	})
	if err != nil {
		return err
	}
	var restoration backup.Restoration
	if err := json.Unmarshal(state, &restoration); err != nil {
		return fmt.Errorf("read the progress of the restore: %w", err)
	}
	outputs, err := cluster.StackOutputs(ctx, ".", a.Stack, o.cluster)
	if err != nil {
		return err
	}
	c, err := cluster.Open(outputs)
	if err != nil {
		return err
	}
	defer c.Close()
	report, err := restoration.Release(ctx, c, func() error {
		state, err := json.Marshal(restoration)
		if err != nil {
			return err
		}
		return s.SaveRestoreProgress(state)
	}, progress)
	if err != nil {
		return fmt.Errorf("%w\nNo message is lost. Fix the cause, and run `warren restore` again", err)
	}
	reportErr := o.printReport(cmd.OutOrStdout(), report)
	if !restoration.Finished() {
		return fmt.Errorf("%w\nThe cluster is running. Make room for the waiting messages, and run "+
			"`warren restore` again", reportErr)
	}
	if err := s.FinishRestore(); err != nil {
		return err
	}
	return errors.Join(printAddresses(progress, outputs, a.Stack), reportErr)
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
			if opts.outputs != "" {
				return errors.New("recover deploys, so it needs the project and takes no --outputs")
			}
			return withReserved(cmd, opts.stack, true, func(s *deploy.Stack) error {
				if err := s.CheckRestored(); err != nil {
					return err
				}
				return opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, args []string) error {
					name := append(args, c.Stack()+time.Now().UTC().Format("-20060102T150405.warren"))[0]
					return opts.recover(cmd, s, c, name, flags)
				})(cmd, args)
			})
		},
	}
	flags.register(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask")
	return cmd
}

func (o *options) recover(
	cmd *cobra.Command, s *deploy.Stack, c *cluster.Cluster, name string, flags archiveFlags,
) error {
	if _, err := os.Stat(name); err == nil || name == "-" {
		return fmt.Errorf("%s exists or is no file: name a new one", name)
	}
	ctx, how := cmd.Context(), o.archiveOptions(cmd, flags.yes)
	survivors, err := backup.FindSurvivors(ctx, c)
	if err != nil {
		return err
	}
	how.Key = func(current backup.Key) (backup.Key, error) {
		return flags.recoveryKey(cmd.ErrOrStderr(), current, name)
	}
	ask := func(a *backup.Archive) error {
		cmd.PrintErrf("What is left is saved in %s.\n", name)
		printManifest(cmd.ErrOrStderr(), a.Manifest)
		return how.Confirm(fmt.Sprintf("These nodes count as lost, and must never run again: %s.\nNext, the "+
			"stack's containers and volumes are replaced by the archive.\nIf that is interrupted, continue with "+
			"`warren restore %s --key %s`.", strings.Join(survivors.Lost, ", "), name, flags.keyFile()))
	}
	err = writeComplete(name, func(to io.Writer) error { return survivors.Save(ctx, to, how) })
	if err == nil {
		err = flags.read(cmd, name, func(a *backup.Archive) error {
			if err := ask(a); err != nil {
				return err
			}
			return o.restoreStack(cmd, s, a, survivors.Seen)
		})
	}
	switch {
	case err == nil || errors.Is(err, backup.ErrUnaccounted) && s.CheckRestored() == nil:
		return err // The new cluster has replaced the stopped nodes.
	case s.CheckRestored() != nil:
		return fmt.Errorf("%w\nNothing more is lost. To continue, run `warren restore %s --key %s`", err, name,
			flags.keyFile())
	}
	cmd.PrintErrln("Starting the nodes that were stopped.")
	return errors.Join(err, survivors.Resume(ctx))
}
