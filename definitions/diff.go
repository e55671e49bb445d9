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

// Change is what a cluster lacks, has otherwise, or has left over.
type Change struct {
	ID
	// Verb is what is to be done.
	Verb Verb
	// Differences are the properties that are not as they should be, sorted; for Update and Refuse.
	Differences []Difference
	// Want is what is to be there; for all but Remove.
	Want Item
}

// Verb is what a change asks for.
type Verb string

// What can be done, or why it is not done.
const (
	// Create declares what is not there.
	Create Verb = "create"
	// Update changes what is there with other properties.
	Update Verb = "update"
	// Remove deletes what an earlier file had and the files no longer have.
	Remove Verb = "remove"
	// Refuse says that what is there can't be changed: it would have to be deleted and made again.
	Refuse Verb = "refuse"
	// Restore gives a user back what somebody else took or changed since the last time.
	Restore Verb = "restore"
)

// passwordProperty is the property that differs where a user has another password.
const passwordProperty = "password"

// HasPassword reports whether a user's password is among the differences.
func HasPassword(differences []Difference) bool {
	return slices.ContainsFunc(differences, func(d Difference) bool { return d.Property == passwordProperty })
}

// Difference is a property that is not as it should be, in JSON; "-" is a property that is not set.
type Difference struct {
	Property string `json:"property"`
	Want     string `json:"want"`
	Found    string `json:"found"`
}

// Plan is what makes a cluster's topology what files say.
type Plan struct {
	// Changes are in the order in which they are to be done. Removals come last.
	Changes []Change
	// Present are those that are as they should be.
	Present []ID
}

// Of returns the changes with one of the verbs.
func (p Plan) Of(verbs ...Verb) []Change {
	return slices.DeleteFunc(slices.Clone(p.Changes), func(c Change) bool {
		return !slices.Contains(verbs, c.Verb)
	})
}

// Wanted returns the items that are to be created or updated.
func (p Plan) Wanted() (items []Item) {
	for _, change := range p.Of(Create, Update) {
		items = append(items, change.Want)
	}
	return items
}

// Diff compares what is desired with what a cluster has. owned is what the cluster remembers of earlier
// declarations, and passwords has those of the users without a password hash. What neither the files nor
// owned name does not count.
func Diff(desired, actual *Application, owned Owned, passwords map[string]string) Plan {
	var plan Plan
	for _, want := range desired.Items {
		found, there := actual.Find(want.ID)
		change := func(verb Verb, differences ...Difference) Change {
			return Change{ID: want.ID, Verb: verb, Differences: differences, Want: want}
		}
		var changes []Change
		switch {
		case want.Kind == User:
			changes = diffUser(change, want, found, there, owned, passwords)
		case !there:
			changes = []Change{change(Create)}
		default:
			verb := Update
			if immutable(want.Kind) {
				verb = Refuse
			}
			if unlike := differences(want, found); len(unlike) > 0 {
				changes = []Change{change(verb, unlike...)}
			}
		}
		plan.Changes = append(plan.Changes, changes...)
		if len(changes) == 0 {
			plan.Present = append(plan.Present, want.ID)
		}
	}
	for _, id := range slices.Backward(owned.IDs()) {
		_, wanted := desired.Find(id)
		isDefault := id.Kind == VHost && id.Name == topology.DefaultVirtualHost // it stays, whoever names it
		if _, there := actual.Find(id); there && !wanted && !isDefault {
			plan.Changes = append(plan.Changes, Change{ID: id, Verb: Remove})
		}
	}
	return plan
}

// immutable reports whether things of a kind can't be changed once they are there.
func immutable(kind Kind) bool { return kind == Exchange || kind == Queue }

// diffUser says what is to be done about a user. What somebody else did since the last declaration, such as
// deleting the user or changing the password, is not undone like another difference: they had a reason. That
// protects nothing but the password, and no rights that were given by hand as well.
func diffUser(
	change func(Verb, ...Difference) Change, want, found Item, there bool, owned Owned,
	passwords map[string]string,
) []Change {
	remembered, known := owned[want.ID]
	switch {
	case !there && known:
		return []Change{change(Restore, Difference{"user", "there", "deleted"})}
	case !there:
		return []Change{change(Create)}
	}
	unlike := slices.DeleteFunc(differences(want, found), func(d Difference) bool {
		return d.Property == KeyPasswordHash
	})
	var restore []Change // the last change: what is sent for it has the tags as well
	if hash := found.Text(KeyPasswordHash); !samePassword(want, hash, found.Text(KeyHashing), passwords) {
		// The values are not shown: a hash is nearly a secret.
		password := Difference{passwordProperty, "the stack's", "another"}
		if known && remembered != "" && remembered != Fingerprint(hash) {
			restore = []Change{change(Restore, password)}
		} else {
			unlike = append(unlike, password)
		}
	}
	if len(unlike) == 0 {
		return restore
	}
	return append([]Change{change(Update, unlike...)}, restore...)
}

