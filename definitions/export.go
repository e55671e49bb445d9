package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// FromExport reads what a cluster exports at /api/definitions. vhosts and exchanges are its answers at
// /api/vhosts and /api/exchanges: older series leave properties of virtual hosts out of the export, and newer
// ones internal exchanges.
//
// Nothing is checked: what is there may be other than an application could ask for.
func FromExport(definitions, vhosts, exchanges []byte) (*Application, error) {
	var export map[string]json.RawMessage
	if err := json.Unmarshal(definitions, &export); err != nil {
		return nil, fmt.Errorf("read the cluster's definitions: %w", err)
	}
	export["vhosts"], export["exchanges"] = vhosts, exchanges
	seen := map[ID]Item{}
	for _, s := range sections {
		text, there := export[s.Key]
		if !there {
			continue
		}
		var entries []map[string]any
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber() // a float64 would round a large limit
		if err := decoder.Decode(&entries); err != nil {
			return nil, fmt.Errorf("read the cluster's %s: %w", s.Key, err)
		}
		for _, properties := range entries {
			for _, item := range s.Normalize(Item{Properties: s.known(properties)}) {
				if !item.Internal() {
					seen[item.ID] = item
				}
			}
		}
	}
	return New(maps.Values(seen)), nil
}

// known returns the properties that the section knows, complete and in the forms in which files have them.
func (s section) known(properties map[string]any) map[string]any {
	result := map[string]any{}
	for key, f := range s.Fields {
		raw, said := properties[key]
		if !said || raw == nil {
			continue
		}
		data := normal(raw)
		if converted, ok := f.Read(data); ok {
			data = converted
		}
		result[key] = data
	}
	s.Complete(result)
	return result
}

// OwnedInExport finds what the cluster remembers of earlier declarations in what it exports.
func OwnedInExport(definitions []byte) (Owned, error) {
	var export struct {
		Parameters []struct {
			Name  string          `json:"name"`
			Value json.RawMessage `json:"value"`
		} `json:"global_parameters"`
	}
	if err := json.Unmarshal(definitions, &export); err != nil {
		return nil, fmt.Errorf("read the cluster's definitions: %w", err)
	}
	owned := Owned{}
	for _, parameter := range export.Parameters {
		if parameter.Name != OwnersParameter {
			continue
		}
		if err := json.Unmarshal(parameter.Value, &owned); err != nil {
			return nil, fmt.Errorf("read the global parameter %s, in which the cluster remembers what was "+
				"declared: %w",
				OwnersParameter, err)
		}
	}
	return owned, nil
}

// predeclared are the exchanges that are there without being declared.
var predeclared = []string{
	"amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic", "amq.rabbitmq.trace",
	"amq.rabbitmq.log",
	"amq.rabbitmq.event",
}

// Predeclared reports whether an exchange is there without being declared.
func Predeclared(exchange string) bool { return slices.Contains(predeclared, exchange) }

// federationPrefix begins the names of what federation declares for itself.
const federationPrefix = "federation: "

// generated reports whether RabbitMQ gave a queue or an exchange its name.
func generated(name string) bool {
	return strings.HasPrefix(name, "amq.") || strings.HasPrefix(name, federationPrefix)
}

// Portable returns an application without password hashes, and without what can't be declared elsewhere: the
// users in reserved and others with one of the tags, with all that is theirs, the links of a migration, and
// queues and exchanges with names that RabbitMQ gave them. Bindings go with their ends. The definitions of
// newer series have those to exclusive queues, but not the queues. An empty hash stays: it says that a user
// has no password.
func (a *Application) Portable(reserved []string, ownTag string) *Application {
	foreign := map[string]bool{}
	for _, user := range a.Of(User) {
		foreign[user.Name] = slices.Contains(reserved, user.Name) || slices.Contains(user.Tags(), ownTag)
	}
	var kept Application
	for _, item := range a.Items {
		var leave bool
		switch item.Kind {
		case User, UserLimits:
			leave = foreign[item.Name]
		case Permission, TopicPermission:
			leave = foreign[item.Text("user")]
		case Exchange, Queue:
			leave = generated(item.Name)
		case Binding:
			leave = !kept.joins(item)
		}
		if hash, _ := item.PasswordHash(); item.Kind == User {
			item.Properties = maps.Clone(item.Properties)
			delete(item.Properties, KeyHashing)
			if hash != "" {
				delete(item.Properties, KeyPasswordHash)
			}
		}
		if !leave && !item.OfMigration() {
			kept.Items = append(kept.Items, item)
		}
	}
	return &kept
}

// joins reports whether both ends of a binding are there.
func (a *Application) joins(binding Item) bool {
	there := func(kind Kind, name string) bool {
		_, declared := a.Find(ID{Kind: kind, VHost: binding.VHost, Name: name})
		return declared || kind == Exchange && Predeclared(name)
	}
	return there(Exchange, binding.Text("source")) &&
		there(Kind(binding.Text("destination_type")), binding.Text("destination"))
}

