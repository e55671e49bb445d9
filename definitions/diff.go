package definitions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/topology"
)

// Change describes a definition that is missing from a cluster, differs from the files, or is no longer
// wanted.
type Change struct {
	ID
	// Verb is the action to take.
	Verb Verb
	// Differences lists the properties that differ, in sorted order. It is set for Update, Refuse and Restore.
	Differences []Difference
	// Want is the desired definition. It is not set for Remove.
	Want Item
}

// Verb is the action that a change requires.
type Verb string

// These are the possible actions.
const (
	// Create declares a definition that does not exist yet.
	Create Verb = "create"
	// Update changes the properties of an existing definition.
	Update Verb = "update"
	// Remove deletes a definition that was declared earlier and is no longer in the files.
	Remove Verb = "remove"
	// Refuse means that the definition cannot be changed in place. It would have to be deleted and recreated.
	Refuse Verb = "refuse"
	// Restore recreates a user, or resets its password, after it was deleted or changed outside Warren.
	Restore Verb = "restore"
)

// passwordProperty is the Property of a Difference that reports a different password.
const passwordProperty = "password"

// IncludesPassword reports whether a user's password is among the differences.
func IncludesPassword(differences []Difference) bool {
	return slices.ContainsFunc(differences, func(d Difference) bool { return d.Property == passwordProperty })
}

// Difference describes a property whose actual value differs from the desired value. Both values are
// formatted as JSON, and "-" means that the property is not set.
type Difference struct {
	// Property is the name of the property, such as "type" or "x-max-length".
	Property string `json:"property"`
	// Want is the value in the definitions files, and Found is the value in the cluster.
	Want  string `json:"desired"`
	Found string `json:"actual"`
}

// Plan lists the changes that bring a cluster in line with the definitions files.
type Plan struct {
	// Changes are in the order in which they must be applied. Removals come last.
	Changes []Change
	// Present lists the definitions that already match the files.
	Present []ID
}

// WithVerb returns the changes that have any of the given verbs.
func (p Plan) WithVerb(verbs ...Verb) []Change {
	return slices.DeleteFunc(slices.Clone(p.Changes), func(c Change) bool {
		return !slices.Contains(verbs, c.Verb)
	})
}

// ItemsToDeclare returns the items that are to be created or updated.
func (p Plan) ItemsToDeclare() (items []Item) {
	for _, change := range p.WithVerb(Create, Update) {
		items = append(items, change.Want)
	}
	return items
}

// Diff compares the desired definitions with the actual definitions of a cluster. The owned argument is the
// cluster's record of earlier declarations, and passwords contains the passwords of the users that have no
// password hash. Definitions that are in neither desired nor owned are ignored.
func Diff(desired, actual *Application, owned Owned, passwords map[string]string) Plan {
	var plan Plan
	for _, want := range desired.Items {
		existing, exists := actual.Find(want.ID)
		change := func(verb Verb, differences ...Difference) Change {
			return Change{ID: want.ID, Verb: verb, Differences: differences, Want: want}
		}
		var changes []Change
		switch {
		case want.Kind == User:
			changes = diffUser(change, want, existing, exists, owned, passwords)
		case !exists:
			changes = []Change{change(Create)}
		default:
			verb := Update
			if isImmutable(want.Kind) {
				verb = Refuse
			}
			if diffs := differences(want, existing); len(diffs) > 0 {
				changes = []Change{change(verb, diffs...)}
			}
		}
		plan.Changes = append(plan.Changes, changes...)
		if len(changes) == 0 {
			plan.Present = append(plan.Present, want.ID)
		}
	}
	for _, id := range slices.Backward(owned.IDs()) {
		_, wanted := desired.Find(id)
		// The default virtual host is never removed, even if an earlier file declared it.
		isDefault := id.Kind == VHost && id.Name == topology.DefaultVirtualHost
		if _, exists := actual.Find(id); exists && !wanted && !isDefault {
			plan.Changes = append(plan.Changes, Change{ID: id, Verb: Remove})
		}
	}
	return plan
}