// samePassword reports whether a hash that a cluster has is of the password that the user should have.
func samePassword(want Item, hash, hashing string, passwords map[string]string) bool {
	if wanted, hashed := want.PasswordHash(); hashed {
		return wanted == hash
	}
	password, drawn := passwords[want.Name]
	return !drawn || Verify(hash, hashing, password)
}

// differences are the properties that are wanted and found otherwise. A property that is not wanted may be
// anything: what a kind has a default for is always wanted.
func differences(want, found Item) []Difference {
	var unlike []Difference
	for _, key := range slices.Sorted(maps.Keys(want.Properties)) {
		wanted, is := want.Properties[key], found.Properties[key]
		inner, isObject := wanted.(map[string]any)
		if !isObject {
			unlike = append(unlike, difference(key, wanted, is)...)
			continue
		}
		there, _ := is.(map[string]any)
		all := maps.Clone(inner)
		maps.Copy(all, there)
		for _, part := range slices.Sorted(maps.Keys(all)) {
			is := there[part]
			if part == topology.QueueTypeArgument {
				if _, said := inner[part]; !said {
					continue // the virtual host's default applied when the queue was declared
				}
				if is == nil {
					is = topology.ClassicQueue
				}
			}
			unlike = append(unlike, difference(part, inner[part], is)...)
		}
	}
	return unlike
}

// difference compares one value.
func difference(key string, wanted, is any) []Difference {
	if Canonical(wanted) == Canonical(is) {
		return nil
	}
	return []Difference{{key, show(wanted), show(is)}}
}

// show writes a value for people, without the passwords in addresses.
func show(v any) string {
	if v == nil {
		return "-"
	}
	return Canonical(WithoutPasswords(v, "PASSWORD"))
}

// Summary counts the changes in words: "2 to create, 1 to update".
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
		{Create, "to create"}, {Update, "to update"}, {Refuse, "that can't be changed"},
		{Restore, "changed by somebody else"}, {Remove, "to remove"},
	} {
		if n := counts[part.verb]; n > 0 {
			parts = append(parts, Canonical(n)+" "+part.word)
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing to do")
}

// Owned is what earlier declarations from files left in a cluster, as the cluster remembers it. For a user it
// has the fingerprint of the password's hash at that time, for all else "".
type Owned map[ID]string

// IDs are what is owned, in the order in which it is declared.
func (o Owned) IDs() []ID { return slices.SortedFunc(maps.Keys(o), compare) }

// ownedEntry is one thing in the value of the global parameter.
type ownedEntry struct {
	ID
	Fingerprint string `json:"fingerprint,omitempty"`
}

// MarshalJSON writes a sorted list.
func (o Owned) MarshalJSON() ([]byte, error) {
	entries := []ownedEntry{}
	for _, id := range o.IDs() {
		entries = append(entries, ownedEntry{id, o[id]})
	}
	return json.Marshal(map[string]any{"version": 1, "declared": entries})
}

// UnmarshalJSON reads what MarshalJSON writes.
func (o *Owned) UnmarshalJSON(text []byte) error {
	var written struct {
		Version  int          `json:"version"`
		Declared []ownedEntry `json:"declared"`
	}
	if err := json.Unmarshal(text, &written); err != nil {
		return err
	}
	if written.Version != 1 {
		return fmt.Errorf("it has version %d, and this program knows version 1", written.Version)
	}
	*o = Owned{}
	for _, entry := range written.Declared {
		(*o)[entry.ID] = entry.Fingerprint
	}
	return nil
}

// Add adds a thing that was declared. hashes are those of the users' passwords.
func (o Owned) Add(id ID, hashes map[string]string) {
	o[id] = ""
	if hash, known := hashes[id.Name]; known && id.Kind == User {
		o[id] = Fingerprint(hash)
	}
}

// Remember returns what is owned after a plan was carried out: the files' things that are there, and what is
// still to be removed. left are the changes that were not made, and hashes those of the users' passwords.
func (o Owned) Remember(plan Plan, left []Change, hashes map[string]string) Owned {
	owned := Owned{}
	for _, id := range plan.Present {
		owned.Add(id, hashes)
	}
	for _, change := range plan.Changes {
		undone := slices.ContainsFunc(left, func(c Change) bool { return c.ID == change.ID })
		_, before := o[change.ID]
		switch {
		case undone && before:
			owned[change.ID] = o[change.ID]
		case undone || change.Verb == Remove:
		default:
			owned.Add(change.ID, hashes)
		}
	}
	return owned
}
