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

	"golang.org/x/sync/errgroup"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/topology"
)

// concurrency is how many changes of a kind are made at the same time.
const concurrency = 8

// Options are what an operator wants done beyond declaring what is missing.
type Options struct {
	// Passwords are those of the users without a password hash.
	Passwords map[string]string
	// Prune removes what an earlier declaration had and this one does not.
	Prune bool
	// RestoreUsers gives users back what somebody else took or changed.
	RestoreUsers bool
	// Trial judges what is new or changed, before the cluster gets any of it.
	Trial Trial
}

// Result is what became of one thing.
type Result struct {
	definitions.ID
	// Done says what was done.
	Done Outcome `json:"done"`
	// Reason says why something was left as it is.
	Reason string `json:"reason,omitempty"`
	// Differences are the properties that were, or are, not as they should be.
	Differences []definitions.Difference `json:"differences,omitempty"`
}

// Outcome is what was done about a thing.
type Outcome string

// The outcomes.
const (
	Present Outcome = "present"
	Created Outcome = "created"
	Updated Outcome = "updated"
	Removed Outcome = "removed"
	// Skipped is for a difference from the files that was left as it is.
	Skipped Outcome = "skipped"
)

// CheckPasswords fails if the stack's outputs show a password that the cluster does not accept.
func CheckPasswords(results []Result, passwords map[string]string) error {
	var users []string
	for _, r := range results {
		_, shown := passwords[r.Name]
		if shown && r.Done == Skipped && r.Kind == definitions.User && len(r.Differences) > 0 {
			users = append(users, r.Name)
		}
	}
	if len(users) == 0 {
		return nil
	}
	return fmt.Errorf("the cluster does not accept the passwords that the stack's outputs show for %s: "+
		"somebody has changed or deleted these users. Either run `warren declare --restore-users`, or give new "+
		"passwords to the stack in warren:userPasswords", strings.Join(users, ", "))
}

// Apply gives a cluster what an application desires. It changes nothing except users' passwords if something
// there can't be changed, a password is missing, or something to be pruned is in use. Passwords are changed
// even then, because the stack's outputs show the new ones already. The error says what is wrong and how to
// go on. The results are of what was done until then, and the cluster remembers that.
func (s *State) Apply(
	ctx context.Context, desired *definitions.Application, options Options,
) ([]Result, error) {
	plan := definitions.Diff(desired, s.Actual, s.Owned, options.Passwords)
	if len(plan.Changes) > 0 {
		if err := s.GrantAdministrator(ctx); err != nil {
			return nil, err
		}
	}
	run := &run{state: s, desired: desired, options: options, hashes: map[string]string{}}
	left, err := run.apply(ctx, plan)
	if err != nil {
		return run.results, errors.Join(err, run.rememberDone(ctx))
	}
	return run.results, s.remember(ctx, plan, left, run.hashes)
}

