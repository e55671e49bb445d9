package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/internal/parallel"
	"warren/internal/project"
	"warren/internal/release"
	"warren/topology"
)

// ProtectedError is returned by an attempt to delete a protected stack.
type ProtectedError struct {
	// Stack is the name of the stack.
	Stack string
	// AtStake describes what would be lost. A caller that can count the messages may replace it with a more
	// precise description.
	AtStake string
}

func (e *ProtectedError) Error() string {
	return fmt.Sprintf("stack %s is protected, and nothing was deleted. To delete it with %s, write "+
		"`warren:protect: false` into Pulumi.%[1]s.yaml, and run the same command again", e.Stack, e.AtStake)
}

// ConfirmDown returns an error unless it is certain that this is the stack to delete. named reports whether
// the user named the stack. A default is not enough if the project has other stacks, because the selection
// may have been made long ago, or in another terminal. ConfirmDown then calls ask, or refuses if ask is nil.
func (s *Stack) ConfirmDown(ctx context.Context, named bool, ask func(text string) error) error {
	if named {
		return nil
	}
	others, err := s.otherStacks(ctx)
	if err != nil {
		return err
	}
	if len(others) == 0 {
		return nil
	}
	if ask == nil {
		return fmt.Errorf("nothing was deleted, because the project has several stacks. To delete the current "+
			"stack, %s, with all its messages, run `warren down --stack %[1]s`, or in a clone "+
			"`make down STACK=%[1]s`", s.reference)
	}
	return ask(fmt.Sprintf("This deletes stack %s with all its messages.", s.reference))
}

// Down deletes an unprotected stack from its engines and from Pulumi, but keeps the stack file. Objects on
// unreachable hosts are left in place, and Down prints the commands that remove them.
//
// It does not run `pulumi destroy`, which removes one layer of resources after the other, and needs a state
// that is intact and hosts that all respond.
func (s *Stack) Down(ctx context.Context) error {
	switch err := s.deleteStack(ctx); {
	case errors.Is(err, ErrNoStack):
		if err := s.confirmAbsent(ctx); err != nil {
			return err
		}
	case err != nil:
		return err
	}
	if err := s.deleteDirectories(ctx); err != nil {
		return err
	}
	return os.RemoveAll(s.workDir)
}

// deleteStack removes the stack's Docker objects, and then its state. It returns ErrNoStack if the stack does
// not exist.
func (s *Stack) deleteStack(ctx context.Context) error {
	if err := s.CheckDockerContext(); err != nil {
		return err
	}
	if err := s.CopyFiles(); err != nil {
		return err
	}
	if err := s.RemoveStaleLocks(ctx); err != nil {
		return err
	}
	st, err := s.ExportState(ctx)
	if err != nil {
		return err
	}
	if err := s.checkDeletable(ctx, st); err != nil {
		return err
	}
	hosts, unreachable, err := s.hostsToClear(ctx, st)
	if err != nil {
		return err
	}
	// RemoveStaleLocks only sees the locks of a file backend. Any backend refuses an import during another run.
	if _, isFileBackend := project.BackendDir(s.backend); !isFileBackend {
		if err := s.ImportState(ctx, st); err != nil {
			return err
		}
	}
	if err := s.recordDirectories(st); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}

	// The rest takes a moment, and an interruption would leave a state that describes nothing.
	ctx = context.WithoutCancel(ctx)
	s.progress.Printf("Deleting the containers, volumes and networks of stack %s.", s.name)
	err = parallel.All(hosts, func(host topology.Host) error {
		if err := st.RemoveObjects(ctx, s.name, host); err != nil {
			return fmt.Errorf("deleting stack %s%s: %w", s.name, preflight.OnHost(host.Name), err)
		}
		return nil
	})
	if err != nil {
		// A container can have been attached since the check, and Docker's error would not name it.
		return errors.Join(err, s.checkNetworksUnused(ctx, st), s.adviceToResume())
	}
	if _, err := s.pulumi(ctx, s.workDir, nil, "stack", "rm", "--yes", s.reference, "--force"); err != nil {
		return errors.Join(err, s.adviceToResume())
	}
	s.reportDeletion(ctx)
	fmt.Fprint(s.opts.Stderr, removalAdvice(unreachable, st.Resources()))
	return nil
}

// checkDeletable returns an error if the stack is protected or in use, or if st is not the state of the
// cluster on the engines.
func (s *Stack) checkDeletable(ctx context.Context, st pulumistate.State) error {
	last := st.LastDeployment()
	if err := release.Check(s.name, last.Version); err != nil {
		return err
	}
	if err := s.checkMachine(ctx, st, "down"); err != nil {
		return err
	}
	if !st.HasCluster() {
		// Deleting an empty stack of the same name must not look as if the cluster had been deleted.
		if _, err := s.checkNoOtherState(ctx, last.Owner); err != nil {
			return err
		}
	}
	if s.settings.Protected() && (len(st.OfType(pulumistate.VolumeType)) > 0 || last.Deployed) {
		return &ProtectedError{s.name, "all its messages"}
	}
	return s.checkNetworksUnused(ctx, st)
}

// hostsToClear returns the hosts on which the stack can have objects, and the names of those that it has to
// leave out because they do not respond.
func (s *Stack) hostsToClear(
	ctx context.Context, st pulumistate.State,
) (hosts []topology.Host, unreachable []string, err error) {
	last := st.LastDeployment()
	if len(last.Hosts) == 0 {
		if last.Owner == "" && !st.HasCluster() {
			return nil, nil, nil // No deployment has got as far as creating an object.
		}
		address, err := s.engineAddress(ctx)
		return []topology.Host{{Engine: address}}, nil, err
	}
	unreachable = preflight.Unreachable(ctx, last.Hosts)
	if len(unreachable) == len(last.Hosts) {
		return nil, nil, fmt.Errorf("no host of stack %s answers, so nothing can be removed: check the network to "+
			"host %s", s.name, strings.Join(unreachable, " and host "))
	}
	isUnreachable := func(host topology.Host) bool { return slices.Contains(unreachable, host.Name) }
	return slices.DeleteFunc(last.Hosts, isUnreachable), unreachable, nil
}

// adviceToResume says how to finish a deletion that has begun to remove objects.
func (s *Stack) adviceToResume() error {
	return fmt.Errorf("stack %s is partly deleted: to finish, run `warren down --stack %s --lost`", s.name,
		s.reference)
}

// reportDeletion says that the stack is deleted, and what remains of it.
func (s *Stack) reportDeletion(ctx context.Context) {
	s.progress.Printf("Stack %s is deleted. Its file %s was kept.", s.name, project.StackFile(s.name))
	// The selection is kept, because a repeated `warren down` would otherwise go on to another stack.
	isSelected := s.name != project.FallbackStack && project.DefaultStack(ctx, s.root) == s.reference
	if isSelected && len(project.Stacks(s.root)) > 1 {
		s.progress.Printf("Commands without --stack still use stack %s, and `warren up` would create it again. "+
			"To use another stack, run `warren pulumi stack select NAME`.", s.name)
	}
}
