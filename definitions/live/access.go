package live

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"warren/definitions"
)

// AccessPlan is the part of a run that takes access away.
type AccessPlan struct {
	// Revocations contains the removals of users and permissions, which need no pruning.
	Revocations []definitions.Change
	// restrictions contains the changes of passwords, and the changes that narrow what a user may do.
	restrictions []definitions.Change
	// Adopted lists the users and permissions that already match the files, but are not yet recorded as coming
	// from them.
	Adopted []definitions.ID
	// extra contains the definitions that were declared from files that the stack does not list, and that the
	// run leaves alone. They have not left the stack's files, so they are not reported as such.
	extra map[definitions.ID]bool
	// Record is the cluster's record after the changes, with the connections to close. IsRecorded is true if
	// the cluster already has that record.
	Record     definitions.AccessRecord
	IsRecorded bool
	// ClosedByRabbitMQ lists the further connections that RabbitMQ closes since 4.3.9 and 4.4.2, because a
	// permission changes without allowing less. Warren leaves them open on older releases.
	ClosedByRabbitMQ []definitions.Connections
}

// PlanAccess determines the access that a plan takes away. It returns an error if the plan would make a
// password valid again that has been replaced. It changes nothing.
func (s *State) PlanAccess(
	desired *definitions.Application, plan definitions.Plan, options Options,
) (AccessPlan, error) {
	outputs := s.Outputs()
	var access AccessPlan
	switch {
	case options.Prune:
		access.Revocations = plan.Revocations(s.Actual, s.reservedUsers())
	case options.WholeStack, len(options.Files) > 0 && options.checkWholeStack(outputs) == nil:
		access.Revocations = plan.Revocations(s.Actual, append(s.reservedUsers(), s.access.ExtraUsers...))
	}

	stackFiles := absolutePaths(StackFiles(outputs))
	isExtraFile := func(file string) bool {
		return !options.WholeStack && file != "" && !slices.Contains(stackFiles, absolutePath(file))
	}
	change := definitions.AccessChange{
		Desired: desired, Actual: s.Actual, Owned: s.Owned, Passwords: options.Passwords,
		Changes:  append(plan.WithVerb(definitions.Create, definitions.Update), access.Revocations...),
		Settings: options.PasswordSettings, Generated: options.GeneratedPassword,
		Key: outputs.Owner, Stack: outputs.QualifiedStack(),
		IsExtra: func(item definitions.Item) bool {
			// The users of a restore or a migration are marked too, because a deployment would remove them.
			return isExtraFile(item.Position.File) && (len(options.Files) > 0 || item.Kind == definitions.User)
		},
	}
	if !options.RestoreUsers {
		for _, restore := range plan.WithVerb(definitions.Restore) {
			change.Kept = append(change.Kept, restore.Name)
		}
	}
	var err error
	access.Record, err = s.access.After(change)
	access.restrictions = s.restrictionsIn(plan, options.RestoreUsers)
	access.ClosedByRabbitMQ = access.Record.FurtherClosedBy(
		slices.Concat(change.Changes, s.grantsBefore(plan, options)), s.Actual)

	// A run that has such a file can tell which items have left it.
	if !options.Prune && !slices.ContainsFunc(options.Files, isExtraFile) {
		access.extra = s.access.Extra()
		for _, revocation := range access.Revocations {
			delete(access.extra, revocation.ID)
		}
	}

	access.IsRecorded = s.hasAccessRecord(access.Record)
	for _, id := range plan.Present {
		if !s.Owned.WasDeclared(id) && (id.Kind == definitions.User || id.Kind == definitions.Permission) {
			access.Adopted = append(access.Adopted, id)
		}
	}
	return access, err
}

// grantsBefore returns the changes that [State.GrantAdministrator] makes before a deployment applies a plan.
// It takes the administrator's name from the options, because a preview logs in as another user.
func (s *State) grantsBefore(plan definitions.Plan, options Options) (grants []definitions.Change) {
	for _, setting := range options.PasswordSettings {
		if setting.User != "" && len(plan.Changes) > 0 {
			grants = append(grants, createChangesFor(s.missingGrants(setting.User))...)
		}
	}
	return grants
}

