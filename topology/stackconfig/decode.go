package stackconfig

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

// Decode reads a configuration as Pulumi stores it: keys without the namespace, values as text, structured
// ones as JSON. It reports unknown keys and values of the wrong form. Secrets are known but not read.
func Decode(raw map[string]string) (topology.Config, topology.Problems) {
	var config topology.Config
	var problems topology.Problems
	fields := map[string]reflect.Value{}
	for _, s := range allSettings(&config) {
		if s.key == rootKey(s.key) {
			fields[s.key] = s.field
		}
	}
	for _, key := range slices.Sorted(maps.Keys(raw)) {
		c := checker{key: key, problems: &problems}
		switch field, known := fields[key]; {
		case strings.Contains(key, ":"):
			_, name, _ := strings.Cut(key, ":")
			problems.Add(name, "is written as "+strconv.Quote(key), "begin the key with "+strconv.Quote(Namespace))
		case !known:
			c.unknownKey(key, fields)
		case !field.IsValid(): // a secret
		case field.Kind() == reflect.String: // which is stored without quotes
			field.SetString(raw[key])
		default:
			decodeValue(c, raw[key], field)
		}
	}
	return config, problems
}

func (c checker) unknownKey(name string, fields map[string]reflect.Value) {
	c.add("is an unknown key", "remove it"+suggest.DidYouMean(name, slices.Sorted(maps.Keys(fields))))
}

// decodeValue sets a field from JSON. It reads the keys of a map and the entries of a list of maps one by
// one, so that no mistake hides another.
func decodeValue(c checker, text string, field reflect.Value) {
	const zero = "write a positive number, or leave it out for the default" // which is what 0 means in a Config
	trimmed := strings.TrimSpace(text)
	switch value := field.Addr().Interface().(type) {
	case *int:
		if n, err := strconv.Atoi(text); err != nil {
			c.invalid(text, "write a whole number")
		} else if *value = n; n == 0 {
			c.add("is 0", zero)
		}
	case *float64:
		if f, err := strconv.ParseFloat(text, 64); err != nil {
			c.invalid(text, "write a number such as 0.6")
		} else if *value = f; f == 0 {
			c.add("is 0", zero)
		}
	case *map[string]string: // whose values may be secrets
		if json.Unmarshal([]byte(text), value) != nil {
			c.add("is no map of texts", "write a map, with numbers in quotes")
			field.SetZero()
		}
	case *[]topology.Host:
		*value = decodeList[topology.Host](c, text,
			"write a list such as [{name: h1, engine: ssh://root@192.0.2.1, address: 192.0.2.1, zone: a}, ...]")
	case *[]topology.Backlog:
		*value = decodeList[topology.Backlog](c, text, "write a list such as "+backlogsExample)
	case *topology.NodesConfig:
		if count, err := strconv.Atoi(trimmed); err == nil {
			*value = topology.NodesConfig{Count: count, List: []topology.Node{}} // 0 is not the default
			return
		}
		value.List = decodeList[topology.Node](c, text,
			"write a number of nodes, or a list such as [{name: rabbit1}, {name: rabbit2, type: ram}]")
	case *topology.MonitoringConfig:
		if on, err := strconv.ParseBool(trimmed); err == nil {
			value.Enabled = on
		} else if value.Enabled = json.Valid([]byte(text)) && trimmed[0] == '{'; value.Enabled {
			decodeStruct(c, text, field)
		} else {
			c.invalid(text, "write true, false, or a map such as {retention: 30d}")
		}
	default:
		if files, ok := value.(*topology.FilesConfig); ok && !strings.HasPrefix(trimmed, "[") {
			*files = topology.FilesConfig{text}
		} else if field.Kind() == reflect.Struct {
			decodeStruct(c, text, field)
		} else if json.Unmarshal([]byte(text), value) != nil {
			c.invalid(text, "write "+forms[field.Kind()])
			field.SetZero()
		}
	}
}

// forms names the kinds of values in the operator's terms.
var forms = map[reflect.Kind]string{
	reflect.String:  "text",
	reflect.Bool:    "true or false",
	reflect.Pointer: "true or false",
	reflect.Slice:   "a list, such as [rabbitmq_shovel]",
	reflect.Map:     "a map, such as {rabbit2: ram}",
}

func decodeList[T any](c checker, text, remedy string) []T {
	var entries []json.RawMessage
	if json.Unmarshal([]byte(text), &entries) != nil {
		c.invalid(text, remedy)
		return nil
	}
	list := make([]T, len(entries))
	for i, entry := range entries {
		decodeValue(c.index(i), string(entry), reflect.ValueOf(&list[i]).Elem())
	}
	return list
}

// decodeStruct sets the fields of a struct, by the names in their JSON tags.
func decodeStruct(c checker, text string, value reflect.Value) {
	fields := map[string]reflect.Value{}
	for field, inner := range value.Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "-" {
			fields[name] = inner
		}
	}
	var written map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &written) != nil {
		c.invalid(text, "write a map of "+strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(written)) {
		if field, known := fields[name]; known {
			decodeValue(c.field(name), string(written[name]), field)
		} else {
			c.field(name).unknownKey(name, fields)
		}
	}
}

// rootKey returns the top-level key of a key: "nodes" of "nodes[1].name".
func rootKey(key string) string {
	if i := strings.IndexAny(key, ".["); i >= 0 {
		return key[:i]
	}
	return key
}
