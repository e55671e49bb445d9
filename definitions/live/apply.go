package live

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/definitions"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/topology"
)

// concurrency is the maximum number of changes that are applied at the same time.
const concurrency = 8

// sequentialKinds are the kinds of definitions whose changes are applied one at a time.
var sequentialKinds = []definitions.Kind{
	// RabbitMQ re-evaluates all queues for every policy change. Applying several policies at once took 30 s
	// with 1,000 queues, and left some queues without their federation links.
	definitions.Policy, definitions.OperatorPolicy,
	// RabbitMQ starts and stops all shovels under one cluster-wide lock (see rabbit_shovel_locks.erl). A
	// request that finds the lock taken sleeps for up to 8 s before it tries again, so other requests can keep
	// overtaking it until it times out.
	definitions.Parameter,
}

// concurrencyFor returns how many of the changes, which are all of one kind, may be applied at the same time.
func concurrencyFor(changes []definitions.Change) int {
	switch {
	case len(changes) == 0, slices.Contains(sequentialKinds, changes[0].Kind):
		return 1
	case changes[0].Kind == definitions.Queue && changes[0].Verb == definitions.Create:
		// RabbitMQ gives the queues that are created together the same leader. This keeps the resulting
		// imbalance within a fifth of each of three nodes' shares.
		return min(concurrency, 1+len(changes)/15)
	default:
		return concurrency
	}
}

// progressInterval is the time between two reports of how many changes have been applied.
const progressInterval = 3 * time.Second

// Options controls what [State.Apply] does in addition to declaring missing definitions.
type Options struct {
	// Passwords contains the passwords of the users that have no password hash, by user name.
	Passwords map[string]string
	// PasswordSettings contains the stack's other passwords, which Apply records, but does not set.
	PasswordSettings []definitions.PasswordSetting
	// GeneratedPassword is [definitions.AccessChange.Generated].
	GeneratedPassword func(user string) string
	// Prune removes definitions that were declared earlier and are no longer in the files. It is refused
	// unless Files includes all of the stack's definitions, or WholeStack is set. In both of these cases,
	// users and permissions are removed even without Prune.
	Prune bool
	// Files contains the paths of the files that the desired definitions were read from.
	Files []string
	// WholeStack states that the desired definitions replace all that the stack declares, as in a deployment.
	WholeStack bool
	// AcceptLoss allows changes that discard messages: pruning a queue that is not empty, a length limit that
	// truncates a queue, and breaking a dead-letter or alternate route.
	AcceptLoss bool
	// RestoreUsers recreates users that were deleted outside Warren, and resets passwords that were changed
	// outside Warren.
	RestoreUsers bool
	// Validator validates new and changed definitions before they are applied. See [State.Validate].
	Validator Validator
	// Progress reports how many changes have been applied, if that takes long.
	Progress progress.Func
}

// Result reports what happened to one definition.
type Result struct {
	definitions.ID
	// Outcome is the action that was taken.
	Outcome Outcome `json:"outcome"`
	// Reason explains why the definition was skipped.
	Reason string `json:"reason,omitempty"`
	// Differences lists the properties that differed from the files.
	Differences []definitions.Difference `json:"differences,omitempty"`
}

// Outcome is the action that was taken for a definition.
type Outcome string

// These are the possible outcomes.
const (
	// Present means that the definition already matched the files.
	Present Outcome = "present"
	Created Outcome = "created"
	Updated Outcome = "updated"
	Removed Outcome = "removed"
	// Skipped means that the definition differs from the files but was left unchanged.
	Skipped Outcome = "skipped"
)

// CheckPasswords returns an error if the results of [State.Apply] show that the cluster does not accept one
// of the passwords. passwords contains the passwords from the stack outputs, by user name.
func CheckPasswords(results []Result, passwords map[string]string) error {
	var users []string
	for _, r := range results {
		_, inOutputs := passwords[r.Name]
		if inOutputs && r.Outcome == Skipped && r.Kind == definitions.User && len(r.Differences) > 0 {
			users = append(users, r.Name)
		}
	}
	if len(users) == 0 {
		return nil
	}
	return fmt.Errorf("the cluster does not accept the passwords in the stack outputs for %s, because these "+
		"users were changed or deleted outside Warren. Either run `warren declare --restore-users`, or set "+
		"their new passwords in warren:userPasswords", strings.Join(users, ", "))
}

