package definitions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"

	"warren/topology"
)

// Kind is the type of a definition, such as a queue or a user.
type Kind string

// These are the kinds of definitions. [Kinds] lists them in the order in which they are declared on a
// cluster.
const (
	VHost           Kind = "vhost"
	User            Kind = "user"
	VHostLimits     Kind = "vhost limits"
	UserLimits      Kind = "user limits"
	Permission      Kind = "permission"
	TopicPermission Kind = "topic permission"
	GlobalParameter Kind = "global parameter"
	Parameter       Kind = "parameter"
	OperatorPolicy  Kind = "operator policy"
	Policy          Kind = "policy"
	Exchange        Kind = "exchange"
	Queue           Kind = "queue"
	Binding         Kind = "binding"
)

// Kinds lists all kinds in declaration order, which is the order in which definitions are created on a
// cluster. They are deleted in reverse order.
//
// Topic permissions come before the permissions that they restrict. A federation upstream, which is a
// parameter, must exist before the policy that uses it, and a policy before the queues that rely on its
// dead-letter exchange. Policies come before operator policies, because a policy may make queues reject new
// messages when they reach the limit that an operator policy sets.
var Kinds = []Kind{
	VHost, User, VHostLimits, UserLimits, GlobalParameter,
	Exchange, TopicPermission, Permission, Parameter, Policy, OperatorPolicy, Queue, Binding,
}

// ID identifies one definition in a cluster.
type ID struct {
	Kind Kind `json:"kind"`
	// VHost is empty for definitions that do not belong to a virtual host.
	VHost string `json:"vhost,omitempty"`
	// Name is unique among the definitions of one kind in a virtual host. For a permission, it is the user
	// name. For a topic permission, it combines the user and the exchange. For a parameter, it combines the
	// component and the parameter name. For a binding, it combines all properties that distinguish the binding
	// from others.
	Name string `json:"name"`
}

// String returns a description such as "queue orders in vhost shop".
func (id ID) String() string {
	if id.VHost == "" || id.Kind == VHost || id.Kind == VHostLimits {
		return fmt.Sprintf("%s %s", id.Kind, id.Name)
	}
	return fmt.Sprintf("%s %s in vhost %s", id.Kind, id.Name, id.VHost)
}

// compareIDs sorts IDs in declaration order.
func compareIDs(a, b ID) int {
	return cmp.Or(
		cmp.Compare(slices.Index(Kinds, a.Kind), slices.Index(Kinds, b.Kind)),
		strings.Compare(a.VHost, b.VHost),
		strings.Compare(a.Name, b.Name),
	)
}

// Item is one definition, either from a file or from a cluster.
type Item struct {
	ID
	// Properties contains the definition's fields in RabbitMQ's format, including its name. Integers are
	// stored as int64 and lists as []any. A property that has a default value is always present.
	Properties map[string]any
	// Position is the location of the definition in a file. It is zero for definitions read from a cluster.
	Position Position
}

// Text returns a string property, or "" if the property is missing or not a string.
func (i Item) Text(key string) string { return Text(i.Properties[key]) }

// Object returns a map property, or nil if the property is missing or not a map.
func (i Item) Object(key string) map[string]any {
	value, _ := i.Properties[key].(map[string]any)
	return value
}

// QueueType returns the type of a queue, or "" if the definition does not specify one.
func (i Item) QueueType() string { return Text(i.Object("arguments")[topology.QueueTypeArgument]) }

// Application is a set of definitions, read from files or from a cluster. Items is sorted in declaration
// order, and its IDs are unique.
type Application struct {
	Items []Item
	// secrets maps each value that ExpandSecrets inserted to the placeholder that it replaced.
	secrets map[string]string
}

// New returns an application that contains the items, whose IDs must be unique.
func New(items iter.Seq[Item]) *Application {
	return &Application{Items: slices.SortedFunc(items, func(a, b Item) int { return compareIDs(a.ID, b.ID) })}
}

// Find returns the item with the given ID, and reports whether it exists.
func (a *Application) Find(id ID) (Item, bool) {
	i, found := slices.BinarySearchFunc(a.Items, id,
		func(item Item, id ID) int { return compareIDs(item.ID, id) })
	if !found {
		return Item{}, false
	}
	return a.Items[i], true
}

// OfKind returns the items of the given kind.
func (a *Application) OfKind(kind Kind) []Item {
	var items []Item
	for _, item := range a.Items {
		if item.Kind == kind {
			items = append(items, item)
		}
	}
	return items
}

// PasswordHash returns a user's password hash, and reports whether the definition specifies one. An empty
// hash means that the user has no password and can log in only with a certificate.
func (i Item) PasswordHash() (hash string, ok bool) {
	hash, ok = i.Properties[KeyPasswordHash].(string)
	return hash, ok
}

// UsersWithoutHash returns the names of the users that have no password hash. The stack generates their
// passwords.
func (a *Application) UsersWithoutHash() []string {
	var names []string
	for _, user := range a.OfKind(User) {
		if _, hashed := user.PasswordHash(); !hashed {
			names = append(names, user.Name)
		}
	}
	return names
}

// PrimaryVHost returns the first virtual host, in alphabetical order, in which the user has permissions. It
// returns "/" if there is none.
func (a *Application) PrimaryVHost(user string) string {
	var vhosts []string
	for _, permission := range a.OfKind(Permission) {
		if permission.Text("user") == user {
			vhosts = append(vhosts, permission.VHost)
		}
	}
	if len(vhosts) == 0 {
		return topology.DefaultVirtualHost
	}
	return slices.Min(vhosts) // "/" sorts before letters and digits.
}

// Canonical encodes a value as JSON, such that equal values produce equal strings.
func Canonical(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Sprint(value) // This is not expected, because all values were decoded from YAML or JSON.
	}
	return string(text)
}

// Position is a location in a file. Line numbers start at 1.
type Position struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
}

// String formats the position as file:line.
func (p Position) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

// Tags returns the tags of a user.
func (i Item) Tags() []string {
	var names []string
	list, _ := i.Properties["tags"].([]any)
	for _, tag := range list {
		names = append(names, Text(tag))
	}
	return names
}

// IsAdministrator reports whether the item is a user with the tag administrator.
func (i Item) IsAdministrator() bool {
	return i.Kind == User && slices.Contains(i.Tags(), "administrator")
}
