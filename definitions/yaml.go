package definitions

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// value is a parsed value with its position in the file. For maps and lists, object and list contain the
// elements with their own positions.
type value struct {
	position Position
	// data is the plain Go value, without positions.
	data   any
	object map[string]member
	list   []value
}

// member is a value in a map. Its own position field is the position of the key, and hides the position of
// the embedded value.
type member struct {
	position Position
	value
}

// yamlReader converts the YAML nodes of one file to values.
type yamlReader struct {
	*parser
	file string
	// isJSON is true if the nodes come from JSON, in which a number is never a mistyped string.
	isJSON bool
}

func (r yamlReader) positionOf(node *yaml.Node) Position {
	return Position{File: r.file, Line: node.Line}
}

// readValue converts a node and all of its children.
func (r yamlReader) readValue(node *yaml.Node) value {
	v := value{position: r.positionOf(node)}
	switch node.Kind {
	case yaml.AliasNode:
		aliased := r.readValue(node.Alias)
		aliased.position = v.position
		return aliased
	case yaml.MappingNode:
		v.object = map[string]member{}
		r.readMembers(v.object, node)
		data := map[string]any{}
		for key, m := range v.object {
			data[key] = m.data
		}
		v.data = data
	case yaml.SequenceNode:
		data := []any{}
		for _, element := range node.Content {
			item := r.readValue(element)
			v.list = append(v.list, item)
			data = append(data, item.data)
		}
		v.data = data
	default:
		v.data = r.readScalar(node)
	}
	return v
}

// readMembers adds the keys of a mapping to object. The mapping's own keys take precedence over merged (<<)
// keys.
func (r yamlReader) readMembers(object map[string]member, node *yaml.Node) {
	var merged []*yaml.Node
	for i := 0; i+1 < len(node.Content); i += 2 {
		key := node.Content[i]
		content := node.Content[i+1]
		if key.Tag == "!!merge" {
			merged = append(merged, content)
			continue
		}
		if first, duplicate := object[key.Value]; duplicate {
			r.tolerate(r.positionOf(key), "the key "+strconv.Quote(key.Value),
				fmt.Sprintf("is already defined on line %d", first.position.Line), "keep only one of them",
				"the first value was kept")
			continue
		}
		object[key.Value] = member{position: r.positionOf(key), value: r.readValue(content)}
	}
	for _, content := range merged {
		v := r.readValue(content)
		// The value of a merge key is either one map, v, or a list of maps, v.list. Only one of the two has
		// members.
		for _, source := range append(v.list, v) {
			for key, m := range source.object {
				if _, exists := object[key]; !exists {
					object[key] = m
				}
			}
		}
	}
}

// readScalar converts a string, a number, a boolean or null. A number that does not fit in an int64 becomes
// a float64.
func (r yamlReader) readScalar(node *yaml.Node) any {
	switch node.ShortTag() {
	case "!!null":
		return nil
	case "!!str", "!!timestamp", "!!binary":
		return node.Value
	}
	var data any
	if err := node.Decode(&data); err != nil {
		r.addProblem(r.positionOf(node), "the value "+strconv.Quote(node.Value), "cannot be read", err.Error())
		return nil
	}
	data = NormalizeNumber(data)
	if !r.isJSON && node.Style&yaml.TaggedStyle == 0 && changesWhenRead(node.Value, data) {
		r.addProblem(r.positionOf(node), "the value "+node.Value, "would become the number "+Canonical(data),
			"put it in quotes if it is text, or else write "+Canonical(data))
	}
	return data
}

// changesWhenRead reports whether YAML has read text such as 01234, 1.10 or 12e3 as a number that is written
// differently. Underscores between digits are only there to be read.
func changesWhenRead(text string, data any) bool {
	if _, isBool := data.(bool); isBool {
		return false
	}
	text = strings.ReplaceAll(text, "_", "")
	return text != Canonical(data) && text != fmt.Sprint(data)
}

// jsonNode converts valid JSON to YAML nodes with line numbers.
func jsonNode(text []byte) *yaml.Node {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	line := 1
	var counted int64 // the offset up to which newlines have been counted
	var next func() *yaml.Node
	next = func() *yaml.Node {
		token, _ := decoder.Token() // The text is known to be valid.
		line += bytes.Count(text[counted:decoder.InputOffset()], []byte("\n"))
		counted = decoder.InputOffset()
		node := &yaml.Node{Kind: yaml.ScalarNode, Line: line, Value: fmt.Sprint(token)}
		switch token := token.(type) {
		case nil:
			node.Tag = "!!null"
		case string:
			node.Tag = "!!str"
		case json.Delim:
			node.Kind = map[json.Delim]yaml.Kind{'{': yaml.MappingNode, '[': yaml.SequenceNode}[token]
			for decoder.More() {
				node.Content = append(node.Content, next())
			}
			_, _ = decoder.Token() // Skip the closing delimiter.
		}
		return node
	}
	return next()
}
