package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/internal/atomicfile"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// RestoreTarget is a stack that is locked for a restore or a recovery. Its methods are the steps that involve
// Pulumi or the stack's volumes. It implements the interface Target of package operate/backup, which defines
// the order of the steps.
type RestoreTarget struct {
	stack *Stack
	// lock is held on the stack's working directory.
	lock *flock.Flock

	// Connect sets these fields.
	cluster *topology.Cluster
	engines engine.Group

	// IsFilled sets these fields. volumes lists the node volumes that already exist. resuming is true if an
	// earlier, unfinished restore left a restoreRecord behind, and record is then that record.
	volumes  []nodeVolume
	record   restoreRecord
	resuming bool

	// Prepare sets these fields. savedState is the Pulumi state in the archive, and secrets maps the paths of
	// encrypted settings to their values in the archive. recovering is true for a recovery rather than a plain
	// restore, which means that the caller named nodes whose volumes are to be replaced.
	archiveID  string
	savedState state
	secrets    map[string]string
	recovering bool
}

// LockForRestore locks the stack against other restores until the result is closed. It fails if a restore
// or a deployment is running, or if a host is unreachable.
func (s *Stack) LockForRestore(ctx context.Context) (*RestoreTarget, error) {
	if err := s.prepareFiles(); err != nil {
		return nil, err
	}
	if err := s.checkDockerContext(); err != nil {
		return nil, err
	}
	if err := s.checkHosts(ctx); err != nil {
		return nil, err
	}

	lock := flock.New(s.workDir, flock.SetFlag(os.O_RDONLY))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("locking %s: %w", s.workDir, err)
	}
	if !locked {
		return nil, fmt.Errorf("another restore or recovery of stack %s is running", s.name)
	}
	// Check Pulumi's lock second, because another restore also holds that lock while it deploys the stack.
	if err := s.removeStaleLocks(ctx); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return &RestoreTarget{stack: s, lock: lock}, nil
}

// Close releases the lock.
func (t *RestoreTarget) Close() error { return t.lock.Close() }

// Connect makes the stack's images available on its Docker engines (see [Stack.EnsureImages]), and connects
// to those engines. It returns the cluster that the stack's settings describe. The caller must close the
// engines, but not before Commit or Rollback has returned.
func (t *RestoreTarget) Connect(ctx context.Context) (*topology.Cluster, engine.Group, error) {
	s := t.stack
	if err := s.EnsureImages(ctx); err != nil {
		return nil, nil, err
	}

	config, problems := stackconfig.Decode(s.settings.warrenSettings())
	cluster, err := stackconfig.New(s.name, config, problems...)
	if err != nil {
		return nil, nil, err
	}

	dockerSetting := func(name string) string { return s.settings.values["docker:"+name] }
	engines, err := engine.ConnectAll(cluster, dockerSetting)
	if err != nil {
		return nil, nil, err
	}
	t.cluster = cluster
	t.engines = engines
	return cluster, engines, nil
}

// IsFilled reports whether an earlier run has already filled the volumes of these nodes with data from the
// same archive, and these volumes are still usable. They are usable until the deadline that was passed to
// Commit, and after that only if a node has been deployed on them.
func (t *RestoreTarget) IsFilled(ctx context.Context, archiveID string, nodes []string) (bool, error) {
	var err error
	t.volumes, err = t.stack.nodeVolumes(ctx, t.engines)
	if err != nil {
		return false, err
	}
	t.record, t.resuming = t.stack.readRestoreRecord()
	return t.record.canDeploy(archiveID, nodes, t.volumes, time.Now()), nil
}

// Prepare loads the files that [Stack.Save] added to the archive. It returns an error if the stack has data
// that a restore would destroy, other than the data of the nodes in replace. It changes nothing.
func (t *RestoreTarget) Prepare(
	ctx context.Context, archiveID string, stackFiles map[string][]byte, replace []string,
) error {
	t.archiveID = archiveID
	t.recovering = len(replace) > 0
	t.record = restoreRecord{Replace: append(t.record.Replace, replace...)}

	var err error
	t.savedState, err = parseState(stackFiles[savedStateFile])
	if err != nil {
		return err
	}
	t.secrets, err = t.stack.savedSecrets(stackFiles)
	if err != nil {
		return err
	}
	if err := t.stack.checkEmpty(ctx, t.volumes, t.record.Replace, t.resuming); err != nil {
		return err
	}
	return t.stack.settings.checkTLSDefault(t.savedState)
}

