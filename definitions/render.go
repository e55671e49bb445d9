package definitions

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// keyOrder is the order of keys in a rendered entry; others follow by name.
var keyOrder = []string{
	"user", "component", "name", "source", "vhost", "description", "tags", "type", "destination",
	"destination_type", "routing_key", "pattern", KeyApplyTo, "priority",
}

// Render writes an application as a file that Parse reads. It has no passwords: users are written without
// their hashes, and passwords in addresses as ${NAME}. What has its default value is left out. An empty hash
// stays: it says that a user has no password.
func Render(a *Application) ([]byte, error) {
	root := &yaml.Node{Kind: yaml.MappingNode}
	passwords := variables{}
	for _, s := range Sections {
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
	s Section, item Item, a *Application, passwords variables,
) (*yaml.Node, error) {
	properties := maps.Clone(item.Properties)
	switch item.Kind {
	case User:
		if hash, _ := item.PasswordHash(); hash != "" {
			delete(properties, KeyPasswordHash)
		}
		delete(properties, KeyHashing)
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
		return HidePassword(address, name)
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
	return HidePassword(address, numbered)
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
