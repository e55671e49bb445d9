package preflight

import (
	"context"
	"fmt"
	"slices"

	cerrdefs "github.com/containerd/errdefs"

	"warren/internal/engine"
	"warren/topology"
)

// CancelReconcile kills the reconcile job of an earlier deployment that was interrupted. Otherwise it might
// remove nodes that this deployment adds.
//
// It also kills the resident containers that stacks once had instead of jobs, and that Pulumi deletes only at
// the end. They would act beside the jobs, and one that is stopped tells the nodes that the stack is being
// destroyed.
func (f *LiveState) CancelReconcile(ctx context.Context, docker engine.Group) error {
	roles := []string{topology.RoleReconcileJob, "formation", "membership"}
	for at, c := range f.Containers {
		if !c.Running || !slices.Contains(roles, c.Role) {
			continue
		}
		err := docker.On(at.Host).Kill(ctx, c.ID, "KILL")
		if err != nil && !cerrdefs.IsNotFound(err) && !cerrdefs.IsConflict(err) { // it does not run any more
			return fmt.Errorf("end %s of an earlier deployment: %w", at.Name, err)
		}
	}
	return nil
}