// Clear records that a restore has started, and removes the stack's containers and volumes. It changes
// nothing if the new data directories cannot be created.
func (t *RestoreTarget) Clear(ctx context.Context) error {
	if err := checkDirectoriesForRestore(ctx, t.cluster, t.engines); err != nil {
		return err
	}
	if err := t.stack.writeRestoreRecord(t.record); err != nil {
		return err
	}
	if err := t.stack.removeFromEngines(ctx, t.engines, t.cluster.Image); err != nil {
		return err
	}
	// Clear the record's list of nodes to replace. Their old volumes are gone, and a later run must not take
	// the list as permission to delete their new volumes.
	return t.stack.writeRestoreRecord(restoreRecord{})
}

// CreateVolume creates the empty volume of a node, and its data directory if it has one.
func (t *RestoreTarget) CreateVolume(ctx context.Context, node topology.Node) error {
	docker := t.engines.On(node.Host)
	owner := t.savedState.lastDeployment().Owner
	volume := t.cluster.VolumeName(node)
	_, err := docker.VolumeCreate(ctx, client.VolumeCreateOptions{
		Name: volume,
		Labels: map[string]string{
			topology.LabelStack:   t.stack.name,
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
	return host.Place(ctx, request, t.stack.progress)
}

// Rollback removes the volumes after filling them has failed. It runs even if ctx is canceled.
func (t *RestoreTarget) Rollback(ctx context.Context) error {
	if err := t.stack.removeFromEngines(context.WithoutCancel(ctx), t.engines, t.cluster.Image); err != nil {
		return err
	}
	if t.recovering || t.resuming {
		return nil
	}
	// The stack is now as it was before the restore, so there is nothing to resume.
	return os.Remove(t.stack.restoreRecordFile())
}

// Commit imports the archive's secrets and CA into a new Pulumi state, and records that the volumes are
// filled. deployBy is a deadline. If no node has been deployed on the volumes by then, the next run fills
// them again. checkpoint is the caller's own progress as JSON, which Deploy later returns.
func (t *RestoreTarget) Commit(ctx context.Context, deployBy time.Time, checkpoint []byte) error {
	if err := t.stack.importIdentity(ctx, t.savedState, t.secrets); err != nil {
		return err
	}
	return t.stack.writeRestoreRecord(
		restoreRecord{Archive: t.archiveID, DeployBy: deployBy, Checkpoint: checkpoint})
}

// Deploy deploys the cluster without asking for confirmation, and returns the most recently stored
// checkpoint.
func (t *RestoreTarget) Deploy(ctx context.Context) (checkpoint []byte, err error) {
	t.stack.opts.Yes = true
	t.stack.restoring = true
	if err := t.stack.up(ctx); err != nil {
		return nil, err
	}
	record, _ := t.stack.readRestoreRecord() // Commit wrote it, in this run or an earlier one.
	return record.Checkpoint, nil
}

// SaveCheckpoint replaces the stored checkpoint.
func (t *RestoreTarget) SaveCheckpoint(checkpoint []byte) error {
	record, found := t.stack.readRestoreRecord()
	if !found {
		return fmt.Errorf("%s was removed during the restore", t.stack.restoreRecordFile())
	}
	record.Checkpoint = checkpoint
	return t.stack.writeRestoreRecord(record)
}

// Finish records that the restore is complete, so that the stack can be deployed and backed up again.
func (t *RestoreTarget) Finish() error { return os.Remove(t.stack.restoreRecordFile()) }

// CheckRestored returns an error while a restore of the stack is unfinished.
func (t *RestoreTarget) CheckRestored() error { return t.stack.CheckRestored() }

// CheckRestored returns an error while a restore of the stack is unfinished.
func (s *Stack) CheckRestored() error {
	if _, found := s.readRestoreRecord(); !found {
		return nil
	}
	return fmt.Errorf("a restore of stack %s is not finished: run `warren restore` again with the same "+
		"archive. To abandon the restore, remove %s", s.name, s.restoreRecordFile())
}

// restoreRecord is the content of a file in the project that exists until a restore is finished.
type restoreRecord struct {
	// Replace lists the nodes whose volumes the restore is deleting.
	Replace []string `json:"replace,omitempty"`
	// Archive is the ID of the archive. Archive, DeployBy and Checkpoint are set once the volumes are filled.
	Archive string `json:"archive,omitempty"`
	// DeployBy is the time after which the volumes are filled again, unless a node has been deployed on them.
	DeployBy time.Time `json:"deployBy"`
	// Checkpoint is the state that package operate/backup needs after the deployment.
	Checkpoint json.RawMessage `json:"progress,omitempty"`
}

// canDeploy reports whether the volumes of the nodes were filled from the archive and are still usable.
func (r restoreRecord) canDeploy(archiveID string, nodes []string, volumes []nodeVolume, now time.Time) bool {
	if r.Archive != archiveID {
		return false
	}
	for _, node := range nodes {
		isFilled := func(v nodeVolume) bool { return v.node == node && v.archiveID == archiveID }
		if !slices.ContainsFunc(volumes, isFilled) {
			return false
		}
	}
	deployed := slices.ContainsFunc(volumes, func(v nodeVolume) bool { return v.engineHasNodes })
	return deployed || now.Before(r.DeployBy)
}

func (s *Stack) restoreRecordFile() string { return filepath.Join(s.workDir, "restore.json") }

func (s *Stack) readRestoreRecord() (record restoreRecord, found bool) {
	text, err := os.ReadFile(s.restoreRecordFile())
	if err != nil {
		return record, false
	}
	err = json.Unmarshal(text, &record)
	return record, err == nil
}

func (s *Stack) writeRestoreRecord(record restoreRecord) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return atomicfile.Write(s.restoreRecordFile(), text, 0o644)
}

// checkHosts returns an error unless all hosts in the stack file are reachable.
func (s *Stack) checkHosts(ctx context.Context) error {
	_, unreachable, err := s.reachableHosts(ctx)
	if len(unreachable) > 0 {
		return fmt.Errorf("host %s does not answer. If it is lost, enter another machine under the same name in "+
			"warren:hosts in %s", strings.Join(unreachable, " and host "), project.StackFile(s.name))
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
func (s *Stack) nodeVolumes(ctx context.Context, engines engine.Group) ([]nodeVolume, error) {
	var result []nodeVolume
	filter := engine.Labeled(topology.StackLabel(s.name), topology.RoleLabel(topology.RoleNode))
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

// savedSecrets returns the archive's values for the settings that are encrypted in the stack file.
func (s *Stack) savedSecrets(stackFiles map[string][]byte) (map[string]string, error) {
	file, err := os.ReadFile(filepath.Join(s.root, project.StackFile(s.name)))
	if err != nil {
		return nil, err
	}
	var saved map[string]string
	if err := json.Unmarshal(stackFiles[savedSecretsFile], &saved); err != nil {
		return nil, fmt.Errorf("reading the archive's secrets: %w", err)
	}

	needed := map[string]string{}
	var problems []error
	for _, path := range securePaths(file) {
		key := formatConfigPath(path)
		value, found := saved[key]
		if !found {
			problems = append(problems, fmt.Errorf("%s contains the secret %s, which is missing from the archive: "+
				"remove it, and set it again after the restore", project.StackFile(s.name), key))
		}
		needed[key] = value
	}
	return needed, errors.Join(problems...)
}

// checkVolumes returns an error if one of the volumes contains data that must be kept. A volume may be
// deleted if its node is in replace, or if it was created by the restore that is being resumed and no node
// has been deployed on it.
func (s *Stack) checkVolumes(volumes []nodeVolume, replace []string, resuming bool) error {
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
			"it, delete it first with `warren down`", s.name, v.engineAddress)
	}
	return nil
}

// checkEmpty calls checkVolumes for the given volumes and for the volumes on the hosts of the last
// deployment, which may no longer be in the stack file. It also returns an error if Pulumi's state shows a
// deployed cluster.
func (s *Stack) checkEmpty(ctx context.Context, volumes []nodeVolume, replace []string, resuming bool) error {
	st, err := s.exportState(ctx)
	if err != nil && !errors.Is(err, errNoStack) {
		return err
	}

	previousHosts := st.lastDeployment().Engines()
	unreachable := preflight.Unreachable(ctx, previousHosts)
	previousHosts = slices.DeleteFunc(previousHosts, func(h topology.Host) bool {
		return slices.Contains(unreachable, h.Name)
	})
	previousEngines, err := engine.ConnectHosts(previousHosts...)
	if err != nil {
		return err
	}
	defer previousEngines.Close()
	previousVolumes, err := s.nodeVolumes(ctx, previousEngines)
	if err != nil {
		return err
	}
	if err := s.checkVolumes(append(volumes, previousVolumes...), replace, resuming); err != nil {
		return err
	}

	if st.hasCluster() && !s.opts.Lost && !resuming {
		return fmt.Errorf("according to the state in %s, stack %s is deployed, perhaps on another machine. If "+
			"that cluster is lost, add --lost", s.Backend(), s.name)
	}
	return nil
}

// removeFromEngines removes all of the stack's resources from the engines, including data directories and
// the temporary nodes of a killed restore. The directories are deleted by containers that run image, which
// must be on every engine.
func (s *Stack) removeFromEngines(ctx context.Context, engines engine.Group, image string) error {
	var errs []error
	for _, docker := range engines {
		volumes, listErr := docker.Volumes(ctx, engine.OfStack(s.name))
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
		errs = append(errs, listErr, docker.RemoveStack(ctx, s.name))
	}
	return errors.Join(errs...)
}

// importIdentity gives the stack a new state that is encrypted with this machine's passphrase. From the
// saved state, the new state takes only the stack's identity: its owner, secrets and CA, which cannot be
// recreated. importIdentity also re-encrypts the secret settings.
func (s *Stack) importIdentity(ctx context.Context, saved state, secrets map[string]string) error {
	file := filepath.Join(s.root, project.StackFile(s.name))
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text, err = withoutSecretsProvider(text)
	if err != nil {
		return fmt.Errorf("%s is invalid: %w", project.StackFile(s.name), err)
	}
	if err := atomicfile.Rewrite(file, text); err != nil {
		return err
	}
	if err := s.copyFiles(); err != nil {
		return err
	}
	if err := s.removeStaleLocks(ctx); err != nil {
		return err
	}

	if err := s.resetState(ctx); err != nil {
		return err
	}

	st, err := s.exportState(ctx)
	if err != nil {
		return err
	}
	st.setResources(saved.identityResources())
	if err := s.importState(ctx, st); err != nil {
		return err
	}

	for _, path := range slices.Sorted(maps.Keys(secrets)) {
		if err := s.SetSecret(ctx, path, secrets[path]); err != nil {
			return err
		}
	}
	return nil
}

// resetState replaces the stack's state, if it has one, with an empty state.
func (s *Stack) resetState(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.workDir, nil, "stack", "rm", "--force", "--yes", "--preserve-config", "--stack",
		s.reference)
	if err != nil && !errors.Is(err, errNoStack) {
		return err
	}
	if err := s.copyFiles(); err != nil {
		return err
	}
	return s.create(ctx)
}

// identityResources returns the resources that store a stack's owner, secrets and CA, together with their
// parents and their provider. They look as they would after an interrupted first deployment.
func (st state) identityResources() (kept []object) {
	for _, r := range st.builtinResources() {
		switch resourceType := r.text("type"); {
		case resourceType == stackType || resourceType == topology.ClusterType:
			delete(r, "outputs")
		case resourceType != builtinProviderType && !r.isIdentity():
			continue
		}
		kept = append(kept, r)
	}
	return kept
}

// builtinResources returns copies of the resources of a saved state that need no plugin, without their
// dependencies.
func (st state) builtinResources() (kept []object) {
	for _, r := range st.clone().resources() {
		// The archive is not trusted, and Pulumi downloads and runs plugins according to a provider's URN and
		// inputs. Therefore skip any resource whose URN does not match its type, and drop the provider's inputs
		// below.
		if !r.urn().IsValid() || string(r.urn().Type()) != r.text("type") || r["delete"] == true {
			continue
		}
		switch r.text("type") {
		case builtinProviderType:
			delete(r, "inputs")
			delete(r, "outputs")
		case stashType:
		case stackType, topology.ClusterType, topology.NodeComponentType, topology.LoadBalancerType,
			topology.MonitoringType:
			delete(r, "provider")
			delete(r, "custom")
		default:
			continue
		}
		delete(r, "dependencies")
		delete(r, "propertyDependencies")
		kept = append(kept, r)
	}
	return kept
}
