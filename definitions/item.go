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

// Kind is a kind of thing that an application consists of.
type Kind string

// The kinds, in the order in which they are declared: each refers only to those before it.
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

// Kinds are all kinds in the order in which they are declared. They are deleted in the opposite order.
//
// Nobody has permissions before the topic permissions that limit them. An upstream must be there before the
// policy that uses it, and a policy before the queues that need its dead-letter exchange. A policy may say
// that queues reject messages when they reach the limit of an operator policy.
var Kinds = []Kind{
	VHost, User, VHostLimits, UserLimits, GlobalParameter,
	Exchange, TopicPermission, Permission, Parameter, Policy, OperatorPolicy, Queue, Binding,
}

// ID names one thing in a cluster.
type ID struct {
	Kind Kind `json:"kind"`
	// VHost is empty for what belongs to no virtual host.
	VHost string `json:"vhost,omitempty"`
	// Name is unique among things of a kind in a virtual host. A permission has the user's name, a topic
	// permission the user's and the exchange's, a parameter the component's and its own, and a binding is
	// named by all that tells it from others.
	Name string `json:"name"`
}

// String names the thing for people: `queue orders in vhost shop`.
func (id ID) String() string {
	if id.VHost == "" || id.Kind == VHost || id.Kind == VHostLimits {
		return fmt.Sprintf("%s %s", id.Kind, id.Name)
	}
	return fmt.Sprintf("%s %s in vhost %s", id.Kind, id.Name, id.VHost)
}

// compare orders things as they are declared.
func compare(a, b ID) int {
	return cmp.Or(
		cmp.Compare(slices.Index(Kinds, a.Kind), slices.Index(Kinds, b.Kind)),
		strings.Compare(a.VHost, b.VHost),
		strings.Compare(a.Name, b.Name),
	)
}

// Item is one thing, as it is to be or as it is.
type Item struct {
	ID
	// Properties are what RabbitMQ's definitions say of the thing, its names included. Whole numbers are
	// int64, lists []any, and what the kind has a default for is never left out.
	Properties map[string]any
	// At is where the thing is written; zero for what a cluster has.
	At Position
}

// Text is a property that is text.
func (i Item) Text(key string) string {
	value, _ := i.Properties[key].(string)
	return value
}

// Object is a property that is an object.
func (i Item) Object(key string) map[string]any {
	value, _ := i.Properties[key].(map[string]any)
	return value
}

// QueueType is the type of a queue, "" if it is not said.
func (i Item) QueueType() string {
	value, _ := i.Object("arguments")[topology.QueueTypeArgument].(string)
	return value
}

// Application is what files or a cluster say. Items are sorted, and there is one for each ID.
type Application struct {
	Items []Item
	// secrets are the values that ExpandSecrets has put in, with the placeholder that each took the place of.
	secrets map[string]string
}

// New makes an application of items with different IDs.
func New(items iter.Seq[Item]) *Application {
	return &Application{Items: slices.SortedFunc(items, func(a, b Item) int { return compare(a.ID, b.ID) })}
}

// Find returns the item with an ID.
func (a *Application) Find(id ID) (Item, bool) {
	i, found := slices.BinarySearchFunc(a.Items, id, func(item Item, id ID) int { return compare(item.ID, id) })
	if !found {
		return Item{}, false
	}
	return a.Items[i], true
}

// Of returns the items of a kind.
func (a *Application) Of(kind Kind) []Item {
	var items []Item
	for _, item := range a.Items {
		if item.Kind == kind {
			items = append(items, item)
		}
	}
	return items
}

// PasswordHash is the hash of a user's password, if one is written. An empty one says that the user has no
// password, and logs in with a certificate only.
func (i Item) PasswordHash() (hash string, written bool) {
	hash, written = i.Properties[KeyPasswordHash].(string)
	return hash, written
}

// UsersWithoutHash are the names of the users whose password the stack draws: those without a password hash.
func (a *Application) UsersWithoutHash() []string {
	var names []string
	for _, user := range a.Of(User) {
		if _, hashed := user.PasswordHash(); !hashed {
			names = append(names, user.Name)
		}
	}
	return names
}

// VHostOf is the virtual host that a user works in: the first of those that it has permissions in, "/" before
// others.
func (a *Application) VHostOf(user string) string {
	var vhosts []string
	for _, permission := range a.Of(Permission) {
		if permission.Text("user") == user {
			vhosts = append(vhosts, permission.VHost)
		}
	}
	if len(vhosts) == 0 {
		return topology.DefaultVirtualHost
	}
	return slices.Min(vhosts) // "/" sorts before letters and digits
}

// Canonical writes a value as JSON, in which equal values are equal text.
func Canonical(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Sprint(value) // everything here came from YAML or JSON
	}
	return string(text)
}

// Position is a place in a file. Lines count from 1.
type Position struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
}

// String writes the position as compilers do.
func (p Position) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

// Tags are the tags of a user.
func (i Item) Tags() []string {
	var names []string
	list, _ := i.Properties["tags"].([]any)
	for _, tag := range list {
		names = append(names, Text(tag))
	}
	return names
}
