package restore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"github.com/moby/moby/client"

	"warren/infra/deploy"
	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/infra/savedstack"
	"warren/infra/stackfile"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Target is a stack that is locked for a restore or a recovery. It records the progress of a restore, so
// that an interrupted restore can be resumed. [Stack] calls its steps in the order in which they appear here.
type Target struct {
	stack *deploy.Stack
	// lock is held on the stack's working directory.
	lock *flock.Flock

	// connect sets these fields.
	cluster *topology.Cluster
	engines engine.Group

	// isFilled sets these fields. volumes lists the node volumes that already exist. resuming is true if an
	// earlier, unfinished restore left a restoreRecord behind, and record is then that record.
	volumes  []nodeVolume
	record   restoreRecord
	resuming bool

	// prepare sets these fields. savedState is the Pulumi state in the archive, and secrets maps the paths of
	// encrypted settings to their values in the archive. recovering is true for a recovery rather than a plain
	// restore, which means that the caller named nodes whose volumes are to be replaced.
	archiveID  string
	savedState pulumistate.State
	secrets    map[string]string
	recovering bool
}

// Lock locks the stack against other restores until the result is closed. It fails if a restore
// or a deployment is running, or if a host is unreachable.
func Lock(ctx context.Context, s *deploy.Stack) (*Target, error) {
	if err := s.PrepareFiles(); err != nil {
		return nil, err
	}
	if err := s.CheckDockerContext(); err != nil {
		return nil, err
	}
	if err := checkHosts(ctx, s); err != nil {
		return nil, err
	}

	lock := flock.New(s.WorkDir(), flock.SetFlag(os.O_RDONLY))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("locking %s: %w", s.WorkDir(), err)
	}
	if !locked {
		return nil, fmt.Errorf("another restore or recovery of stack %s is running", s.Name())
	}
	// Check Pulumi's lock second, because another restore also holds that lock while it deploys the stack.
	if err := s.RemoveStaleLocks(ctx); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return &Target{stack: s, lock: lock}, nil
}

// Close releases the lock.
func (t *Target) Close() error { return t.lock.Close() }

// connect makes the stack's images available on its Docker engines (see [deploy.Stack.EnsureImages]), and
// connects to those engines. It returns the cluster that the stack's settings describe. The caller must close
// the engines, but not before commit or rollback has returned.
func (t *Target) connect(ctx context.Context) (*topology.Cluster, engine.Group, error) {
	s := t.stack
	if err := s.EnsureImages(ctx); err != nil {
		return nil, nil, err
	}

	config, problems := stackconfig.Decode(s.Settings().WarrenSettings())
	cluster, err := stackconfig.New(s.Name(), config, problems...)
	if err != nil {
		return nil, nil, err
	}

	dockerSetting := func(name string) string { return s.Settings().Values["docker:"+name] }
	engines, err := engine.ConnectAll(cluster, dockerSetting)
	if err != nil {
		return nil, nil, err
	}
	t.cluster = cluster
	t.engines = engines
	return cluster, engines, nil
}

// isFilled reports whether an earlier run has already filled the volumes of these nodes with data from the
// same archive, and these volumes are still usable. They are usable until the deadline that was passed to
// commit, and after that only if a node has been deployed on them.
func (t *Target) isFilled(ctx context.Context, archiveID string, nodes []string) (bool, error) {
	var err error
	t.volumes, err = nodeVolumes(ctx, t.stack, t.engines)
	if err != nil {
		return false, err
	}
	t.record, err = readRestoreRecord(t.stack)
	t.resuming = err == nil
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return t.record.canDeploy(archiveID, nodes, t.volumes, time.Now()), nil
}

