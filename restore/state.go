package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"warren/infra/deploy"
	"warren/infra/pulumistate"
	"warren/infra/savedstack"
	"warren/infra/stackfile"
	"warren/internal/atomicfile"
	"warren/internal/project"
	"warren/topology"
)

// RestoreState rebuilds the Pulumi state of a running cluster, without changing the cluster. stackFiles
// contains the files that [savedstack.Save] added to an archive. The archive provides what only a state
// contains, such as the secrets and the CA. The containers, volumes and networks are taken from the engines,
// so the archive may be older than the last deployment.
//
// If the project's settings do not match the cluster, the state is still restored, but RestoreState returns
// an error that describes what a deployment would do.
func (t *Target) RestoreState(ctx context.Context, stackFiles map[string][]byte) error {
	s := t.stack
	if err := s.CheckRestored(); err != nil {
		return err
	}
	saved, err := pulumistate.Parse(stackFiles[savedstack.StateFile])
	if err != nil {
		return err
	}
	hosts, err := s.Settings().Hosts()
	if err != nil {
		return err
	}
	owner := saved.LastDeployment().Owner
	objects, err := s.FindUntracked(ctx, nil, hosts, owner)
	if err != nil {
		return err
	}
	if len(objects) == 0 {
		return fmt.Errorf("the cluster that this archive was taken from was not found, so the state was not "+
			"changed. Check that Docker is running, and that DOCKER_HOST or %s selects the cluster's engines. If "+
			"a stack %s runs there, the archive belongs to another cluster with the same name. If the cluster is "+
			"lost, restore it without --state", project.StackFile(s.Name()), s.Name())
	}

	st, err := stateToRestoreInto(ctx, s, saved, stackFiles, objects)
	if err != nil {
		return err
	}
	saved.Relocate(hosts, objects)
	for _, r := range saved.StoredValues(objects) {
		st.Ensure(r)
	}
	untracked, err := s.FindUntracked(ctx, st, hosts, owner)
	if err != nil {
		return err
	}
	if _, err := st.Adopt(untracked); err != nil {
		return err
	}
	st.RestoreDependencies()
	for _, r := range st.Resources() {
		// The stack may have been protected since the backup, and UpdateOutputs does not always deploy it.
		if r.IsStash(topology.ProtectResource) && s.Settings().Protected() {
			r["protect"] = true
		}
	}
	if err := s.ImportState(ctx, st); err != nil {
		return err
	}
	return s.UpdateOutputs(ctx)
}

// stateToRestoreInto returns the stack's state if it belongs to the same cluster as saved, because whatever
// is left of it is newer than the archive. Otherwise it gives the stack an empty state, unless that would
// abandon another cluster. objects lists what the archive's cluster has on the engines.
func stateToRestoreInto(
	ctx context.Context, s *deploy.Stack, saved pulumistate.State, stackFiles map[string][]byte,
	objects []pulumistate.DockerObject,
) (pulumistate.State, error) {
	discard := fmt.Sprintf("discard that state with `warren pulumi stack rm %s --force --preserve-config`, "+
		"and run this command again", s.Reference())
	st, err := s.ExportState(ctx)
	if err != nil && !errors.Is(err, deploy.ErrNoStack) {
		return nil, fmt.Errorf("%w. If the state is corrupted, move the stack's file out of %s, and run this "+
			"command again", err, s.Backend())
	}
	last := st.LastDeployment()
	isSameCluster := last.Owner == saved.LastDeployment().Owner
	if !isSameCluster && st.HasCluster() {
		return nil, fmt.Errorf("the state of stack %s in %s belongs to another cluster than the archive, and was "+
			"not changed. Only if that other cluster no longer exists, %s", s.Name(), s.Backend(), discard)
	}
	if isSameCluster && last.Deployed {
		for _, o := range objects {
			if o.ResourceType == pulumistate.NetworkType && st.HasOtherNetwork(o.Host.Name, o.Name, o.ID) {
				return nil, fmt.Errorf("the state of stack %s in %s was not changed, because it describes another "+
					"copy of the cluster, or is older than the network %s. Only if no other copy exists, %s",
					s.Name(), s.Backend(), o.Name, discard)
			}
		}
		if _, err := s.ExportWithSecrets(ctx); err != nil {
			return nil, fmt.Errorf("%w. If the passphrase is lost, %s", err, discard)
		}
		return st, nil
	}

	if err := restoreSecretSettings(ctx, s, saved, stackFiles); err != nil {
		return nil, err
	}
	return s.ExportState(ctx)
}

