package definitions

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"warren/internal/terminal"
	"warren/topology"
)

// AccessParameter is the name of the global parameter that stores the [AccessRecord].
const AccessParameter = "warren_access"

// AccessRecord is what a cluster remembers so that access that was taken away stays away. It is stored before
// the changes that it describes are made, so an interrupted run forgets nothing.
type AccessRecord struct {
	Format topology.FormatV1 `json:"format"`
	// Users contains the passwords that the users from the files have had, by user name. Settings contains
	// the same for each [PasswordSetting], by key.
	Users    map[string]passwordHistory `json:"users,omitempty"`
	Settings map[string]passwordHistory `json:"settings,omitempty"`
	// Disconnect lists the connections that still have to be closed. RabbitMQ checks a password only at the
	// login, and a consumer's permission only when it subscribes.
	Disconnect []Connections `json:"disconnect,omitempty"`
	// ExtraUsers lists the users that were declared from files that the stack does not list. They have not
	// left the stack's files, so only pruning removes them.
	ExtraUsers []string `json:"extraUsers,omitempty"`
	// ExtraItems is like ExtraUsers, for all other kinds of definitions.
	ExtraItems []ID `json:"extraItems,omitempty"`
}

// Extra returns the set of definitions that were declared from files that the stack does not list.
func (r AccessRecord) Extra() map[ID]bool {
	extra := map[ID]bool{}
	for _, name := range r.ExtraUsers {
		extra[ID{Kind: User, Name: name}] = true
	}
	for _, id := range r.ExtraItems {
		extra[id] = true
	}
	return extra
}

// Connections selects the connections of a user to a virtual host or, if VHost is empty, to all of them.
type Connections struct {
	User  string `json:"user"`
	VHost string `json:"vhost,omitempty"`
}

func (c Connections) includes(other Connections) bool {
	return c.User == other.User && (c.VHost == "" || c.VHost == other.VHost)
}

// connectionsPrefix starts the description of [Connections].
const connectionsPrefix = "the connections of "

func (c Connections) String() string {
	return connectionsPrefix + ID{Kind: "user", VHost: c.VHost, Name: c.User}.String()
}

// PasswordSetting is a password that a stack has besides those of the users in the files.
type PasswordSetting struct {
	// Key is the setting, such as "warren:adminPassword", and Password is the value that is being deployed.
	Key, Password string
	// User is the RabbitMQ user that has the password, if there is one.
	User string
	// Earlier lists the values that the setting may have had before the cluster kept a record of it, with the
	// most recent value last.
	Earlier []string
}

// AccessChange describes a run that applies definitions, as far as that affects access.
type AccessChange struct {
	// Desired, Actual, Owned and Passwords are the arguments of [Diff], and Changes contains those of the
	// resulting changes that the run applies.
	Desired, Actual *Application
	Owned           Owned
	Passwords       map[string]string
	Changes         []Change
	// Kept lists the users whose password or deletion the run leaves as someone has made it by hand.
	Kept []string
	// Settings contains the stack's other passwords.
	Settings []PasswordSetting
	// Generated returns the password that the stack has generated for a user so far. It is nil if that is
	// unknown.
	Generated func(user string) string
	// IsExtra reports whether a definition comes from a file that the stack does not list.
	IsExtra func(Item) bool
	// Key keeps those who can read the record from guessing passwords.
	Key string
	// Stack is the name of the stack, for messages.
	Stack string
}

// After returns the record that must be stored before a change is made. The error lists the passwords that
// have been replaced, and that the change would make valid again.
func (r AccessRecord) After(change AccessChange) (AccessRecord, error) {
	next := AccessRecord{
		Users: map[string]passwordHistory{}, Settings: map[string]passwordHistory{},
		Disconnect: slices.Clone(r.Disconnect), ExtraUsers: slices.Clone(r.ExtraUsers),
		ExtraItems: r.extraItemsAfter(change),
	}
	maps.Copy(next.Users, r.Users)
	maps.Copy(next.Settings, r.Settings)

	var refusals []error
	for _, setting := range change.Settings {
		refusals = append(refusals, next.setSetting(change, setting))
	}
	for _, user := range change.Desired.OfKind(User) {
		next.markExtra(user.Name, change.IsExtra(user))
		if !slices.Contains(change.Kept, user.Name) {
			refusals = append(refusals, next.setUser(change, user))
		}
	}
	for _, id := range change.Owned.IDs() {
		if id.Kind != User || !change.isGone(id) {
			continue
		}
		// A user that was never created has no password to revoke.
		if _, exists := change.Actual.Find(id); exists || change.Owned.WasDeclared(id) {
			next.Users[id.Name] = next.historyOf(change, id.Name).with(change.Key+id.Name, password{})
		}
		next.markExtra(id.Name, false)
	}
	for _, c := range change.Changes {
		if connections, restricts := c.Restricts(change.Actual); restricts {
			next.disconnect(connections)
		}
	}
	return next, errors.Join(refusals...)
}