// prepare loads the files that [savedstack.Save] added to the archive. It returns an error if the stack has
// data that a restore would destroy, other than the data of the nodes in replace. It changes nothing.
func (t *Target) prepare(
	ctx context.Context, archiveID string, stackFiles map[string][]byte, replace []string,
) error {
	t.archiveID = archiveID
	t.recovering = len(replace) > 0
	t.record = restoreRecord{Replace: append(t.record.Replace, replace...)}

	var err error
	t.savedState, err = pulumistate.Parse(stackFiles[savedstack.StateFile])
	if err != nil {
		return err
	}
	t.secrets, err = savedstack.Secrets(t.stack, stackFiles)
	if err != nil {
		return err
	}
	if err := checkEmpty(ctx, t.stack, t.volumes, t.record.Replace, t.resuming); err != nil {
		return err
	}
	return checkTLSDefault(t.stack.Settings(), t.savedState)
}

// clear records that a restore has started, and removes the stack's containers and volumes. It changes
// nothing if the new data directories cannot be created.
func (t *Target) clear(ctx context.Context) error {
	if err := checkDirectoriesForRestore(ctx, t.cluster, t.engines); err != nil {
		return err
	}
	if err := writeRestoreRecord(t.stack, t.record); err != nil {
		return err
	}
	if err := removeFromEngines(ctx, t.stack, t.engines, t.cluster.Image); err != nil {
		return err
	}
	// Clear the record's list of nodes to replace. Their old volumes are gone, and a later run must not take
	// the list as permission to delete their new volumes.
	return writeRestoreRecord(t.stack, restoreRecord{})
}

// createVolume creates the empty volume of a node, and its data directory if it has one.
func (t *Target) createVolume(ctx context.Context, node topology.Node) error {
	docker := t.engines.On(node.Host)
	owner := t.savedState.LastDeployment().Owner
	volume := t.cluster.VolumeName(node)
	_, err := docker.VolumeCreate(ctx, client.VolumeCreateOptions{
		Name: volume,
		Labels: map[string]string{
			topology.LabelStack:   t.stack.Name(),
			topology.LabelOwner:   owner,
			topology.LabelRole:    topology.RoleNode,
			topology.LabelNode:    node.Name,
			topology.LabelArchive: t.archiveID,
		},
	})
	if err != nil {
		return err
	}

	directory := t.cluster.DataDirectoryOf(node)
	if directory == "" {
		return nil
	}
	host := datadir.Host{Docker: docker, Image: t.cluster.Image, Owner: owner}
	request := datadir.Request{Volume: volume, Directory: directory}
	return host.Place(ctx, request, t.stack.Progress())
}

// rollback removes the volumes after filling them has failed. It runs even if ctx is canceled.
func (t *Target) rollback(ctx context.Context) error {
	if err := removeFromEngines(context.WithoutCancel(ctx), t.stack, t.engines, t.cluster.Image); err != nil {
		return err
	}
	if t.recovering || t.resuming {
		return nil
	}
	// The stack is now as it was before the restore, so there is nothing to resume.
	return os.Remove(t.stack.RestoreRecordFile())
}

// commit imports the archive's secrets and CA into a new Pulumi state, and records that the volumes are
// filled. deployBy is a deadline. If no node has been deployed on the volumes by then, the next run fills
// them again. checkpoint is the progress of the restore as JSON, which deploy later returns.
func (t *Target) commit(ctx context.Context, deployBy time.Time, checkpoint []byte) error {
	if err := importIdentity(ctx, t.stack, t.savedState, t.secrets); err != nil {
		return err
	}
	return writeRestoreRecord(
		t.stack, restoreRecord{Archive: t.archiveID, DeployBy: deployBy, Checkpoint: checkpoint})
}

// deploy deploys the cluster without asking for confirmation, and returns the most recently stored
// checkpoint.
func (t *Target) deploy(ctx context.Context) (checkpoint []byte, err error) {
	if err := t.stack.UpRestored(ctx); err != nil {
		return nil, err
	}
	record, err := readRestoreRecord(t.stack) // commit wrote it, in this run or an earlier one.
	return record.Checkpoint, err
}

// saveCheckpoint replaces the stored checkpoint.
func (t *Target) saveCheckpoint(checkpoint []byte) error {
	record, err := readRestoreRecord(t.stack)
	if err != nil {
		return err
	}
	record.Checkpoint = checkpoint
	return writeRestoreRecord(t.stack, record)
}