// apply carries a plan out, and returns the changes that it left.
func (r *run) apply(ctx context.Context, plan definitions.Plan) (left []definitions.Change, err error) {
	passwords := slices.DeleteFunc(slices.Clone(plan.Changes), func(c definitions.Change) bool {
		return !changesPassword(c)
	})
	if err := r.all(ctx, passwords); err != nil {
		return nil, err
	}
	if len(passwords) > 0 { // if that is not remembered, they seem to be changed by somebody else
		if err := r.rememberDone(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.state.Check(ctx, plan, r.options); err != nil {
		if len(passwords) > 0 {
			return nil, fmt.Errorf("nothing but passwords was changed:\n%w", err)
		}
		return nil, fmt.Errorf("nothing was changed:\n%w", err)
	}
	if err := r.options.Trial.Judge(ctx, plan.Wanted(), r.desired); err != nil {
		return nil, err
	}
	for _, id := range plan.Present {
		r.results = append(r.results, Result{ID: id, Done: Present})
	}
	for _, group := range inOrder(slices.DeleteFunc(slices.Clone(plan.Changes), isRemoval), wanted) {
		var now []definitions.Change
		for _, change := range group {
			switch {
			case changesPassword(change):
			case change.Verb == definitions.Restore && !r.options.RestoreUsers, r.lacksUser(change):
				r.leave(change)
				left = append(left, change)
			default:
				now = append(now, change)
			}
		}
		if err := r.all(ctx, now); err != nil {
			return nil, err
		}
	}
	removals := plan.Of(definitions.Remove)
	if !r.options.Prune {
		for _, change := range removals {
			r.leave(change)
		}
		return append(left, removals...), nil
	}
	return left, r.removeAll(ctx, removals)
}

// creations returns the changes that declare some items.
func creations(items []definitions.Item) (changes []definitions.Change) {
	for _, item := range items {
		changes = append(changes, definitions.Change{ID: item.ID, Verb: definitions.Create, Want: item})
	}
	return changes
}

func wanted(change definitions.Change) definitions.Item { return change.Want }

func isRemoval(change definitions.Change) bool { return change.Verb == definitions.Remove }

// GrantAdministrator gives the administrator the permissions that it lacks in virtual hosts. Without them,
// RabbitMQ refuses all changes there. It gives permissions only to the user who creates a virtual host, and
// that may have been another administrator.
func (s *State) GrantAdministrator(ctx context.Context) error {
	administrator := s.cluster.Outputs().Username
	all := map[string]any{"configure": ".*", "write": ".*", "read": ".*"}
	for _, vhost := range s.Actual.Of(definitions.VHost) {
		id := definitions.ID{Kind: definitions.Permission, VHost: vhost.Name, Name: administrator}
		found, _ := s.Actual.Find(id)
		if maps.Equal(body(found), all) {
			continue
		}
		err := s.send(ctx, request{
			method: http.MethodPut, path: pathOf("permissions", vhost.Name, administrator), body: all})
		if err != nil {
			return fmt.Errorf("let %s change vhost %s: %w", administrator, vhost.Name, err)
		}
	}
	return nil
}

// Check returns the reasons for which a plan can't be carried out in full. It changes nothing.
func (s *State) Check(ctx context.Context, plan definitions.Plan, options Options) error {
	var refusals []error
	for _, change := range plan.Of(definitions.Refuse) {
		refusals = append(refusals, &UnchangeableError{change, s.cluster.Outputs().Stack})
	}
	for _, change := range plan.Changes {
		fresh := change.Verb == definitions.Create || change.Verb == definitions.Restore && options.RestoreUsers
		if _, hashed := change.Want.PasswordHash(); change.Kind != definitions.User || !fresh || hashed {
			continue
		}
		if options.Passwords[change.Name] == "" {
			refusals = append(refusals, errNoPassword(change.Name, s.cluster.Outputs().Stack))
		}
	}
	if options.Prune {
		removals := plan.Of(definitions.Remove)
		if len(removals) > 0 {
			uses, err := s.uses(ctx, removals, idsOf(removals))
			if err != nil {
				return err
			}
			refusals = append(refusals, uses...)
		}
	}
	return errors.Join(refusals...)
}

// UnchangeableError says that an exchange or a queue is there with properties that RabbitMQ can't change.
type UnchangeableError struct {
	Change definitions.Change
	// Stack is the name of the stack.
	Stack string
}

func (e *UnchangeableError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s exists already, and RabbitMQ can't change these properties of it:", e.Change.Want.At,
		e.Change.ID)
	for _, d := range e.Change.Differences {
		fmt.Fprintf(&b, "\n    %s is %s, the file says %s", d.Property, d.Found, d.Want)
	}
	if e.Change.Kind == definitions.Exchange {
		b.WriteString("\n  Declare an exchange with another name and the same bindings, move the publishers to " +
			"it, and remove this one.")
		return b.String()
	}
	b.WriteString("\n  Either delete the queue once it is empty and unused, and declare again,")
	if e.wasStream() {
		b.WriteString("\n  or declare a stream with another name, and read this one to its end.")
		return b.String()
	}
	other := e.Change.Name + "-2"
	fmt.Fprintf(&b, "\n  or call it %s in the file, also in its bindings, and move the messages "+
		"before you declare again:", other)
	b.WriteString("\n    " + terminal.ShellJoin("warren", "move-queue", e.Change.Name, other,
		"--vhost", e.Change.VHost, "--stack", e.Stack))
	return b.String()
}

// wasStream reports whether the queue that is there is a stream.
func (e *UnchangeableError) wasStream() bool {
	for _, d := range e.Change.Differences {
		if d.Property == topology.QueueTypeArgument {
			return d.Found == definitions.Canonical(topology.StreamQueue)
		}
	}
	return e.Change.Want.QueueType() == topology.StreamQueue
}

// run is an application being applied.
type run struct {
	state   *State
	desired *definitions.Application
	options Options
	results []Result
	// hashes are the hashes of the passwords that users have now.
	hashes map[string]string
	// missing are the users that were not restored.
	missing []string
}

// changesPassword reports whether a change gives a user that is there another password.
func changesPassword(change definitions.Change) bool {
	return change.Kind == definitions.User && change.Verb == definitions.Update &&
		definitions.HasPassword(change.Differences)
}

// rememberDone has the cluster remember what was changed so far, beside what it remembers already. Without
// that, nobody would know after a failure that the application owns it.
func (r *run) rememberDone(ctx context.Context) error {
	owned := definitions.Owned{}
	maps.Copy(owned, r.state.Owned)
	for _, result := range r.results {
		switch result.Done {
		case Created, Updated:
			hash, given := r.state.Owned[result.ID]
			owned.Add(result.ID, r.hashes)
			if given && result.Kind == definitions.User && !definitions.HasPassword(result.Differences) {
				owned[result.ID] = hash // somebody else may have changed the password
			}
		case Removed:
			delete(owned, result.ID)
		}
	}
	return r.state.saveOwned(ctx, owned)
}

// lacksUser reports whether a change needs a user that somebody deleted and that is not to come back.
func (r *run) lacksUser(change definitions.Change) bool {
	user := change.Want.Text("user")
	if change.Kind == definitions.UserLimits {
		user = change.Name
	}
	return user != "" && slices.Contains(r.missing, user)
}

// leave reports a change that is not made.
func (r *run) leave(change definitions.Change) {
	reason := "the files no longer have it: --prune removes it"
	switch {
	case change.Verb == definitions.Restore &&
		slices.ContainsFunc(change.Differences, func(d definitions.Difference) bool {
			return d.Property == "user"
		}):
		r.missing = append(r.missing, change.Name)
		reason = "somebody deleted it: --restore-users brings it back"
	case change.Verb == definitions.Restore:
		reason = "somebody changed its password: --restore-users sets the stack's again"
	case change.Verb != definitions.Remove:
		reason = "its user was deleted: --restore-users brings both back"
	}
	r.results = append(r.results,
		Result{ID: change.ID, Done: Skipped, Reason: reason, Differences: change.Differences})
}

// all makes changes that need no order.
func (r *run) all(ctx context.Context, changes []definitions.Change) error {
	requests := map[definitions.ID][]request{}
	for _, change := range changes {
		hash, hashing := r.hash(change)
		requests[change.ID] = put(change.Want, r.state.Actual, hash, hashing)
	}
	return r.each(ctx, changes, func(ctx context.Context, change definitions.Change) error {
		err := r.state.send(ctx, requests[change.ID]...)
		var refused *rabbitmq.StatusError
		if errors.As(err, &refused) {
			refused.Reason = r.desired.Redact(refused.Reason) // it may quote an address with its password
		}
		if err != nil && change.Kind == definitions.Queue {
			err = errors.Join(err, r.state.deleteIncomplete(ctx, change.ID, err))
		}
		if err != nil {
			if at := change.Want.At; at.Line > 0 {
				return fmt.Errorf("declare %s (%s): %w", change.ID, at, err)
			}
			return fmt.Errorf("declare %s: %w", change.ID, err)
		}
		return nil
	})
}

// removeAll removes things in the opposite of the order in which they are declared.
func (r *run) removeAll(ctx context.Context, removals []definitions.Change) error {
	going := idsOf(removals)
	found := func(change definitions.Change) definitions.Item {
		item, _ := r.state.Actual.Find(change.ID)
		return item
	}
	for _, now := range slices.Backward(inOrder(removals, found)) {
		err := r.each(ctx, now, func(ctx context.Context, change definitions.Change) error {
			if err := r.state.remove(ctx, found(change), going); err != nil {
				return fmt.Errorf("remove %s: %w", change.ID, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// each makes changes, some at the same time, until one fails. It reports those that were made in their order.
func (r *run) each(
	ctx context.Context, changes []definitions.Change, do func(context.Context, definitions.Change) error,
) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	// RabbitMQ matches all queues anew for each policy. Several at once took 30 s with 1,000 queues, and left
	// some of them without their federation links.
	policies := []definitions.Kind{definitions.Policy, definitions.OperatorPolicy}
	if len(changes) > 0 && slices.Contains(policies, changes[0].Kind) {
		group.SetLimit(1)
	}
	made := make([]bool, len(changes))
	for i, change := range changes {
		group.Go(func() error {
			if ctx.Err() != nil {
				return context.Cause(ctx) // another change has failed, and this one has not begun
			}
			err := do(ctx, change)
			made[i] = err == nil
			return err
		})
	}
	err := group.Wait()
	for i, change := range changes {
		if made[i] {
			r.results = append(r.results,
				Result{ID: change.ID, Done: outcomeOf(change.Verb), Differences: change.Differences})
		}
	}
	return err
}

// outcomeOf is what becomes of a thing by a change that is made.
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

// hash is the hash of the password that a user is to have, and how it was calculated: the file's, that of the
// stack's password, or the one that the user has, if only something else is to change.
func (r *run) hash(change definitions.Change) (hash, hashing string) {
	if change.Kind != definitions.User {
		return "", ""
	}
	found, _ := r.state.Actual.Find(change.ID)
	hash, hashing = found.Text(definitions.KeyPasswordHash), found.Text(definitions.KeyHashing)
	written, hashed := change.Want.PasswordHash()
	password, drawn := r.options.Passwords[change.Name]
	switch {
	case change.Verb == definitions.Update && !changesPassword(change):
		// Somebody may have changed the password, and that is not undone together with other things.
	case hashed:
		hash, hashing = written, change.Want.Text(definitions.KeyHashing)
	case drawn:
		hash, hashing = definitions.Hash(password), definitions.Hashings[0]
	}
	r.hashes[change.Name] = hash
	return hash, hashing
}

// remember has the cluster remember what is owned after a plan was carried out.
func (s *State) remember(
	ctx context.Context, plan definitions.Plan, left []definitions.Change, hashes map[string]string,
) error {
	for _, user := range s.Actual.Of(definitions.User) {
		if _, changed := hashes[user.Name]; !changed {
			hashes[user.Name] = user.Text("password_hash")
		}
	}
	return s.saveOwned(ctx, s.Owned.Remember(plan, left, hashes))
}

// saveOwned writes what is owned into the cluster, if it is not what it remembers. It does so even when ctx
// has ended, because what was changed until then is owned.
func (s *State) saveOwned(ctx context.Context, owned definitions.Owned) error {
	if fmt.Sprint(owned) == fmt.Sprint(s.Owned) {
		return nil
	}
	value := map[string]any{"name": definitions.OwnersParameter, "value": owned}
	path := pathOf("global-parameters", definitions.OwnersParameter)
	err := s.send(context.WithoutCancel(ctx), request{method: http.MethodPut, path: path, body: value})
	if err != nil {
		return fmt.Errorf("remember what was declared: %w", err)
	}
	s.Owned = owned
	return nil
}

// RestoreQueues declares those of some queues that the cluster lacks as an export of its definitions has
// them, with their bindings. It also declares their virtual host and the exchanges of these bindings, if they
// are missing. It returns what it has declared, which does not become the application's.
func (s *State) RestoreQueues(
	ctx context.Context, export []byte, vhost string, names []string,
) (declared []definitions.ID, err error) {
	var lists struct{ VHosts, Exchanges json.RawMessage }
	if err := json.Unmarshal(export, &lists); err != nil {
		return nil, err
	}
	saved, err := definitions.FromExport(export, lists.VHosts, lists.Exchanges)
	if err != nil {
		return nil, err
	}
	missing := map[definitions.ID]definitions.Item{}
	add := func(id definitions.ID) {
		_, there := s.Actual.Find(id)
		if item, known := saved.Find(id); known && !there && missing[id].Kind == "" {
			missing[id], declared = item, append(declared, id)
		}
	}
	add(definitions.ID{Kind: definitions.VHost, Name: vhost})
	for _, name := range names {
		add(definitions.ID{Kind: definitions.Queue, VHost: vhost, Name: name})
	}
	for _, b := range saved.Of(definitions.Binding) {
		to := definitions.ID{Kind: definitions.Queue, VHost: b.VHost, Name: b.Text("destination")}
		if _, restored := missing[to]; restored && b.Text("destination_type") == "queue" {
			add(definitions.ID{Kind: definitions.Exchange, VHost: vhost, Name: b.Text("source")})
			add(b.ID)
		}
	}
	return declared, s.Declare(ctx, definitions.New(maps.Values(missing)).Items)
}