// extraItemsAfter returns the value of ExtraItems after a change. A definition that has been declared from
// the stack's files does not become extra when another file repeats it.
func (r AccessRecord) extraItemsAfter(change AccessChange) (ids []ID) {
	wasExtra := r.Extra()
	for _, item := range change.Desired.Items {
		_, isOwned := change.Owned[item.ID]
		if item.Kind != User && change.IsExtra(item) && (wasExtra[item.ID] || !isOwned) {
			ids = append(ids, item.ID)
		}
	}
	// Only a run that declares extra definitions forgets those that have been removed. Otherwise the deployment
	// after a removal would have to change the record.
	declaresExtra := len(ids) > 0
	for _, id := range r.ExtraItems {
		_, isDesired := change.Desired.Find(id)
		_, isOwned := change.Owned[id]
		if !isDesired && (isOwned || !declaresExtra) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, compareIDs)
	return ids
}

// isGone reports whether a definition is neither desired nor in the cluster after the change.
func (c AccessChange) isGone(id ID) bool {
	_, isDesired := c.Desired.Find(id)
	_, exists := c.Actual.Find(id)
	return !isDesired &&
		(!exists || slices.ContainsFunc(c.Changes, func(other Change) bool { return other.ID == id }))
}

// accepts reports whether a user can log in with a password before the change.
func (c AccessChange) accepts(user string, p password) bool {
	existing, exists := c.Actual.Find(ID{Kind: User, Name: user})
	hash := existing.Text(KeyPasswordHash)
	if p.plain == "" {
		return exists && hash == p.hash
	}
	return VerifyPassword(hash, existing.Text(KeyHashingAlgorithm), p.plain)
}

// setSetting records the value of a setting.
func (r *AccessRecord) setSetting(change AccessChange, setting PasswordSetting) error {
	key := change.Key + setting.Key
	history := r.Settings[setting.Key]
	if len(history) == 0 {
		for _, earlier := range setting.Earlier {
			history = history.with(key, password{plain: earlier})
		}
	}
	wanted := password{plain: setting.Password}
	if history.hasReplaced(key, wanted) && !change.accepts(setting.User, wanted) {
		return errReplaced(setting.Key, "set a new password with `"+
			terminal.ShellJoin("warren", "pulumi", "config", "set", "--secret", setting.Key, "--stack", change.Stack)+
			"`")
	}
	if setting.User != "" && len(history) > 0 && !history.isCurrent(key, wanted) {
		r.disconnect(Connections{User: setting.User})
	}
	r.Settings[setting.Key] = history.with(key, wanted)
	return nil
}

// setUser records the password of a user from the files.
func (r *AccessRecord) setUser(change AccessChange, user Item) error {
	wanted := passwordOf(user)
	remedy := fmt.Sprintf("replace its password_hash at %s", user.Position)
	if _, hashed := user.PasswordHash(); !hashed {
		wanted.plain = change.Passwords[user.Name]
		if wanted.plain == "" {
			return nil // The stack has no password for the user, so the user keeps its password.
		}
		remedy = "set a new password with `" + terminal.ShellJoin("warren", "pulumi", "config", "set", "--secret",
			"--path", "warren:userPasswords["+strconv.Quote(user.Name)+"]", "--stack", change.Stack) + "`"
	}

	key := change.Key + user.Name
	history := r.historyOf(change, user.Name)
	isValid := change.accepts(user.Name, wanted)
	if history.hasReplaced(key, wanted) && !isValid {
		return errReplaced(user.String(), remedy)
	}
	_, exists := change.Actual.Find(user.ID)
	if exists && (!isValid || len(history) > 0 && !history.isCurrent(key, wanted)) {
		r.disconnect(Connections{User: user.Name})
	}
	r.Users[user.Name] = history.with(key, wanted)
	return nil
}