// finish records that the restore is complete, so that the stack can be deployed and backed up again.
func (t *Target) finish() error { return os.Remove(t.stack.RestoreRecordFile()) }

// CheckRestored returns an error while a restore of the stack is unfinished.
func (t *Target) CheckRestored() error { return t.stack.CheckRestored() }

// checkHosts returns an error unless all hosts in the stack file are reachable.
func checkHosts(ctx context.Context, s *deploy.Stack) error {
	_, unreachable, err := s.ReachableHosts(ctx)
	if len(unreachable) > 0 {
		return fmt.Errorf("host %s does not answer. If it is lost, enter another machine under the same name in "+
			"warren:hosts in %s", strings.Join(unreachable, " and host "), project.StackFile(s.Name()))
	}
	return err
}

// nodeVolume describes the volume of a node.
type nodeVolume struct {
	// node is the name of the node that the volume belongs to.
	node string
	// engineAddress is the address of the Docker engine that has the volume.
	engineAddress string
	// archiveID identifies the archive that the volume was restored from. It is empty if the volume was not
	// created by a restore.
	archiveID string
	// engineHasNodes reports whether the engine has any node containers of the stack.
	engineHasNodes bool
}

// nodeVolumes lists the volumes of the stack's nodes on the engines.
func nodeVolumes(ctx context.Context, s *deploy.Stack, engines engine.Group) ([]nodeVolume, error) {
	var result []nodeVolume
	filter := engine.Labeled(topology.StackLabel(s.Name()), topology.RoleLabel(topology.RoleNode))
	for _, docker := range engines {
		volumes, err := docker.Volumes(ctx, filter)
		if err != nil {
			return nil, errors.New(preflight.UnreachableProblem(docker, err))
		}
		containers, err := docker.Containers(ctx, filter)
		if err != nil {
			return nil, errors.New(preflight.UnreachableProblem(docker, err))
		}
		for _, v := range volumes {
			result = append(result, nodeVolume{
				node:           v.Labels[topology.LabelNode],
				engineAddress:  docker.DaemonHost(),
				archiveID:      v.Labels[topology.LabelArchive],
				engineHasNodes: len(containers) > 0,
			})
		}
	}
	return result, nil
}

// checkVolumes returns an error if one of the volumes contains data that must be kept. A volume may be
// deleted if its node is in replace, or if it was created by the restore that is being resumed and no node
// has been deployed on it.
func checkVolumes(stack string, volumes []nodeVolume, replace []string, resuming bool) error {
	for _, v := range volumes {
		isUnfinished := resuming && v.archiveID != "" && !v.engineHasNodes
		if slices.Contains(replace, v.node) || isUnfinished {
			continue
		}
		if len(replace) > 0 {
			return fmt.Errorf("%s was considered lost, but has data on the engine at %s. Nothing was changed: check "+
				"whether the cluster is serving clients again", v.node, v.engineAddress)
		}
		return fmt.Errorf("stack %s has data on the engine at %s, and nothing was changed. If only its Pulumi "+
			"state is lost, add --state. To restore messages into it, name their queues with --queue. To replace "+
			"it, delete it first with `warren down`", stack, v.engineAddress)
	}
	return nil
}

// checkEmpty calls checkVolumes for the given volumes and for the volumes on the hosts of the last
// deployment, which may no longer be in the stack file. It also returns an error if Pulumi's state shows a
// deployed cluster.
func checkEmpty(
	ctx context.Context, s *deploy.Stack, volumes []nodeVolume, replace []string, resuming bool,
) error {
	st, err := s.ExportState(ctx)
	if err != nil && !errors.Is(err, deploy.ErrNoStack) {
		return err
	}

	previousHosts := st.LastDeployment().Engines()
	unreachable := preflight.Unreachable(ctx, previousHosts)
	previousHosts = slices.DeleteFunc(previousHosts, func(h topology.Host) bool {
		return slices.Contains(unreachable, h.Name)
	})
	previousEngines, err := engine.ConnectHosts(previousHosts...)
	if err != nil {
		return err
	}
	defer previousEngines.Close()
	previousVolumes, err := nodeVolumes(ctx, s, previousEngines)
	if err != nil {
		return err
	}
	if err := checkVolumes(s.Name(), append(volumes, previousVolumes...), replace, resuming); err != nil {
		return err
	}

	if st.HasCluster() && !s.IsLost() && !resuming {
		return fmt.Errorf("according to the state in %s, stack %s is deployed, perhaps on another machine. If "+
			"that cluster is lost, add --lost", s.Backend(), s.Name())
	}
	return nil
}