// Apply brings the cluster in line with the desired definitions.
//
// Apply first takes access away, even if [State.Check] refuses the other changes: it changes passwords,
// narrows permissions, removes users and permissions, and closes the connections that had the old access. It
// changes nothing if [State.PlanAccess] fails.
//
// The cluster keeps a record of the definitions that are "owned", which means that they were declared from
// files and may be pruned later. A definition is in the record from before it is declared until after it has
// been removed. After an error, the results describe the changes that were applied before the error.
func (s *State) Apply(
	ctx context.Context, desired *definitions.Application, options Options,
) ([]Result, error) {
	if err := options.checkWholeStack(s.Outputs()); err != nil && options.Prune {
		return nil, err
	}
	plan := definitions.Diff(desired, s.Actual, s.Owned, options.Passwords)
	access, err := s.PlanAccess(desired, plan, options)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed:\n%w", err)
	}
	if len(plan.Changes) > 0 {
		if err := s.GrantAdministrator(ctx); err != nil {
			return nil, err
		}
	}
	if err := s.saveAccess(ctx, access.Record); err != nil {
		return nil, err
	}

	r := &applier{
		state: s, desired: desired, options: options, access: access, hashes: map[string]string{},
		ownedBefore: s.Owned,
	}
	r.schedule = newSchedule(s.Actual, desired, access.OtherChanges(plan), options.Prune)
	skipped, err := r.apply(ctx, plan)
	if err != nil {
		saveErr := r.recordResults(ctx)
		return r.results, errors.Join(err, saveErr)
	}
	return r.results, r.recordPlan(ctx, plan, skipped)
}

