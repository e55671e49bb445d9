package live

import (
	"context"
	"fmt"
	"maps"

	"warren/definitions"
)

// claim adds the definitions that are about to be declared to the cluster's record of owned definitions.
// Without this, a run that is killed would leave definitions that no later run removes.
func (r *applier) claim(ctx context.Context, changes []definitions.Change) error {
	owned := definitions.Owned{}
	maps.Copy(owned, r.state.Owned)
	for _, change := range changes {
		owned.Claim(change.ID)
	}
	return r.state.saveOwned(ctx, owned)
}

// recordResults updates the cluster's record with the changes applied so far. It gives up the claims of the
// definitions that certainly have not been declared, because someone else may own or create them.
func (r *applier) recordResults(ctx context.Context) error {
	owned := definitions.Owned{}
	maps.Copy(owned, r.ownedBefore)
	for id := range r.uncertain.Range {
		owned.Claim(id.(definitions.ID))
	}
	for _, result := range r.results {
		switch result.Outcome {
		case Created, Updated:
			// Keep the recorded fingerprint of a password that has not been set. If the current hash were recorded
			// instead, a password that was changed outside Warren would no longer be detected.
			if !owned.WasDeclared(result.ID) || definitions.IncludesPassword(result.Differences) {
				owned.Add(result.ID, r.hashes)
			}
		case Removed:
			delete(owned, result.ID)
		}
	}
	return r.state.saveOwned(ctx, owned)
}

// recordPlan updates the cluster's record after a plan has been applied.
func (r *applier) recordPlan(ctx context.Context, plan definitions.Plan, skipped []definitions.Change) error {
	for _, user := range r.state.Actual.OfKind(definitions.User) {
		if _, changed := r.hashes[user.Name]; !changed {
			r.hashes[user.Name] = user.Text(definitions.KeyPasswordHash)
		}
	}
	return r.state.saveOwned(ctx, r.ownedBefore.AfterPlan(plan, skipped, r.hashes))
}

// saveOwned stores the record of owned definitions in the cluster if it has changed. It does so even if ctx
// has been canceled, because the changes that were applied before the cancellation must be recorded.
func (s *State) saveOwned(ctx context.Context, owned definitions.Owned) error {
	if maps.Equal(owned, s.Owned) {
		return nil
	}
	if err := s.saveRecord(context.WithoutCancel(ctx), definitions.OwnersParameter, owned); err != nil {
		return fmt.Errorf("recording the definitions that Warren manages: %w", err)
	}
	s.Owned = owned
	return nil
}

// saveRecord stores a record in the global parameter with the given name.
func (s *State) saveRecord(ctx context.Context, name string, record any) error {
	item := definitions.NewItem(definitions.GlobalParameter, map[string]any{"name": name, "value": record})
	return s.send(ctx, declareRequests(item, s.Actual, "", "")...)
}