// BindingsOf reads the bindings of a queue as the management API lists them. It leaves out the one that every
// queue has by its name.
func BindingsOf(listed []map[string]any) []Item {
	section := sectionOf(Binding)
	var items []Item
	for _, properties := range listed {
		if Text(properties["source"]) != "" {
			items = append(items, section.Normalize(Item{Properties: section.known(properties)})...)
		}
	}
	return items
}

// LeadingTo returns a binding like this one that leads to another queue.
func (i Item) LeadingTo(queue string) Item {
	properties := maps.Clone(i.Properties)
	properties["destination"] = queue
	return Item{ID: sectionOf(Binding).Identify(properties), Properties: properties}
}

// SameBinding reports whether a binding has a routing key and arguments as the management API shows them.
func SameBinding(binding Item, routingKey string, arguments map[string]any) bool {
	if arguments == nil {
		arguments = map[string]any{}
	}
	return binding.Text("routing_key") == routingKey &&
		Canonical(binding.Object("arguments")) == Canonical(arguments)
}

// keyOrder is the order of keys in a rendered entry; others follow by name.
var keyOrder = []string{
	"user", "component", "name", "source", "vhost", "description", "tags", "type", "destination",
	"destination_type", "routing_key", "pattern", keyApplyTo, "priority",
}

// Render writes an application as a file that Parse reads. Passwords in addresses are written as ${NAME}.
// What has its default value is left out.
func Render(a *Application) ([]byte, error) {
	root := &yaml.Node{Kind: yaml.MappingNode}
	passwords := variables{}
	for _, s := range sections {
		entries := &yaml.Node{Kind: yaml.SequenceNode}
		for _, item := range a.Of(s.Kind) {
			node, err := entryNode(s, item, a, passwords)
			if err != nil {
				return nil, fmt.Errorf("render %s: %w", item.ID, err)
			}
			entries.Content = append(entries.Content, node)
		}
		if len(entries.Content) > 0 {
			root.Content = append(root.Content, textNode(s.Key), entries)
		}
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(root); err != nil {
		return nil, fmt.Errorf("render the application: %w", err)
	}
	return out.Bytes(), encoder.Close()
}

func textNode(s string) *yaml.Node {
	node := &yaml.Node{}
	node.SetString(s)
	return node
}

// entryNode is the node of one entry.
func entryNode(
	s section, item Item, a *Application, passwords variables,
) (*yaml.Node, error) {
	properties := maps.Clone(item.Properties)
	switch item.Kind {
	case User:
		addLimits(properties, a, UserLimits, item.Name)
	case VHost:
		addLimits(properties, a, VHostLimits, item.Name)
	case Parameter:
		if inner, ok := properties["value"].(map[string]any); ok {
			properties["value"] = passwords.hide(item.Text("name"), inner)
		}
	}
	keys := slices.SortedFunc(maps.Keys(properties), func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), strings.Compare(a, b))
	})
	node := &yaml.Node{Kind: yaml.MappingNode}
	for _, key := range keys {
		f := s.Fields[key]
		if key != "vhost" && f.Default != nil &&
			Canonical(f.Default) == Canonical(properties[key]) {
			continue
		}
		content := &yaml.Node{}
		if err := content.Encode(properties[key]); err != nil {
			return nil, err
		}
		node.Content = append(node.Content, textNode(key), content)
	}
	return node, nil
}

func rank(key string) int {
	if i := slices.Index(keyOrder, key); i >= 0 {
		return i
	}
	return len(keyOrder)
}

func addLimits(properties map[string]any, a *Application, kind Kind, name string) {
	if limits, limited := a.Find(ID{Kind: kind, Name: name}); limited {
		properties[KeyLimits] = limits.Object(KeyLimits)
	}
}

// variables are the variables of the environment that a file names, with the password that each stands for.
type variables map[string]string

// hide puts ${NAME} in the place of the passwords in a parameter's addresses.
func (v variables) hide(parameter string, value map[string]any) map[string]any {
	result := maps.Clone(value)
	for key, uri := range value {
		if !strings.HasSuffix(key, "uri") {
			continue
		}
		name := variableName(parameter + "_" + strings.TrimSuffix(key, "uri") + "PASSWORD")
		if addresses, isList := uri.([]any); isList {
			hidden := make([]any, len(addresses))
			for i, address := range addresses {
				hidden[i] = v.hideIn(Text(address), name)
			}
			result[key] = hidden
		} else {
			result[key] = v.hideIn(Text(uri), name)
		}
	}
	return result
}

// hideIn does so in one address. If the name stands for another password already, it gets a number.
func (v variables) hideIn(address, name string) string {
	u, hasPassword, err := ParseAddress(address)
	if err != nil || !hasPassword {
		return hidePassword(address, name)
	}
	password, _ := u.User.Password()
	taken := func(name string) bool {
		other, named := v[name]
		return named && other != password
	}
	numbered := name
	for n := 2; taken(numbered); n++ {
		numbered = fmt.Sprintf("%s_%d", name, n)
	}
	v[numbered] = password
	return hidePassword(address, numbered)
}

// variableName makes a name of an environment's variable: capitals, digits and underscores, but no digit
// first.
func variableName(s string) string {
	name := strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(s))
	if name[0] <= '9' {
		name = "_" + name
	}
	return name
}