// removeFromEngines removes all of the stack's resources from the engines, including data directories and
// the temporary nodes of a killed restore. The directories are deleted by containers that run image, which
// must be on every engine.
func removeFromEngines(ctx context.Context, s *deploy.Stack, engines engine.Group, image string) error {
	var errs []error
	for _, docker := range engines {
		volumes, listErr := docker.Volumes(ctx, engine.OfStack(s.Name()))
		for _, v := range volumes {
			// A volume cannot be removed while a container uses it. If this fails, RemoveStack reports the problem.
			temporaryNodes := engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode))
			containers, _ := docker.Containers(ctx, temporaryNodes.Add("volume", v.Name))
			for _, c := range containers {
				_ = docker.Remove(ctx, c.ID)
			}
			if v.Labels[topology.LabelRole] != topology.RoleNode {
				continue
			}
			host := datadir.Host{Docker: docker, Image: image, Owner: v.Labels[topology.LabelOwner]}
			if err := deleteDirectoriesOfVolume(ctx, host, v.Name); err != nil {
				return err // Keep the volume, because it is the only record of the directories.
			}
		}
		errs = append(errs, listErr, docker.RemoveStack(ctx, s.Name()))
	}
	return errors.Join(errs...)
}

// checkDirectoriesForRestore checks, before a restore, that a data directory can be created for each node
// that has no volume. Nodes that have a volume need no check, because the restore deletes their directories
// together with their volumes.
func checkDirectoriesForRestore(ctx context.Context, c *topology.Cluster, engines engine.Group) error {
	var problems []error
	for _, n := range c.Nodes {
		request := datadir.Request{Volume: c.VolumeName(n), Directory: c.DataDirectoryOf(n)}
		if request.Directory == "" {
			continue
		}
		hasVolume, err := engines.On(n.Host).HasVolume(ctx, request.Volume)
		if err != nil {
			return err
		}
		if hasVolume {
			continue
		}
		if _, err := (datadir.Host{Docker: engines.On(n.Host), Image: c.Image}).Plan(ctx, request); err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", n.Name, preflight.OnHost(n.Host), err))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w\nNothing was changed. If the stack's own data directories are intact, `warren up` "+
		"starts the nodes with that data, and no restore is needed", errors.Join(problems...))
}

// deleteDirectoriesOfVolume deletes the data directories that are recorded in a node's volume. It first
// removes the containers that use the volume.
func deleteDirectoriesOfVolume(ctx context.Context, host datadir.Host, volume string) error {
	directories, err := host.Directories(ctx, volume)
	if err != nil || len(directories) == 0 {
		return err
	}
	containers, err := host.Docker.Containers(ctx, client.Filters{}.Add("volume", volume))
	if err != nil {
		return err
	}
	for _, c := range containers {
		if err := host.Docker.Remove(ctx, c.ID); err != nil {
			return err
		}
	}
	for _, directory := range directories {
		if err := host.Delete(ctx, directory); err != nil {
			return fmt.Errorf("deleting %s: %w", directory, err)
		}
	}
	return nil
}

// checkTLSDefault returns an error if the default of warren:tls would turn away the clients of the cluster
// in a saved state.
func checkTLSDefault(s stackfile.Settings, saved pulumistate.State) error {
	config, _ := stackconfig.Decode(s.WarrenSettings()) // The Pulumi program reports invalid settings.
	return stackconfig.CheckTLSDefault(config, saved.LastDeployment().TLS)
}