// apply applies a plan and returns the changes that it skipped.
func (r *applier) apply(
	ctx context.Context, plan definitions.Plan,
) (skipped []definitions.Change, err error) {
	if err := r.takeAccessAway(ctx); err != nil {
		return nil, err
	}
	changedAccess := len(r.results) > 0
	refuse := func(err error) error {
		if changedAccess {
			return fmt.Errorf("only passwords and permissions were changed:\n%w", err)
		}
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	if err := r.check(ctx, plan); err != nil {
		return nil, refuse(err)
	}
	if err := r.claim(ctx, slices.Concat(r.schedule.declarations...)); err != nil {
		return nil, refuse(err)
	}
	total := len(r.results) + len(r.schedule.changes())
	defer r.options.Progress.Every(progressInterval, func() string {
		if applied := int(r.applied.Load()); applied < total {
			return fmt.Sprintf("Applied %d of %d changes.", applied, total)
		}
		return "Waiting for the changes to take effect in the queues."
	})()
	for _, id := range plan.Present {
		r.results = append(r.results, Result{ID: id, Outcome: Present})
	}
	for _, group := range r.schedule.declarations {
		var batch []definitions.Change
		for _, change := range group {
			switch {
			case change.Verb == definitions.Restore && !r.options.RestoreUsers, r.needsDeletedUser(change):
				r.skip(change)
				skipped = append(skipped, change)
			default:
				batch = append(batch, change)
			}
		}
		if err := r.declareAll(ctx, batch); err != nil {
			rejected, _ := errors.AsType[*rabbitmq.StatusError](err)
			if rejected != nil && rejected.Code == http.StatusBadRequest && r.isOneRequest(plan) {
				return nil, refuse(topology.Problems{rejection(batch[0].Want, rejected.Reason)})
			}
			return nil, err
		}
	}
	if !r.options.Prune {
		isWholeStack := r.options.IsWholeStack(r.state.Outputs())
		for _, change := range r.access.OtherChanges(plan).WithVerb(definitions.Remove) {
			// Without the whole stack, the item may well be in another of the stack's files.
			if isWholeStack && !r.access.IsExtra(change) {
				r.skip(change)
			}
			skipped = append(skipped, change)
		}
	}
	if err := r.removeAll(ctx); err != nil {
		return nil, err
	}
	return skipped, nil
}

// check returns an error if the plan must be refused, or if RabbitMQ rejects a part of it.
func (r *applier) check(ctx context.Context, plan definitions.Plan) error {
	if err := r.state.check(ctx, plan, r.schedule, r.options); err != nil {
		return err
	}
	if r.isOneRequest(plan) {
		return nil
	}
	if err := r.state.Validate(ctx, r.options.Validator, plan.ItemsToDeclare(), r.desired); err != nil {
		return err
	}
	if r.options.AcceptLoss {
		return nil
	}
	// The queues may have grown during the validation.
	return r.state.checkTruncation(ctx, r.schedule.truncation.Limits)
}

// isOneRequest reports whether the plan declares everything with a single request. It then needs no
// validation, because nothing has been changed if the cluster rejects that request.
func (r *applier) isOneRequest(plan definitions.Plan) bool {
	items := plan.ItemsToDeclare()
	return len(items) == 1 && len(r.schedule.truncation.Interim) == 0 &&
		len(declareRequests(items[0], r.state.Actual, "", "")) == 1
}

// createChangesFor returns a Create change for each item.
func createChangesFor(items []definitions.Item) (changes []definitions.Change) {
	for _, item := range items {
		changes = append(changes, definitions.Change{ID: item.ID, Verb: definitions.Create, Want: item})
	}
	return changes
}

func desiredItem(change definitions.Change) definitions.Item { return change.Want }

func isRemoval(change definitions.Change) bool { return change.Verb == definitions.Remove }

// GrantAdministrator gives the administrator full permissions in every virtual host. Without them, RabbitMQ
// rejects all changes in that virtual host. RabbitMQ grants permissions only to the user that creates a
// virtual host, which may have been a different administrator.
func (s *State) GrantAdministrator(ctx context.Context) error {
	administrator := s.cluster.Outputs().Username
	for _, grant := range s.missingGrants(administrator) {
		if err := s.send(ctx, declareRequests(grant, s.Actual, "", "")...); err != nil {
			return fmt.Errorf("granting %s permissions in vhost %s: %w", administrator, grant.VHost, err)
		}
	}
	return nil
}

// missingGrants returns a full permission for each virtual host in which a user does not have one.
func (s *State) missingGrants(user string) (grants []definitions.Item) {
	for _, vhost := range s.Actual.OfKind(definitions.VHost) {
		grant := definitions.NewItem(definitions.Permission,
			map[string]any{"user": user, "vhost": vhost.Name, "configure": ".*", "write": ".*", "read": ".*"})
		if existing, _ := s.Actual.Find(grant.ID); !maps.Equal(requestBody(existing), requestBody(grant)) {
			grants = append(grants, grant)
		}
	}
	return grants
}

// Check returns an error that lists every reason why the plan for the desired definitions cannot be applied
// completely, or would lose messages. [State.Apply] makes the same check. It changes nothing.
func (s *State) Check(
	ctx context.Context, desired *definitions.Application, plan definitions.Plan, options Options,
) error {
	_, accessErr := s.PlanAccess(desired, plan, options)
	return errors.Join(accessErr,
		s.check(ctx, plan, newSchedule(s.Actual, desired, plan, options.Prune), options))
}

func (s *State) check(ctx context.Context, plan definitions.Plan, schedule schedule, options Options) error {
	var refusals []error
	for _, change := range plan.WithVerb(definitions.Refuse) {
		refusals = append(refusals, &UnchangeableError{change, s.cluster.Outputs().QualifiedStack()})
	}
	for _, change := range plan.Changes {
		createsUser := change.Kind == definitions.User &&
			(change.Verb == definitions.Create || change.Verb == definitions.Restore && options.RestoreUsers)
		_, hasHash := change.Want.PasswordHash()
		if !createsUser || hasHash {
			continue
		}
		if options.Passwords[change.Name] == "" {
			refusals = append(refusals, errNoPassword(change.Name, s.cluster.Outputs().QualifiedStack()))
		}
	}
	removals := slices.Concat(schedule.removals...)
	removing := idsOf(plan.WithVerb(definitions.Remove))
	refusals = append(refusals, s.checkRemovals(ctx, removals, removing, options.AcceptLoss))
	if !options.AcceptLoss {
		refusals = append(refusals, s.checkTruncation(ctx, schedule.truncation.Limits))
		refusals = append(refusals, checkRoutes(schedule.routes))
	}
	return errors.Join(refusals...)
}

// UnchangeableError reports that an existing exchange or queue differs from the files in properties that
// RabbitMQ cannot change.
type UnchangeableError struct {
	Change definitions.Change
	// Stack is the name of the stack.
	Stack string
}

func (e *UnchangeableError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s already exists, and RabbitMQ cannot change these properties:",
		e.Change.Want.Position,
		e.Change.ID)
	for _, d := range e.Change.Differences {
		fmt.Fprintf(&b, "\n    %s is %s, but the file specifies %s", d.Property, d.Found, d.Want)
	}
	if e.Change.Kind == definitions.Exchange {
		b.WriteString("\n  Declare an exchange with another name and the same bindings, move the publishers to " +
			"it, and remove this one.")
		return b.String()
	}
	b.WriteString("\n  Either delete the queue once it is empty and unused, and then declare it again,")
	if e.existingIsStream() {
		b.WriteString("\n  or declare a stream with another name, and let the consumers finish reading this one.")
		return b.String()
	}
	other := e.Change.Name + "-2"
	fmt.Fprintf(&b, "\n  or rename it to %s in the file, including in its bindings, and move the messages "+
		"before you declare it again:", other)
	command := []string{"warren", "move-queue", "--vhost", e.Change.VHost, "--stack", e.Stack}
	b.WriteString("\n    " + terminal.ShellJoin(append(command, terminal.Operands(e.Change.Name, other)...)...))
	return b.String()
}

