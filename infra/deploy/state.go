package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"warren/infra/pulumistate"
	"warren/internal/english"
	"warren/internal/project"
)

// adoptMissing adds the cluster's containers, volumes and networks to the stack's state if they are missing
// from it. It changes nothing on the engines, and skips the engines that are unreachable.
func (s *Stack) adoptMissing(ctx context.Context, st pulumistate.State) error {
	last := st.LastDeployment()
	if !last.Deployed || last.Owner == "" {
		return nil
	}
	objects, err := s.FindUntracked(ctx, st, last.Hosts, last.Owner)
	if err != nil {
		return err
	}
	adopted, err := st.Adopt(objects)
	if err != nil || adopted == 0 {
		return err
	}
	s.progress.Printf("The state of stack %s has lost track of %s: adding them back. This does not change "+
		"the cluster.", s.name, english.Plural(adopted, "Docker object"))
	return s.ImportState(ctx, st)
}

// RemoveStaleLocks removes the locks of Pulumi processes that have died. Pulumi never removes such locks by
// itself. It returns an error if the stack has a lock that is not known to be stale.
func (s *Stack) RemoveStaleLocks(ctx context.Context) error {
	dir, isFileBackend := project.BackendDir(project.AbsoluteBackend(s.root, s.backend))
	if !isFileBackend {
		return nil // For other backends, exportIfIdle checks the lock when a repair is needed.
	}
	return pulumistate.RemoveStaleLocks(ctx, dir, s.settings.Project, s.reference, s.progress)
}

// exportIfIdle returns the stack's state if no other run is working on the stack, and an error otherwise.
// Any pending operations in the result therefore belong to a run that has died. st is the state as the
// caller last read it.
//
// With a file backend, RemoveStaleLocks has already checked the locks, so st is returned as it is. With
// other backends, exportIfIdle runs a refresh, which fails if it cannot acquire the lock, and then reads
// the state again. That refresh targets only the stack resource, and keeps the pending operations.
func (s *Stack) exportIfIdle(ctx context.Context, st pulumistate.State) (pulumistate.State, error) {
	if _, isFileBackend := project.BackendDir(s.backend); isFileBackend {
		return st, nil
	}
	stackResources := st.OfType(pulumistate.StackType)
	if len(stackResources) == 0 {
		return nil, fmt.Errorf("stack %s has unfinished operations but no resources: resolve them with "+
			"`warren pulumi refresh --stack %[1]s`", s.reference)
	}
	_, err := s.pulumi(ctx, s.workDir, nil, "refresh", "--yes", "--skip-preview", "--skip-pending-creates",
		"--stack", s.reference, "--target", stackResources[0].Text("urn"))
	if err != nil {
		return nil, fmt.Errorf("stack %s has unfinished operations, and cannot be locked to repair it: %w",
			s.name, err)
	}
	return s.ExportState(ctx)
}

// ExportState reads the stack's state. A caller that acts on the pending operations must make sure that the
// stack is not locked, because the pending operations of an active run disappear when that run finishes.
func (s *Stack) ExportState(ctx context.Context) (st pulumistate.State, err error) {
	text, err := s.pulumi(ctx, s.workDir, nil, "stack", "export", "--stack", s.reference)
	if err == nil {
		st, err = pulumistate.Parse(text)
	}
	if err != nil {
		return nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	return st, nil
}

// ImportState replaces the stack's state with a modified copy. It fails if the state has changed since the
// copy was exported, because the import would discard the resources that another run has recorded. Pulumi
// checks the integrity of the new state, and drops its pending operations.
func (s *Stack) ImportState(ctx context.Context, st pulumistate.State) error {
	current, err := s.ExportState(ctx)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(current.Deployment()[pulumistate.ManifestField],
		st.Deployment()[pulumistate.ManifestField]) {
		return fmt.Errorf("another run has changed stack %s: wait until it ends, then run the same command again",
			s.name)
	}
	text, err := json.Marshal(st)
	if err != nil {
		return err
	}
	_, err = s.pulumi(ctx, s.workDir, bytes.NewReader(text), "stack", "import", "--stack", s.reference)
	if err != nil {
		return err
	}
	current, err = s.ExportState(ctx)
	if err != nil {
		return err
	}
	// Give st the new manifest, so that the caller can modify st and import it again without failing the check
	// above.
	st.Deployment()[pulumistate.ManifestField] = current.Deployment()[pulumistate.ManifestField]
	return nil
}

// ResetState replaces the stack's state, if it has one, with an empty state.
func (s *Stack) ResetState(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.workDir, nil, "stack", "rm", "--force", "--yes", "--preserve-config", "--stack",
		s.reference)
	if err != nil && !errors.Is(err, ErrNoStack) {
		return err
	}
	if err := s.CopyFiles(); err != nil {
		return err
	}
	return s.create(ctx)
}

// ExportWithSecrets returns the stack's state as JSON, with its secrets decrypted.
func (s *Stack) ExportWithSecrets(ctx context.Context) ([]byte, error) {
	text, err := s.pulumi(ctx, s.root, nil, "stack", "export", "--show-secrets", "--stack", s.reference)
	if err != nil {
		return nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	return text, nil
}
