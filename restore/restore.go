// Package restore brings the contents of an archive back, and accounts for every message.
//
// [Stack] recreates a whole cluster, [Queues] adds the saved messages of some queues to a running cluster,
// [Target.RestoreState] rebuilds only the Pulumi state, and [Rehearse] restores into temporary nodes. A
// restore both deploys a stack and operates on its cluster, so this package is above infra and operate.
package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"warren/internal/progress"
	"warren/internal/project"
	"warren/operate/backup/archive"
	"warren/operate/cluster"
	"warren/topology"
)

// Printer shows the results of a restore or a recovery to the operator.
type Printer interface {
	// PrintManifest prints what an archive contains and what it omits.
	PrintManifest(archive.Manifest)
	// PrintReport prints the message counts.
	PrintReport(Report) error
	// PrintAddresses prints the addresses of the restored cluster.
	PrintAddresses(stack string, outputs topology.Outputs) error
}

// Options configures a restore or a rehearsal.
type Options struct {
	// Stack is the name under which Pulumi knows the archive's stack. It may be qualified.
	Stack string
	// Component is the name of the cluster's Pulumi component. It may be empty if the stack has only one.
	Component string
	// Image is the image of the temporary nodes of [Queues] and [Rehearse]. The default
	// is the image that the nodes ran at the time of the backup.
	Image string
	// Printer receives the results.
	Printer Printer
	// Progress receives a line for each step.
	Progress progress.Func

	// Replace lists the nodes whose volumes may be deleted. Only a disaster recovery (see docs/recovery.md)
	// sets it; an ordinary restore leaves it empty.
	Replace []string
}

// conclude prints a report, and returns an error unless every message is accounted for.
func (o Options) conclude(report Report) error {
	return errors.Join(o.Printer.PrintReport(report), report.Err())
}

// CheckStack returns an error unless the archive can be restored under a stack name, which may be qualified.
func CheckStack(a *archive.Archive, name string) error {
	if project.ShortName(name) != a.Stack {
		return fmt.Errorf("the archive belongs to stack %s, and can only be restored under that name", a.Stack)
	}
	return nil
}

// Stack recreates the archive's cluster in target, which is a stack of the Pulumi project in the
// working directory. It refuses if the stack has data. After an interruption, another call continues where
// this one stopped.
func Stack(ctx context.Context, a *archive.Archive, target *Target, o Options) error {
	if err := CheckStack(a, o.Stack); err != nil {
		return err
	}

	target.stack.KeepRelease(a.RabbitMQ)

	// Step 1: fill the volumes. Messages that could expire before the cluster is complete are moved to
	// temporary holding queues, in which nothing expires.
	if err := restoreVolumes(ctx, a, target, o); err != nil {
		return err
	}

	// Step 2: deploy the cluster on the filled volumes.
	o.Progress.Printf("Deploying the cluster on the restored data.")
	stored, err := target.deploy(ctx)
	if err != nil {
		return fmt.Errorf("%w\nThe data is restored, but the cluster is not complete. Fix the cause, and "+
			"run `warren restore` again", err)
	}
	var state checkpoint
	if err := json.Unmarshal(stored, &state); err != nil {
		return fmt.Errorf("reading the progress of the restore: %w", err)
	}

	// Step 3: move the held messages back to their queues.
	outputs, err := cluster.StackOutputs(ctx, ".", o.Stack, o.Component)
	if err != nil {
		return err
	}
	c, err := cluster.Open(outputs)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.DisruptionLock().Acquire(ctx, "`warren restore`", o.Progress); err != nil {
		return fmt.Errorf("%w\nNo message is lost. To continue, run `warren restore` again", err)
	}
	report, err := state.releaseAll(ctx, c, target.saveCheckpoint, o.Progress)
	if err != nil {
		return fmt.Errorf("%w\nNo message is lost. Fix the cause, and run `warren restore` again", err)
	}

	// Step 4: print the report. This comes before finish, which deletes the only stored copy of the counts.
	reportErr := o.conclude(report)
	if !state.allReleased() {
		return fmt.Errorf("%w\nThe cluster is running. The report explains why messages are still waiting. "+
			"Fix the cause, and run `warren restore` again", reportErr)
	}
	if err := target.finish(); err != nil {
		return err
	}
	return errors.Join(o.Printer.PrintAddresses(o.Stack, outputs), reportErr)
}

// restoreVolumes replaces the stack's volumes with the archive's data. It does nothing if an earlier run has
// already done that.
func restoreVolumes(ctx context.Context, a *archive.Archive, target *Target, o Options) error {
	c, engines, err := target.connect(ctx)
	if err != nil {
		return err
	}
	defer engines.Close()

	filled, err := target.isFilled(ctx, a.ID, a.Nodes)
	if err != nil {
		return err
	}
	if filled {
		return nil
	}

	if err := target.prepare(ctx, a.ID, a.StackFiles(), o.Replace); err != nil {
		return err
	}
	if err := checkCompatible(ctx, a.Header, c, engines, o.Progress); err != nil {
		return err
	}
	if err := target.clear(ctx); err != nil {
		return err
	}

	state, err := fillVolumes(ctx, a, c, engines, target, o.Progress)
	if err != nil {
		return errors.Join(err, target.rollback(ctx))
	}
	encoded, err := json.Marshal(state)
	if err != nil {
		return errors.Join(err, target.rollback(ctx))
	}
	return target.commit(ctx, state.deployBy(), encoded)
}