// existingIsStream reports whether the existing queue is a stream.
func (e *UnchangeableError) existingIsStream() bool {
	for _, d := range e.Change.Differences {
		if d.Property == topology.QueueTypeArgument {
			return d.Found == definitions.Canonical(topology.StreamQueue)
		}
	}
	return e.Change.Want.QueueType() == topology.StreamQueue
}

// applier holds the state of one call to Apply, Declare or Remove.
type applier struct {
	state    *State
	desired  *definitions.Application
	options  Options
	access   AccessPlan
	schedule schedule
	results  []Result
	// hashes contains the current password hashes, by user name.
	hashes map[string]string
	// deletedUsers lists the users that were deleted outside Warren and have not been restored.
	deletedUsers []string
	// ownedBefore is the cluster's record of owned definitions as the run has found it.
	ownedBefore definitions.Owned
	// uncertain has the IDs of the definitions whose declaration has failed, but may have taken effect.
	uncertain sync.Map
	// applied counts the changes that have been made.
	applied atomic.Int64
}

// changesPassword reports whether a change updates the password of an existing user.
func changesPassword(change definitions.Change) bool {
	return change.Kind == definitions.User && change.Verb == definitions.Update &&
		definitions.IncludesPassword(change.Differences)
}

// needsDeletedUser reports whether a change depends on a user that was deleted and is not being restored.
func (r *applier) needsDeletedUser(change definitions.Change) bool {
	return slices.Contains(r.deletedUsers, change.Want.User())
}

// skip records that a change was not applied, and why.
func (r *applier) skip(change definitions.Change) {
	reason := "no longer in the definitions files: use --prune to remove it"
	switch {
	case change.Verb == definitions.Restore &&
		slices.ContainsFunc(change.Differences, func(d definitions.Difference) bool {
			return d.Property == "user" // The user itself is missing, not just its password.
		}):
		r.deletedUsers = append(r.deletedUsers, change.Name)
		reason = "deleted outside Warren: use --restore-users to recreate it"
	case change.Verb == definitions.Restore:
		reason = "its password was changed outside Warren: use --restore-users to reset it"
	case change.Verb != definitions.Remove:
		reason = "its user was deleted: use --restore-users to recreate both"
	}
	r.results = append(r.results,
		Result{ID: change.ID, Outcome: Skipped, Reason: reason, Differences: change.Differences})
}

