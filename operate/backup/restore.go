package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"warren/internal/engine"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/operate/cluster"
	"warren/topology"
)

// Target is the Pulumi stack that an archive is restored into. It is locked against other restores, and it
// records the progress of the restore so that an interrupted restore can be resumed. Package infra/deploy
// implements it. The methods are listed in the order in which [Archive.RestoreStack] calls them.
type Target interface {
	// Connect makes sure that the stack's images are available, and connects to its Docker engines. It returns
	// the cluster that the stack's settings describe. The caller must close the engines.
	Connect(ctx context.Context) (*topology.Cluster, engine.Group, error)
	// IsFilled reports whether an earlier run filled the volumes of these nodes from the same archive, and the
	// volumes can still be deployed.
	IsFilled(ctx context.Context, archiveID string, nodes []string) (bool, error)
	// Prepare loads the archive's stack files. It returns an error if the stack has data that a restore would
	// destroy, other than the data of the nodes in replace. It changes nothing.
	Prepare(ctx context.Context, archiveID string, stackFiles map[string][]byte, replace []string) error
	// Clear records that a restore has started, and removes the stack's containers and volumes.
	Clear(ctx context.Context) error
	// CreateVolume creates the empty volume of a node, and its data directory if it has one.
	CreateVolume(ctx context.Context, node topology.Node) error
	// Rollback removes the volumes after filling them has failed. It runs even if ctx is canceled.
	Rollback(ctx context.Context) error
	// Commit imports the archive's secrets and CA into a new Pulumi state, and records that the volumes are
	// filled. It also stores checkpoint, the encoded progress of the restore. If no node has been deployed on
	// the volumes by the time deployBy, the next run of the restore fills the volumes again.
	Commit(ctx context.Context, deployBy time.Time, checkpoint []byte) error
	// Deploy deploys the cluster, and returns the most recently stored checkpoint.
	Deploy(ctx context.Context) (checkpoint []byte, err error)
	// SaveCheckpoint replaces the stored checkpoint.
	SaveCheckpoint(checkpoint []byte) error
	// Finish records that the restore is complete, so that the stack can be deployed and backed up again.
	Finish() error
	// CheckRestored returns an error while a restore has started and is not finished.
	CheckRestored() error
}

// Printer shows the results of a restore or a recovery to the operator.
type Printer interface {
	// PrintManifest prints what an archive contains and what it omits.
	PrintManifest(Manifest)
	// PrintReport prints the message counts.
	PrintReport(Report) error
	// PrintAddresses prints the addresses of the restored cluster.
	PrintAddresses(stack string, outputs topology.Outputs) error
}

// RestoreOptions configures a restore or a rehearsal.
type RestoreOptions struct {
	// Stack is the name under which Pulumi knows the archive's stack. It may be qualified.
	Stack string
	// Component is the name of the cluster's Pulumi component. It may be empty if the stack has only one.
	Component string
	// Image is the image of the temporary nodes of [Archive.RestoreQueues] and [Archive.Rehearse]. The default
	// is the image that the nodes ran at the time of the backup.
	Image string
	// Printer receives the results.
	Printer Printer
	// Progress receives a line for each step.
	Progress progress.Func

	// replace lists the nodes whose volumes may be deleted. Only a disaster recovery (see docs/recovery.md)
	// sets it; an ordinary restore leaves it empty.
	replace []string
}

// conclude prints a report, and returns an error unless every message is accounted for.
func (o RestoreOptions) conclude(report Report) error {
	return errors.Join(o.Printer.PrintReport(report), report.Err())
}

// CheckStack returns an error unless the archive can be restored under a stack name, which may be qualified.
func (a *Archive) CheckStack(name string) error {
	if project.ShortName(name) != a.Stack {
		return fmt.Errorf("the archive belongs to stack %s, and can only be restored under that name", a.Stack)
	}
	return nil
}

// RestoreStack recreates the archive's cluster in target, which is a stack of the Pulumi project in the
// working directory. It refuses if the stack has data. After an interruption, another call continues where
// this one stopped.
func (a *Archive) RestoreStack(ctx context.Context, target Target, o RestoreOptions) error {
	if err := a.CheckStack(o.Stack); err != nil {
		return err
	}

	// Step 1: fill the volumes. Messages that could expire before the cluster is complete are moved to
	// temporary holding queues, in which nothing expires.
	if err := a.restoreVolumes(ctx, target, o); err != nil {
		return err
	}

	// Step 2: deploy the cluster on the filled volumes.
	stored, err := target.Deploy(ctx)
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
	report, err := state.releaseAll(ctx, c, target, o.Progress)
	if err != nil {
		return fmt.Errorf("%w\nNo message is lost. Fix the cause, and run `warren restore` again", err)
	}

	// Step 4: print the report. This comes before Finish, which deletes the only stored copy of the counts.
	reportErr := o.conclude(report)
	if !state.allReleased() {
		return fmt.Errorf("%w\nThe cluster is running. The report explains why messages are still waiting. "+
			"Fix the cause, and run `warren restore` again", reportErr)
	}
	if err := target.Finish(); err != nil {
		return err
	}
	return errors.Join(o.Printer.PrintAddresses(o.Stack, outputs), reportErr)
}

// restoreVolumes replaces the stack's volumes with the archive's data. It does nothing if an earlier run has
// already done that.
func (a *Archive) restoreVolumes(ctx context.Context, target Target, o RestoreOptions) error {
	c, engines, err := target.Connect(ctx)
	if err != nil {
		return err
	}
	defer engines.Close()

	filled, err := target.IsFilled(ctx, a.ID, a.Nodes)
	if err != nil {
		return err
	}
	if filled {
		return nil
	}

	if err := target.Prepare(ctx, a.ID, a.StackFiles(), o.replace); err != nil {
		return err
	}
	if err := a.checkCompatible(ctx, c, engines, o.Progress); err != nil {
		return err
	}
	if err := target.Clear(ctx); err != nil {
		return err
	}

	state, err := a.fillVolumes(ctx, c, engines, target, o.Progress)
	if err != nil {
		return errors.Join(err, target.Rollback(ctx))
	}
	encoded, err := json.Marshal(state)
	if err != nil {
		return errors.Join(err, target.Rollback(ctx))
	}
	return target.Commit(ctx, state.deployBy(), encoded)
}