// isImmutable reports whether definitions of this kind cannot be changed after they have been created.
func isImmutable(kind Kind) bool { return kind == Exchange || kind == Queue }

// diffUser returns the changes for one user, which it creates with the change function. If an operator has
// deleted the user or changed its password since the last declaration, the change is a Restore, which is
// not applied by default because the operator presumably had a reason. Only the deletion and the password
// are protected in this way. Privileges that were granted manually at the same time are reverted as usual.
func diffUser(
	change func(Verb, ...Difference) Change, want, existing Item, exists bool, owned Owned,
	passwords map[string]string,
) []Change {
	fingerprint := owned[want.ID]
	wasDeclared := owned.WasDeclared(want.ID)
	switch {
	case !exists && wasDeclared:
		return []Change{change(Restore, Difference{"user", "present", "deleted"})}
	case !exists:
		return []Change{change(Create)}
	}
	diffs := slices.DeleteFunc(differences(want, existing), func(d Difference) bool {
		return d.Property == KeyPasswordHash
	})
	// A Restore must come after any Update of the same user, because the request that resets the password also
	// sets the tags.
	var restore []Change
	if hash := existing.Text(KeyPasswordHash); !samePassword(want, hash, existing.Text(KeyHashingAlgorithm),
		passwords) {
		// The hashes are not shown, because a hash is almost as sensitive as the password.
		password := Difference{passwordProperty, "the stack's password", "a different password"}
		if wasDeclared && fingerprint != "" && fingerprint != Fingerprint(hash) {
			restore = []Change{change(Restore, password)}
		} else {
			diffs = append(diffs, password)
		}
	}
	if len(diffs) == 0 {
		return restore
	}
	return append([]Change{change(Update, diffs...)}, restore...)
}

// samePassword reports whether the hash stored in the cluster matches the user's desired password.
func samePassword(want Item, hash, algorithm string, passwords map[string]string) bool {
	if wanted, hashed := want.PasswordHash(); hashed {
		return wanted == hash
	}
	password, hasPassword := passwords[want.Name]
	return !hasPassword || VerifyPassword(hash, algorithm, password)
}

// differences returns the properties of want that have a different value in existing. Properties that want
// does not set are ignored. This never applies to a property that has a default value, because want always
// sets such a property. A property that is an object, such as a queue's arguments, is compared entry by
// entry, including the entries that only existing has.
func differences(want, existing Item) []Difference {
	var diffs []Difference
	for _, key := range slices.Sorted(maps.Keys(want.Properties)) {
		wantValue := want.Properties[key]
		gotValue := existing.Properties[key]
		wantObject, isObject := wantValue.(map[string]any)
		if !isObject {
			diffs = append(diffs, diffValue(key, wantValue, gotValue)...)
			continue
		}

		gotObject, _ := gotValue.(map[string]any)
		union := maps.Clone(wantObject)
		maps.Copy(union, gotObject)
		for _, name := range slices.Sorted(maps.Keys(union)) {
			got := gotObject[name]
			if name == topology.QueueTypeArgument {
				if _, ok := wantObject[name]; !ok {
					continue // The queue got the default type of its virtual host when it was declared.
				}
				if got == nil {
					got = topology.ClassicQueue
				}
			}
			diffs = append(diffs, diffValue(name, wantObject[name], got)...)
		}
	}
	return diffs
}

// diffValue compares a single value. It returns nil if the values are equal.
func diffValue(key string, wanted, got any) []Difference {
	if Canonical(wanted) == Canonical(got) {
		return nil
	}
	return []Difference{{key, formatValue(wanted), formatValue(got)}}
}

// formatValue formats a value for display, hiding the passwords in URIs.
func formatValue(v any) string {
	if v == nil {
		return "-"
	}
	return Canonical(WithoutPasswords(v, "PASSWORD"))
}