// historyOf returns the passwords that a user has had. If the record does not have the user, they are the
// password that Warren has given it last, and the generated password that it may have had before.
func (r *AccessRecord) historyOf(change AccessChange, name string) passwordHistory {
	id := ID{Kind: User, Name: name}
	fingerprint, isOwned := change.Owned[id]
	history := r.Users[name]
	if len(history) > 0 || !isOwned {
		return history
	}
	key := change.Key + name
	existing, exists := change.Actual.Find(id)
	current := passwordOf(existing)
	_, isDesired := change.Desired.Find(id)
	if isDesired && (!exists || fingerprint != "" && fingerprint != Fingerprint(current.hash)) {
		return nil // The user was changed by hand, so the password that Warren has given it is unknown.
	}
	if change.Generated != nil {
		history = history.with(key, password{plain: change.Generated(name)})
	}
	return history.with(key, current)
}

func errReplaced(account, remedy string) error {
	return fmt.Errorf("%s would get a password back that was replaced or revoked. If your files are out of "+
		"date, get the current ones. Otherwise, %s", account, remedy)
}

func (r *AccessRecord) markExtra(user string, isExtra bool) {
	r.ExtraUsers = slices.DeleteFunc(r.ExtraUsers, func(name string) bool { return name == user })
	if isExtra {
		r.ExtraUsers = append(r.ExtraUsers, user)
		slices.Sort(r.ExtraUsers)
	}
}

func (r *AccessRecord) disconnect(c Connections) {
	if !slices.ContainsFunc(r.Disconnect, func(listed Connections) bool { return listed.includes(c) }) {
		r.Disconnect = append(slices.DeleteFunc(r.Disconnect, c.includes), c)
	}
}

// FurtherClosedBy returns the connections that are not in Disconnect, and that a current release of RabbitMQ
// closes when the changes are made. It closes a user's connections to a virtual host if the user's permission
// there changes in any way, or if a topic permission is added or changed, but not if one is removed.
func (r AccessRecord) FurtherClosedBy(changes []Change, actual *Application) []Connections {
	all := AccessRecord{Disconnect: slices.Clone(r.Disconnect)}
	for _, c := range changes {
		if c.Verb == Remove || c.Kind != Permission && c.Kind != TopicPermission {
			continue
		}
		user := c.Want.User()
		if _, canConnect := actual.Find(ID{Kind: Permission, VHost: c.VHost, Name: user}); canConnect {
			all.disconnect(Connections{user, c.VHost})
		}
	}
	return all.Disconnect[len(r.Disconnect):]
}

// Restricts reports whether a change, other than that of a password, takes something away from open
// connections, and returns these connections.
func (c Change) Restricts(actual *Application) (Connections, bool) {
	existing, exists := actual.Find(c.ID)
	isNarrower := func(key string) bool {
		previous := existing.Text(key)
		if !exists {
			previous = ".*" // A user without a topic permission for an exchange may use all of its topics.
		}
		return !permitsAllOf(c.Want.Text(key), previous)
	}
	switch {
	case c.Kind == User:
		const impersonator = "impersonator" // This is the only tag that applies to open connections.
		return Connections{User: c.Name}, c.Verb == Remove ||
			slices.Contains(existing.Tags(), impersonator) && !slices.Contains(c.Want.Tags(), impersonator)
	case c.Kind == Permission && exists:
		return Connections{c.Name, c.VHost},
			c.Verb == Remove || slices.ContainsFunc([]string{"configure", "write", "read"}, isNarrower)
	case c.Kind == TopicPermission && c.Verb != Remove:
		user := c.Want.User()
		_, canConnect := actual.Find(ID{Kind: Permission, VHost: c.VHost, Name: user})
		return Connections{user, c.VHost}, canConnect && slices.ContainsFunc([]string{"write", "read"}, isNarrower)
	}
	return Connections{}, false
}

// User returns the name of the user that a user, its limits or a permission belongs to. It returns "" for all
// other kinds.
func (i Item) User() string {
	if i.Kind == User || i.Kind == UserLimits {
		return i.Name
	}
	return i.Text("user")
}

// Revocations returns the removals that take access away: those of users, with everything that belongs to
// them, and those of permissions. It omits the users in except. A topic permission alone is not among them,
// because its removal gives its user more access.
func (p Plan) Revocations(actual *Application, except []string) []Change {
	removals := p.WithVerb(Remove)
	removedUsers := map[string]bool{}
	for _, change := range removals {
		if change.Kind == User {
			removedUsers[change.Name] = true
		}
	}
	return slices.DeleteFunc(removals, func(change Change) bool {
		existing, _ := actual.Find(change.ID)
		user := existing.User()
		return slices.Contains(except, user) || change.Kind != Permission && !removedUsers[user]
	})
}
