package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/internal/atomicfile"
	"warren/internal/project"
	"warren/topology"
)

// RestoreState rebuilds the Pulumi state of a running cluster, without changing the cluster. stackFiles
// contains the files that [Stack.Save] added to an archive. The archive provides what only a state contains,
// such as the secrets and the CA. The containers, volumes and networks are taken from the engines, so the
// archive may be older than the last deployment.
//
// If the project's settings do not match the cluster, the state is still restored, but RestoreState returns
// an error that describes what a deployment would do.
func (t *RestoreTarget) RestoreState(ctx context.Context, stackFiles map[string][]byte) error {
	s := t.stack
	if err := s.CheckRestored(); err != nil {
		return err
	}
	saved, err := parseState(stackFiles[savedStateFile])
	if err != nil {
		return err
	}
	hosts, err := s.settings.hosts()
	if err != nil {
		return err
	}
	owner := saved.lastDeployment().Owner
	objects, err := s.findUntracked(ctx, nil, hosts, owner)
	if err != nil {
		return err
	}
	if len(objects) == 0 {
		return fmt.Errorf("the cluster that this archive was taken from was not found, so the state was not "+
			"changed. Check that Docker is running, and that DOCKER_HOST or %s selects the cluster's engines. If "+
			"a stack %s runs there, the archive belongs to another cluster with the same name. If the cluster is "+
			"lost, restore it without --state", project.StackFile(s.name), s.name)
	}

	st, err := s.stateToRestoreInto(ctx, saved, stackFiles, objects)
	if err != nil {
		return err
	}
	saved.relocate(hosts, objects)
	for _, r := range saved.storedValues(objects) {
		st.ensure(r)
	}
	untracked, err := s.findUntracked(ctx, st, hosts, owner)
	if err != nil {
		return err
	}
	if _, err := st.adopt(untracked); err != nil {
		return err
	}
	st.restoreDependencies()
	for _, r := range st.resources() {
		// The stack may have been protected since the backup, and updateOutputs does not always deploy it.
		if r.isStash(topology.ProtectResource) && s.settings.protected() {
			r["protect"] = true
		}
	}
	if err := s.importState(ctx, st); err != nil {
		return err
	}
	s.restoring = true
	return s.updateOutputs(ctx)
}

// stateToRestoreInto returns the stack's state if it belongs to the same cluster as saved, because whatever
// is left of it is newer than the archive. Otherwise it gives the stack an empty state, unless that would
// abandon another cluster. objects lists what the archive's cluster has on the engines.
func (s *Stack) stateToRestoreInto(
	ctx context.Context, saved state, stackFiles map[string][]byte, objects []dockerObject,
) (state, error) {
	discard := fmt.Sprintf("discard that state with `warren pulumi stack rm %s --force --preserve-config`, "+
		"and run this command again", s.reference)
	st, err := s.exportState(ctx)
	if err != nil && !errors.Is(err, errNoStack) {
		return nil, fmt.Errorf("%w. If the state is corrupted, move the stack's file out of %s, and run this "+
			"command again", err, s.Backend())
	}
	last := st.lastDeployment()
	isSameCluster := last.Owner == saved.lastDeployment().Owner
	if !isSameCluster && st.hasCluster() {
		return nil, fmt.Errorf("the state of stack %s in %s belongs to another cluster than the archive, and was "+
			"not changed. Only if that other cluster no longer exists, %s", s.name, s.Backend(), discard)
	}
	if isSameCluster && last.Deployed {
		for _, o := range objects {
			if o.resourceType == networkType && st.hasOtherNetwork(o.host.Name, o.name, o.id) {
				return nil, fmt.Errorf("the state of stack %s in %s was not changed, because it describes another "+
					"copy of the cluster, or is older than the network %s. Only if no other copy exists, %s",
					s.name, s.Backend(), o.name, discard)
			}
		}
		_, err := s.pulumi(ctx, s.root, nil, "stack", "export", "--show-secrets", "--stack", s.reference)
		if err != nil {
			return nil, fmt.Errorf("%w. If the passphrase is lost, %s", err, discard)
		}
		return st, nil
	}

	if err := s.restoreSecretSettings(ctx, saved, stackFiles); err != nil {
		return nil, err
	}
	return s.exportState(ctx)
}

// restoreSecretSettings gives the stack an empty state with which the secrets in the stack file can be
// decrypted. These secrets may be newer than the archive, so they are only replaced with the archive's values
// if their passphrase is lost.
func (s *Stack) restoreSecretSettings(ctx context.Context, saved state, stackFiles map[string][]byte) error {
	err := s.reusePassphrase(ctx, saved)
	if !errors.Is(err, project.ErrPassphrase) && !errors.Is(err, errOtherKey) {
		return err
	}
	secrets, err := s.savedSecrets(stackFiles)
	if err != nil {
		return err
	}
	if err := s.backUpStackFile(); err != nil {
		return err
	}
	if err := s.importIdentity(ctx, nil, secrets); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(secrets)) {
		s.progress.Printf("The secret %s cannot be decrypted with this passphrase, so it now has the value "+
			"from the archive.", path)
	}
	return s.copyFiles()
}