// Summary returns the number of changes for each verb, such as "2 to create, 1 to update".
func (p Plan) Summary() string {
	counts := map[Verb]int{}
	for _, change := range p.Changes {
		counts[change.Verb]++
	}
	var parts []string
	for _, part := range []struct {
		verb Verb
		word string
	}{
		{Create, "to create"}, {Update, "to update"}, {Refuse, "that cannot be changed"},
		{Restore, "changed outside Warren"}, {Remove, "to remove"},
	} {
		if n := counts[part.verb]; n > 0 {
			parts = append(parts, Canonical(n)+" "+part.word)
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing to do")
}

// Owned is a cluster's record of the definitions that were declared from files. For a user, the value is
// the fingerprint of the password hash at the time of the declaration. For all other kinds it is empty.
//
// A definition is recorded before it is declared, so the record can have definitions that do not exist.
type Owned map[ID]string

// pendingFingerprint stands for the fingerprint of a user whose declaration is not known to have succeeded.
// If such a user is missing, nobody has deleted it.
const pendingFingerprint = "pending"

// Claim records a definition that is about to be declared, unless it is already recorded.
func (o Owned) Claim(id ID) {
	if _, isOwned := o[id]; isOwned {
		return
	}
	o[id] = ""
	if id.Kind == User {
		o[id] = pendingFingerprint
	}
}

// WasDeclared reports whether a definition is recorded, other than as a user that has only been claimed.
func (o Owned) WasDeclared(id ID) bool {
	fingerprint, isOwned := o[id]
	return isOwned && fingerprint != pendingFingerprint
}

// IDs returns the owned definitions in declaration order.
func (o Owned) IDs() []ID { return slices.SortedFunc(maps.Keys(o), compareIDs) }

// ownedEntry is the serialized form of one entry of Owned, as stored in the global parameter
// [OwnersParameter].
type ownedEntry struct {
	ID
	Fingerprint string `json:"fingerprint,omitempty"`
}

// MarshalJSON encodes the record as a sorted list with a format version.
func (o Owned) MarshalJSON() ([]byte, error) {
	entries := []ownedEntry{}
	for _, id := range o.IDs() {
		entries = append(entries, ownedEntry{id, o[id]})
	}
	return json.Marshal(map[string]any{"version": 1, "declared": entries})
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (o *Owned) UnmarshalJSON(text []byte) error {
	var record struct {
		Version  int          `json:"version"`
		Declared []ownedEntry `json:"declared"`
	}
	if err := json.Unmarshal(text, &record); err != nil {
		return err
	}
	if record.Version != 1 {
		return fmt.Errorf("the record has format version %d, but this release of Warren supports only version 1",
			record.Version)
	}
	*o = Owned{}
	for _, entry := range record.Declared {
		(*o)[entry.ID] = entry.Fingerprint
	}
	return nil
}

// Add records a declared definition. The hashes map contains password hashes by user name.
func (o Owned) Add(id ID, hashes map[string]string) {
	o[id] = ""
	if hash, known := hashes[id.Name]; known && id.Kind == User {
		o[id] = Fingerprint(hash)
	}
}

// AfterPlan returns the record as it is after a plan has been applied. The result contains the definitions
// from the files that now exist, and the definitions that have yet to be removed. The skipped argument
// lists the changes that were not applied, and hashes contains password hashes by user name.
func (o Owned) AfterPlan(plan Plan, skipped []Change, hashes map[string]string) Owned {
	owned := Owned{}
	for _, id := range plan.Present {
		owned.Add(id, hashes)
	}
	skippedIDs := map[ID]bool{}
	for _, change := range skipped {
		skippedIDs[change.ID] = true
	}
	for _, change := range plan.Changes {
		wasSkipped := skippedIDs[change.ID]
		_, wasOwned := o[change.ID]
		switch {
		case wasSkipped && wasOwned:
			owned[change.ID] = o[change.ID]
		// Do not record a definition that was never declared, or that has been removed.
		case wasSkipped || change.Verb == Remove:
		default:
			owned.Add(change.ID, hashes)
		}
	}
	return owned
}
