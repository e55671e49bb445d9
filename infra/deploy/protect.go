package deploy

import (
	"context"
	"fmt"
	"slices"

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

// deployProtected shows what the deployment of a protected stack would change, and deploys it if the operator
// agrees. If the operator cannot be asked, it refuses a deployment that would disrupt the stack.
func (s *Stack) deployProtected(ctx context.Context) error {
	if s.opts.Confirm != nil && len(s.opts.PulumiFlags) > 0 {
		return s.runOperation(ctx, "up") // Pulumi shows its own preview, and asks for confirmation.
	}
	summary, err := s.showSummary(ctx)
	if err != nil {
		return err
	}
	switch {
	case s.opts.Confirm != nil && summary.HasChanges:
		text := fmt.Sprintf("Stack %s is protected.", s.name)
		if !summary.DisconnectsClients {
			text += " No running node or load balancer will restart."
		}
		if err := s.opts.Confirm(text); err != nil {
			return err
		}
	case slices.ContainsFunc(summary.Resources, ResourceChange.isDisruptive):
		return fmt.Errorf("stack %s is protected (warren:protect), and this deployment would restart or remove a "+
			"node or a load balancer. Nothing was changed. Run this in a terminal, or confirm with `warren up "+
			"--stack %[1]s --yes`", s.reference)
	}
	return s.deploy(ctx, &summary)
}