// declareAll applies changes that do not depend on each other.
func (r *applier) declareAll(ctx context.Context, changes []definitions.Change) error {
	requests := map[definitions.ID][]request{}
	for _, change := range changes {
		hash, algorithm := r.passwordHash(change)
		requests[change.ID] = declareRequests(change.Want, r.state.Actual, hash, algorithm)
	}
	return r.applyConcurrently(ctx, changes, func(ctx context.Context, change definitions.Change) error {
		err := r.declareInterim(ctx, change.ID)
		if err == nil {
			err = r.state.send(ctx, requests[change.ID]...)
		}
		if err == nil {
			return nil
		}

		isOneRequest := len(requests[change.ID])+len(r.schedule.truncation.Interim[change.ID]) == 1
		if !isOneRequest || !wasRejected(err) {
			r.uncertain.Store(change.ID, true)
		}
		var statusErr *rabbitmq.StatusError
		if errors.As(err, &statusErr) {
			// The reason may quote a URI that contains a password.
			statusErr.Reason = r.desired.Redact(statusErr.Reason)
		}
		if change.Kind == definitions.Queue {
			cleanupErr := r.state.deleteIncomplete(ctx, change.ID, err)
			err = errors.Join(err, cleanupErr)
		}
		if position := change.Want.Position; position.Line > 0 {
			return fmt.Errorf("declaring %s (%s): %w", change.ID, position, err)
		}
		return fmt.Errorf("declaring %s: %w", change.ID, err)
	})
}

// overflowDelay is the time that classic queues are given to apply a new overflow setting before they get
// a length limit.
const overflowDelay = 5 * time.Second

// declareInterim declares the versions of a policy that must precede its change. See
// [definitions.Truncation].
func (r *applier) declareInterim(ctx context.Context, policy definitions.ID) error {
	for _, version := range r.schedule.truncation.Interim[policy] {
		if err := r.state.send(ctx, declareRequests(version, r.state.Actual, "", "")...); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, overflowDelay); err != nil {
			return err
		}
	}
	return nil
}

// removeAll applies the removals of the schedule.
func (r *applier) removeAll(ctx context.Context) error {
	removals := slices.Concat(r.schedule.removals...)
	removing := idsOf(removals)
	remove := func(ctx context.Context, change definitions.Change) error {
		return r.remove(ctx, change, removing)
	}
	hasCounted := false
	for _, batch := range r.schedule.removals {
		if batch[0].Kind == definitions.Queue && !hasCounted {
			if err := r.state.checkStillUnused(ctx, removals, r.options.AcceptLoss); err != nil {
				return err
			}
			hasCounted = true
		}
		if err := r.applyConcurrently(ctx, batch, remove); err != nil {
			return err
		}
	}
	return nil
}

// remove applies one removal. removing contains all definitions that are being removed with it.
func (r *applier) remove(
	ctx context.Context, change definitions.Change, removing map[definitions.ID]bool,
) error {
	existing, _ := r.state.Actual.Find(change.ID)
	err := r.declareInterim(ctx, change.ID)
	if err == nil {
		err = r.state.remove(ctx, existing, removing, r.options.AcceptLoss)
	}
	if err != nil {
		return fmt.Errorf("removing %s: %w", change.ID, err)
	}
	return nil
}

// applyConcurrently calls apply for each change, and starts no further calls after a failure. It records
// the results of the successful changes in their original order.
func (r *applier) applyConcurrently(
	ctx context.Context, changes []definitions.Change, apply func(context.Context, definitions.Change) error,
) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrencyFor(changes))
	applied := make([]bool, len(changes))
	for i, change := range changes {
		group.Go(func() error {
			if groupCtx.Err() != nil {
				return context.Cause(groupCtx) // Another change failed before this one started.
			}
			err := apply(groupCtx, change)
			if err == nil {
				applied[i] = true
				r.applied.Add(1)
			}
			return err
		})
	}
	err := group.Wait()
	for i, change := range changes {
		if applied[i] {
			r.results = append(r.results,
				Result{ID: change.ID, Outcome: outcomeOf(change.Verb), Differences: change.Differences})
		}
	}
	return err
}