// backUpStackFile keeps a copy of the stack file, because a passphrase that seems lost may only be mistyped.
func (s *Stack) backUpStackFile() error {
	name := project.StackFile(s.name)
	text, err := os.ReadFile(filepath.Join(s.root, name))
	if err != nil {
		return err
	}
	backup := name + "." + time.Now().UTC().Format("20060102T150405.000") + ".bak"
	if err := atomicfile.WriteNew(filepath.Join(s.root, backup), text, 0o600); err != nil {
		return fmt.Errorf("keeping a copy of %s: %w", name, err)
	}
	s.progress.Printf("%s was encrypted with another passphrase, and a copy is kept as %s. If you still have "+
		"that passphrase, run `warren pulumi stack rm %s --force --preserve-config`, put the copy back, and "+
		"repeat this command with that passphrase.", name, backup, s.reference)
	return nil
}

// errOtherKey means that the secrets in the stack file were encrypted with another key than the state.
var errOtherKey = errors.New("the stack file was encrypted with another key")

// reusePassphrase gives the stack an empty state, and checks that the secrets in the stack file can then be
// decrypted. If the file does not contain their salt, it is taken from the saved state.
func (s *Stack) reusePassphrase(ctx context.Context, saved state) error {
	if err := s.resetState(ctx); err != nil {
		return err
	}
	const providerField = "secrets_providers"
	err := s.checkSecretSettings(ctx)
	// Any other type of provider would send the secrets to an address of the archive's choice.
	if !errors.Is(err, errOtherKey) || saved.deployment().object(providerField).text("type") != "passphrase" {
		return err
	}
	st, err := s.exportState(ctx)
	if err != nil {
		return err
	}
	st.deployment()[providerField] = saved.deployment()[providerField]
	if err := s.importState(ctx, st); err != nil {
		return err
	}
	// Pulumi has written the salt of the empty state into the copy of the stack file.
	if err := s.copyFiles(); err != nil {
		return err
	}
	return s.checkSecretSettings(ctx)
}

// checkSecretSettings returns an error if Pulumi cannot decrypt the secrets in the stack file.
func (s *Stack) checkSecretSettings(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.workDir, nil, "config", "--show-secrets", "--stack", s.reference)
	if err != nil && strings.Contains(err.Error(), "message authentication failed") {
		return errOtherKey
	}
	return err
}

// relocate makes the outputs of a saved state refer to the engines on which the objects were found. Hosts may
// have been replaced since the backup, and an archive must not choose the options with which Warren runs ssh.
func (st state) relocate(hosts []topology.Host, objects []dockerObject) {
	for _, outputs := range st.outputs() {
		delete(outputs, "hosts")
		delete(outputs, "engine")
		if len(hosts) > 0 {
			outputs["hosts"] = hosts
		} else if address := objects[0].host.Engine; address != "" {
			outputs["engine"] = address
		}
		for _, node := range outputs.list("nodes") {
			for _, o := range objects {
				if o.name == node.text("container") {
					node["host"] = o.host.Name
				}
			}
		}
	}
}

// storedValues returns the resources of a saved state that exist only in a state: the components with their
// outputs, and the stashes. It omits the stash that pins an image if none of the objects runs that image,
// because the next deployment would otherwise undo an upgrade.
func (st state) storedValues(objects []dockerObject) []object {
	return slices.DeleteFunc(st.builtinResources(), func(r object) bool {
		value := r.object("outputs").text("output")
		runsImage := func(o dockerObject) bool { return o.properties["image"] == value }
		return strings.HasPrefix(value, "sha256:") && !slices.ContainsFunc(objects, runsImage)
	})
}

// updateOutputs runs a deployment if it would change nothing but the state, which brings the outputs from an
// archive up to date. Otherwise the error says what the deployment would change, or why it would be refused.
func (s *Stack) updateOutputs(ctx context.Context) error {
	p, err := s.previewSilently(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return outdatedOutputsError("a preview with the project's files failed: " + err.Error())
	}
	if changes := p.clusterChanges(); len(changes) > 0 {
		list := strings.Join(changes, "\n  ")
		return outdatedOutputsError("the project's files do not match the cluster: `warren up` would\n  " +
			list + "\n" + p.diagnostics())
	}
	return s.runOperation(ctx, "up", noPromptFlags...)
}

func outdatedOutputsError(reason string) error {
	return fmt.Errorf("the state is restored and the cluster was not changed, but %s\n\n"+
		"If settings, passwords or definitions have changed since the "+
		"backup, do not run `warren up` yet, because it would undo those changes. Enter them again, and repeat "+
		"this command. Until then, the stack outputs may be out of date", strings.TrimSpace(reason))
}

// clusterChanges describes the previewed steps that would change the cluster, as opposed to only its state.
func (p previewResult) clusterChanges() (changes []string) {
	kinds := map[string]string{containerType: "container", volumeType: "volume", networkType: "network"}
	for _, step := range object(p).list("steps") {
		op, urn := step.text("op"), step.urn()
		if op == "same" {
			continue
		}
		if kind, isDockerObject := kinds[string(urn.Type())]; isDockerObject {
			changes = append(changes, fmt.Sprintf("%s the %s %s", op, kind, urn.Name()))
		}
		// The value of this stash starts with the number of definitions that have to be changed.
		r := step.object("newState")
		if r.isStash(topology.ApplicationResource) && !strings.HasPrefix(r.object("inputs").text("input"), "0 ") {
			changes = append(changes, "change users, queues or other definitions")
		}
	}
	return changes
}
