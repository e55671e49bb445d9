package deploy

import (
	"context"
	"fmt"
	"slices"
)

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