// outcomeOf returns the outcome of a successful change with the given verb.
func outcomeOf(verb definitions.Verb) Outcome {
	switch verb {
	case definitions.Create:
		return Created
	case definitions.Remove:
		return Removed
	}
	return Updated
}

func idsOf(changes []definitions.Change) map[definitions.ID]bool {
	ids := map[definitions.ID]bool{}
	for _, change := range changes {
		ids[change.ID] = true
	}
	return ids
}

// passwordHash returns the password hash and the hashing algorithm that a user should have. It uses the
// hash from the file, or else hashes the stack's password for the user. If the change does not affect the
// password, it returns the user's current hash.
func (r *applier) passwordHash(change definitions.Change) (hash, algorithm string) {
	if change.Kind != definitions.User {
		return "", ""
	}
	existing, _ := r.state.Actual.Find(change.ID)
	hash = existing.Text(definitions.KeyPasswordHash)
	algorithm = existing.Text(definitions.KeyHashingAlgorithm)
	fileHash, hasFileHash := change.Want.PasswordHash()
	password, hasPassword := r.options.Passwords[change.Name]
	switch {
	case change.Verb == definitions.Update && !changesPassword(change):
		// The password may have been changed outside Warren. Updating other properties must not revert it.
	case hasFileHash:
		hash = fileHash
		algorithm = change.Want.Text(definitions.KeyHashingAlgorithm)
	case hasPassword:
		hash = definitions.HashPassword(password)
		algorithm = definitions.HashingAlgorithms[0]
	}
	r.hashes[change.Name] = hash
	return hash, algorithm
}

// Restore declares exported definitions in a cluster that has no other definitions. Users get the passwords
// that the stack has for them, or else random passwords.
func (s *State) Restore(ctx context.Context, app *definitions.Application, v Validator) ([]Result, error) {
	if existing := s.ForeignDefinitions(app); len(existing) > 0 {
		return nil, fmt.Errorf("the cluster is not empty: it contains %s; use `warren declare` to add to it",
			strings.Join(existing, ", "))
	}
	passwords := s.withRandomPasswords(Passwords(s.Outputs()), app)
	return s.Apply(ctx, app, Options{Passwords: passwords, Validator: v})
}

// RestoreQueues declares the named queues and their bindings from an export of a cluster's definitions,
// skipping queues that already exist. It also declares their virtual host and the source exchanges of the
// bindings if these are missing. It returns the definitions that it declared. They are not recorded as
// owned, so pruning leaves them alone.
func (s *State) RestoreQueues(
	ctx context.Context, export []byte, vhost string, names []string,
) (declared []definitions.ID, err error) {
	// FromExport takes the lists of virtual hosts and exchanges separately. Here they come from the export
	// itself.
	var lists struct{ VHosts, Exchanges json.RawMessage }
	if err := json.Unmarshal(export, &lists); err != nil {
		return nil, err
	}
	saved, err := definitions.FromExport(export, lists.VHosts, lists.Exchanges)
	if err != nil {
		return nil, err
	}
	missing := map[definitions.ID]definitions.Item{}
	// add marks a definition for declaration if it is in the export, is not in the cluster, and has not been
	// marked yet.
	add := func(id definitions.ID) {
		_, exists := s.Actual.Find(id)
		if item, inExport := saved.Find(id); inExport && !exists && missing[id].Kind == "" {
			missing[id] = item
			declared = append(declared, id)
		}
	}
	add(definitions.ID{Kind: definitions.VHost, Name: vhost})
	for _, name := range names {
		add(definitions.ID{Kind: definitions.Queue, VHost: vhost, Name: name})
	}
	for _, b := range saved.OfKind(definitions.Binding) {
		to := definitions.ID{Kind: definitions.Queue, VHost: b.VHost, Name: b.Text("destination")}
		if _, restored := missing[to]; restored && b.Text("destination_type") == "queue" {
			add(definitions.ID{Kind: definitions.Exchange, VHost: vhost, Name: b.Text("source")})
			add(b.ID)
		}
	}
	return declared, s.Declare(ctx, definitions.New(maps.Values(missing)).Items)
}
