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

// Decode parses a configuration in the form in which Pulumi stores it: keys have no namespace, all values
// are strings, and structured values are JSON. It reports unknown keys and values of the wrong type. The
// keys of secrets are accepted, but their values are not read.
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
		field, known := fields[key]
		switch {
		case strings.Contains(key, ":"):
			_, name, _ := strings.Cut(key, ":")
			problems.Add(name, "is written as "+strconv.Quote(key), "begin the key with "+strconv.Quote(Namespace))
		case !known:
			c.reportUnknownKey(key, fields)
		// Secret settings have no field in a Config, so there is nothing to set.
		case !field.IsValid():
		case field.Kind() == reflect.String: // Pulumi stores strings without JSON quotes.
			field.SetString(raw[key])
		default:
			decodeValue(c, raw[key], field)
		}
	}
	return config, problems
}

// reportUnknownKey reports that name is not one of the keys of fields, and suggests a similar key.
func (c checker) reportUnknownKey(name string, fields map[string]reflect.Value) {
	c.add("is an unknown key", "remove it"+suggest.DidYouMean(name, slices.Sorted(maps.Keys(fields))))
}

// decodeValue sets a field from JSON. It decodes the keys of a map and the entries of a list of maps
// individually, so that one problem does not hide another.
func decodeValue(c checker, text string, field reflect.Value) {
	// A zero field in a Config is later replaced with its default, so an explicit 0 would be silently ignored.
	// It is reported as a problem instead.
	const zeroRemedy = "use a positive number, or remove the setting to use the default"
	trimmed := strings.TrimSpace(text)
	switch value := field.Addr().Interface().(type) {
	case *int:
		n, err := strconv.Atoi(text)
		if err != nil {
			c.invalid(text, "use a whole number")
			return
		}
		*value = n
		if n == 0 {
			c.add("is 0", zeroRemedy)
		}
	case *float64:
		f, err := strconv.ParseFloat(text, 64)
		if err != nil {
			c.invalid(text, "use a number such as 0.6")
			return
		}
		*value = f
		if f == 0 {
			c.add("is 0", zeroRemedy)
		}
	case *map[string]string: // The values may be secret, so the message must not quote them.
		if err := json.Unmarshal([]byte(text), value); err != nil {
			c.add("is not a map of strings", "use a map, and put numbers in quotes")
			field.SetZero()
		}
	case *[]topology.Host:
		*value = decodeList[topology.Host](c, text,
			"use a list such as [{name: h1, engine: ssh://root@192.0.2.1, address: 192.0.2.1, zone: a}, ...]")
	case *[]topology.Backlog:
		*value = decodeList[topology.Backlog](c, text, "use a list such as "+backlogsExample)
	case *topology.NodesConfig:
		if count, err := strconv.Atoi(trimmed); err == nil {
			// Set List to an empty, non-nil slice. Otherwise "nodes: 0" would decode to the zero NodesConfig, and
			// the function [build] would replace that with the default of three nodes instead of reporting it as
			// invalid.
			*value = topology.NodesConfig{Count: count, List: []topology.Node{}}
			return
		}
		value.List = decodeList[topology.Node](c, text,
			"use a number of nodes, or a list such as [{name: rabbit1}, {name: rabbit2, type: ram}]")
	case *topology.MonitoringConfig:
		if enabled, err := strconv.ParseBool(trimmed); err == nil {
			value.Enabled = enabled
			return
		}
		isObject := json.Valid([]byte(text)) && trimmed[0] == '{'
		value.Enabled = isObject
		if !isObject {
			c.invalid(text, "use true, false, or a map such as {retention: 30d}")
			return
		}
		decodeStruct(c, text, field)
	default:
		if files, ok := value.(*topology.FilesConfig); ok && !strings.HasPrefix(trimmed, "[") {
			*files = topology.FilesConfig{text}
		} else if field.Kind() == reflect.Struct {
			decodeStruct(c, text, field)
		} else if err := json.Unmarshal([]byte(text), value); err != nil {
			c.invalid(text, "use "+kindDescriptions[field.Kind()])
			field.SetZero()
		}
	}
}

// kindDescriptions describes each kind of value for use in error messages.
var kindDescriptions = map[reflect.Kind]string{
	reflect.String: "a string",
	reflect.Bool:   "true or false",
	// The pointer settings are optional booleans.
	reflect.Pointer: "true or false",
	reflect.Slice:   "a list, such as [rabbitmq_shovel]",
	reflect.Map:     "a map, such as {rabbit2: ram}",
}

// decodeList decodes a JSON list one entry at a time. If text is not a list, it reports a problem with the
// given remedy and returns nil.
func decodeList[T any](c checker, text, remedy string) []T {
	var entries []json.RawMessage
	if err := json.Unmarshal([]byte(text), &entries); err != nil {
		c.invalid(text, remedy)
		return nil
	}
	list := make([]T, len(entries))
	for i, entry := range entries {
		decodeValue(c.index(i), string(entry), reflect.ValueOf(&list[i]).Elem())
	}
	return list
}

// decodeStruct sets the fields of a struct from a JSON object, matching keys to the names in the JSON tags.
func decodeStruct(c checker, text string, value reflect.Value) {
	fields := map[string]reflect.Value{}
	for field, inner := range value.Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "-" {
			fields[name] = inner
		}
	}
	var entries map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &entries); err != nil {
		c.invalid(text, "use a map with the keys "+strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if field, known := fields[name]; known {
			decodeValue(c.field(name), string(entries[name]), field)
		} else {
			c.field(name).reportUnknownKey(name, fields)
		}
	}
}

// rootKey returns the top-level part of a key. For example, it returns "nodes" for "nodes[1].name".
func rootKey(key string) string {
	if i := strings.IndexAny(key, ".["); i >= 0 {
		return key[:i]
	}
	return key
}