// restrictionsIn returns the changes of a plan that replace a password, or narrow what a user may do.
func (s *State) restrictionsIn(plan definitions.Plan, restoreUsers bool) []definitions.Change {
	changes := plan.WithVerb(definitions.Create, definitions.Update)
	if restoreUsers {
		changes = plan.WithVerb(definitions.Create, definitions.Update, definitions.Restore)
	}
	// The changes of one user stay together, because each request for a user sets its password and its tags.
	restricted := map[definitions.ID]bool{}
	for _, change := range changes {
		_, restricts := change.Restricts(s.Actual)
		if restricts || definitions.IncludesPassword(change.Differences) {
			restricted[change.ID] = true
		}
	}
	return slices.DeleteFunc(changes, func(c definitions.Change) bool { return !restricted[c.ID] })
}

// OtherChanges returns the plan without the changes that take access away.
func (a AccessPlan) OtherChanges(plan definitions.Plan) definitions.Plan {
	type key struct {
		definitions.ID
		definitions.Verb
	}
	isAccess := map[key]bool{}
	for _, change := range slices.Concat(a.restrictions, a.Revocations) {
		isAccess[key{change.ID, change.Verb}] = true
	}
	plan.Changes = slices.DeleteFunc(slices.Clone(plan.Changes),
		func(c definitions.Change) bool { return isAccess[key{c.ID, c.Verb}] })
	return plan
}

// IsExtra reports whether a change only stands for a definition that was declared from a file that the stack
// does not list.
func (a AccessPlan) IsExtra(change definitions.Change) bool {
	return change.Verb == definitions.Remove && a.extra[change.ID]
}

// takeAccessAway applies the restrictions and the revocations, and closes the connections that they affect.
func (r *applier) takeAccessAway(ctx context.Context) error {
	if err := r.claim(ctx, r.access.restrictions); err != nil {
		return err
	}
	if err := r.declareAll(ctx, r.access.restrictions); err != nil {
		return err
	}
	// A topic permission restricts a permission, so it is removed after it.
	for _, kind := range slices.Backward(definitions.Kinds) {
		batch := slices.DeleteFunc(slices.Clone(r.access.Revocations),
			func(c definitions.Change) bool { return c.Kind != kind })
		err := r.applyConcurrently(ctx, batch, func(ctx context.Context, change definitions.Change) error {
			return r.remove(ctx, change, nil)
		})
		if err != nil {
			return err
		}
	}
	// Record the new passwords right away. Otherwise a later run would assume that they were changed outside
	// Warren.
	if err := r.recordResults(ctx); err != nil {
		return err
	}
	return r.state.disconnect(ctx)
}

// disconnect closes the connections in the cluster's record, and then removes them from the record.
func (s *State) disconnect(ctx context.Context) error {
	for _, connections := range s.access.Disconnect {
		if err := s.closeConnections(ctx, connections); err != nil {
			return fmt.Errorf("%s may still have their old access, until you run the command again: %w",
				connections, err)
		}
	}
	record := s.access
	record.Disconnect = nil
	return s.saveAccess(ctx, record)
}

// closeConnections uses only requests that RabbitMQ answers from its connection tracking. Its statistics
// omit the connections that were opened in the last few seconds.
func (s *State) closeConnections(ctx context.Context, selected definitions.Connections) error {
	var open []struct{ Name, VHost string }
	if err := s.Get(ctx, Path("connections", "username", selected.User), &open); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for _, connection := range open {
		if selected.VHost == "" || connection.VHost == selected.VHost {
			group.Go(func() error {
				return s.Delete(ctx, Path("connections", connection.Name)+"?disable_stats=true")
			})
		}
	}
	return group.Wait()
}

func (s *State) hasAccessRecord(record definitions.AccessRecord) bool {
	return definitions.Canonical(record) == definitions.Canonical(s.access)
}

// saveAccess stores the record in the cluster if it has changed.
func (s *State) saveAccess(ctx context.Context, record definitions.AccessRecord) error {
	if s.hasAccessRecord(record) {
		return nil
	}
	if err := s.saveRecord(ctx, definitions.AccessParameter, record); err != nil {
		return fmt.Errorf("recording the changes of access: %w", err)
	}
	s.access = record
	return nil
}