// restoreSecretSettings gives the stack an empty state with which the secrets in the stack file can be
// decrypted. These secrets may be newer than the archive, so they are only replaced with the archive's values
// if their passphrase is lost.
func restoreSecretSettings(
	ctx context.Context, s *deploy.Stack, saved pulumistate.State, stackFiles map[string][]byte,
) error {
	err := reusePassphrase(ctx, s, saved)
	if !errors.Is(err, project.ErrPassphrase) && !errors.Is(err, deploy.ErrOtherKey) {
		return err
	}
	secrets, err := savedstack.Secrets(s, stackFiles)
	if err != nil {
		return err
	}
	if err := backUpStackFile(s); err != nil {
		return err
	}
	if err := importIdentity(ctx, s, nil, secrets); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(secrets)) {
		s.Progress().Printf("The secret %s cannot be decrypted with this passphrase, so it now has the value "+
			"from the archive.", path)
	}
	return s.CopyFiles()
}

// backUpStackFile keeps a copy of the stack file, because a passphrase that seems lost may only be mistyped.
func backUpStackFile(s *deploy.Stack) error {
	name := project.StackFile(s.Name())
	text, err := os.ReadFile(filepath.Join(s.Root(), name))
	if err != nil {
		return err
	}
	backup := name + "." + time.Now().UTC().Format("20060102T150405.000") + ".bak"
	if err := atomicfile.WriteNew(filepath.Join(s.Root(), backup), text, 0o600); err != nil {
		return fmt.Errorf("keeping a copy of %s: %w", name, err)
	}
	s.Progress().Printf("%s was encrypted with another passphrase, and a copy is kept as %s. If you still have "+
		"that passphrase, run `warren pulumi stack rm %s --force --preserve-config`, put the copy back, and "+
		"repeat this command with that passphrase.", name, backup, s.Reference())
	return nil
}

// reusePassphrase gives the stack an empty state, and checks that the secrets in the stack file can then be
// decrypted. If the file does not contain their salt, it is taken from the saved state.
func reusePassphrase(ctx context.Context, s *deploy.Stack, saved pulumistate.State) error {
	if err := s.ResetState(ctx); err != nil {
		return err
	}
	const providerField = "secrets_providers"
	err := s.CheckSecretSettings(ctx)
	// Any other type of provider would send the secrets to an address of the archive's choice.
	if !errors.Is(err, deploy.ErrOtherKey) ||
		saved.Deployment().Object(providerField).Text("type") != "passphrase" {
		return err
	}
	st, err := s.ExportState(ctx)
	if err != nil {
		return err
	}
	st.Deployment()[providerField] = saved.Deployment()[providerField]
	if err := s.ImportState(ctx, st); err != nil {
		return err
	}
	// Pulumi has written the salt of the empty state into the copy of the stack file.
	if err := s.CopyFiles(); err != nil {
		return err
	}
	return s.CheckSecretSettings(ctx)
}

// importIdentity gives the stack a new state that is encrypted with this machine's passphrase. From the
// saved state, the new state takes only the stack's identity: its owner, secrets and CA, which cannot be
// recreated. importIdentity also re-encrypts the secret settings.
func importIdentity(
	ctx context.Context, s *deploy.Stack, saved pulumistate.State, secrets map[string]string,
) error {
	file := filepath.Join(s.Root(), project.StackFile(s.Name()))
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text, err = stackfile.WithoutSecretsProvider(text)
	if err != nil {
		return fmt.Errorf("%s is invalid: %w", project.StackFile(s.Name()), err)
	}
	if err := atomicfile.Rewrite(file, text); err != nil {
		return err
	}
	if err := s.CopyFiles(); err != nil {
		return err
	}
	if err := s.RemoveStaleLocks(ctx); err != nil {
		return err
	}

	if err := s.ResetState(ctx); err != nil {
		return err
	}

	st, err := s.ExportState(ctx)
	if err != nil {
		return err
	}
	st.SetResources(saved.IdentityResources())
	if err := s.ImportState(ctx, st); err != nil {
		return err
	}

	for _, path := range slices.Sorted(maps.Keys(secrets)) {
		if err := s.SetSecret(ctx, path, secrets[path]); err != nil {
			return err
		}
	}
	return nil
}
