package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"warren/infra/pulumistate"
)

// ProtectedError is returned by an attempt to destroy a protected stack.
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

// unprotect returns a [ProtectedError] if warren:protect is set and the stack is deployed. Otherwise it
// clears Pulumi's own protect flag, which the last deployment may have set on a resource, and returns the
// resulting Pulumi state.
func (s *Stack) unprotect(ctx context.Context, st pulumistate.State) (pulumistate.State, error) {
	if s.settings.Protected() && (len(st.OfType(pulumistate.VolumeType)) > 0 || st.LastDeployment().Deployed) {
		return nil, &ProtectedError{s.name, "all its messages"}
	}
	resources := st.Resources()
	i := slices.IndexFunc(resources, func(r pulumistate.Object) bool { return r["protect"] == true })
	if i < 0 {
		return st, nil
	}
	urn := resources[i].Text("urn")
	_, err := s.pulumi(ctx, s.workDir, nil, "state", "unprotect", "--yes", "--stack", s.reference, urn)
	if err != nil {
		return nil, fmt.Errorf("removing the protection from stack %s: %w", s.name, err)
	}
	return s.ExportState(ctx)
}

// disruptions describes the previewed steps that disconnect clients or delete a node's data.
func (p previewResult) disruptions() (steps []string) {
	for _, change := range p.resourceChanges() {
		if change.isDisruptive() {
			steps = append(steps, fmt.Sprintf("%s the %s %s", change.Action, change.Type, change.Name))
		}
	}
	return steps
}

// refuseDisruptions returns an error if the deployment would disrupt the stack. It is used when the
// operator cannot be asked for confirmation.
func (s *Stack) refuseDisruptions(ctx context.Context) error {
	p, err := s.previewSilently(ctx)
	if err != nil {
		return err
	}
	steps := p.disruptions()
	if len(steps) == 0 {
		return nil
	}
	return fmt.Errorf("stack %s is protected (warren:protect), and this deployment would\n  %s\n%sNothing was "+
		"changed. Run this in a terminal, or confirm with `warren up --stack %[1]s --yes`", s.reference,
		strings.Join(steps, "\n  "), p.diagnostics())
}
