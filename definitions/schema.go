package definitions

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"warren/topology"
)

// valueType is the type of value that a field accepts.
type valueType string

// The values of these constants are used in error messages.
const (
	typeString  valueType = "a string"
	typeInteger valueType = "an integer"
	typeBool    valueType = "true or false"
	typeMap     valueType = "a map of keys and values"
	typeTags    valueType = "a list of strings or a comma-separated string"
	typePattern valueType = "a regular expression"
	typeAny     valueType = "a value"
)

// field describes one key of an entry. An entry is one element of a section in a definitions file, such as
// a single queue in "queues".
type field struct {
	// Type is the type of the key's value.
	Type valueType
	// Required is true if every entry must have the key. Otherwise, an entry without the key gets the value
	// Default. If Default is nil too, the key stays absent, and is ignored when the entry is compared with the
	// cluster's definitions.
	Required bool
	Default  any
	// MayBeEmpty allows the empty string as a value.
	MayBeEmpty bool
}

// section describes a top-level list of entries of one kind.
type section struct {
	// Key is the key of the section in a file.
	Key  string
	Kind Kind
	// Fields describes the keys that an entry may have.
	Fields map[string]field
	// name returns the name that distinguishes an entry from others of its kind in its virtual host.
	name func(properties map[string]any) string
}

// These property keys are used in several places.
const (
	KeyPasswordHash     = "password_hash"
	KeyHashingAlgorithm = "hashing_algorithm"
	KeyLimits           = "limits"
	KeyProtected        = "protected_from_deletion"
	keyDefinition       = "definition"
	keyApplyTo          = "apply-to"
)

var (
	vhostField = field{Type: typeString, Default: topology.DefaultVirtualHost}
	nameField  = field{Type: typeString, Required: true}
	// A permission pattern may be empty, in which case it matches nothing.
	permissionField   = field{Type: typePattern, Required: true, MayBeEmpty: true}
	argumentsField    = field{Type: typeMap, Default: map[string]any{}}
	durableField      = field{Type: typeBool, Default: true}
	defaultFalseField = field{Type: typeBool, Default: false}
)

func byName(properties map[string]any) string { return Text(properties["name"]) }

// Text returns v if it is a string, and "" otherwise.
func Text(v any) string {
	s, _ := v.(string)
	return s
}

// policyFields are the fields of policies and operator policies.
var policyFields = map[string]field{
	"vhost": vhostField, "name": nameField,
	"pattern":  {Type: typePattern, Required: true, MayBeEmpty: true},
	keyApplyTo: {Type: typeString, Default: "all"}, keyDefinition: {Type: typeMap, Required: true},
	"priority": {Type: typeInteger, Default: int64(0)},
}

// sections describes the sections of a definitions file.
var sections = []section{
	{"vhosts", VHost, map[string]field{
		"name": nameField, "description": {Type: typeString, MayBeEmpty: true}, "tags": {Type: typeTags},
		"default_queue_type": {Type: typeString, MayBeEmpty: true}, "metadata": {Type: typeMap},
		"tracing": {Type: typeBool}, KeyLimits: {Type: typeAny}, KeyProtected: {Type: typeBool},
		"cluster_state": {Type: typeMap},
	}, byName},
	{"users", User, map[string]field{
		"name": nameField, "tags": {Type: typeTags, Default: []any{}},
		KeyPasswordHash: {Type: typeString, MayBeEmpty: true}, KeyHashingAlgorithm: {Type: typeString},
		KeyLimits:  {Type: typeMap},
		"password": {Type: typeString, MayBeEmpty: true},
	}, byName},
	{"permissions", Permission, map[string]field{
		"user": nameField, "vhost": vhostField, "configure": permissionField, "write": permissionField,
		"read": permissionField,
	}, func(p map[string]any) string { return Text(p["user"]) }},
	{"topic_permissions", TopicPermission, map[string]field{
		"user": nameField, "vhost": vhostField, "exchange": {Type: typeString, Required: true, MayBeEmpty: true},
		"write": permissionField, "read": permissionField,
	}, func(p map[string]any) string { return Text(p["user"]) + " on " + Text(p["exchange"]) }},
	{"policies", Policy, policyFields, byName},
	{"operator_policies", OperatorPolicy, policyFields, byName},
	{"parameters", Parameter, map[string]field{
		"vhost": vhostField, "component": nameField, "name": nameField, "value": {Type: typeAny, Required: true},
	}, func(p map[string]any) string { return Text(p["component"]) + " " + Text(p["name"]) }},
	{"global_parameters", GlobalParameter, map[string]field{
		"name": nameField, "value": {Type: typeAny, Required: true},
	}, byName},
	{"exchanges", Exchange, map[string]field{
		"name": nameField, "vhost": vhostField, "type": {Type: typeString, Required: true}, "durable": durableField,
		"auto_delete": defaultFalseField, "internal": defaultFalseField, "arguments": argumentsField,
	}, byName},
	{"queues", Queue, map[string]field{
		"name": nameField, "vhost": vhostField, "type": {Type: typeString}, "durable": durableField,
		"auto_delete": defaultFalseField,
		"arguments":   argumentsField,
	}, byName},
	{"bindings", Binding, map[string]field{
		"source": nameField, "vhost": vhostField, "destination": nameField,
		"destination_type": {Type: typeString, Default: "queue"},
		"routing_key":      {Type: typeString, Default: "", MayBeEmpty: true}, "arguments": argumentsField,
	}, bindingName},
}

// bindingName builds a name from all properties that distinguish a binding from other bindings.
func bindingName(p map[string]any) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s -> %s %s", p["source"], p["destination_type"], p["destination"])
	if key := Text(p["routing_key"]); key != "" {
		fmt.Fprintf(&b, ", routing key %q", key)
	}
	if arguments, _ := p["arguments"].(map[string]any); len(arguments) > 0 {
		fmt.Fprintf(&b, ", arguments %s", Canonical(arguments))
	}
	return b.String()
}

// applyDefaults adds the default value of each missing property.
func (s section) applyDefaults(properties map[string]any) {
	for key, f := range s.Fields {
		if _, set := properties[key]; !set && f.Default != nil {
			properties[key] = f.Default
		}
	}
}

// Keys returns the valid keys of an entry, in sorted order.
func (s section) Keys() []string { return slices.Sorted(maps.Keys(s.Fields)) }

// Identify returns the ID of an entry. The defaults must already have been applied.
func (s section) Identify(properties map[string]any) ID {
	id := ID{Kind: s.Kind, Name: s.name(properties)}
	if _, inVHost := s.Fields["vhost"]; inVHost {
		id.VHost = Text(properties["vhost"])
	}
	return id
}

// RequiredKeys returns the keys that an entry must have.
func (s section) RequiredKeys() []string {
	var keys []string
	for _, key := range s.Keys() {
		if s.Fields[key].Required {
			keys = append(keys, key)
		}
	}
	return keys
}

// convert returns the value as the field's type, and reports whether the value is valid for that type.
func (f field) convert(value any) (any, bool) {
	switch f.Type {
	case typeString, typePattern:
		s, ok := value.(string)
		return s, ok
	case typeInteger:
		n, ok := value.(int64)
		return n, ok
	case typeBool:
		b, ok := value.(bool)
		return b, ok
	case typeMap:
		if list, isList := value.([]any); isList && len(list) == 0 {
			return map[string]any{}, true // Some release series export an empty map as an empty list.
		}
		_, ok := value.(map[string]any)
		return value, ok
	case typeTags:
		return parseTags(value)
	default:
		return value, value != nil
	}
}

// coerce converts a loosely typed value in a RabbitMQ export to the field's type, for example "true" to
// true. It is only called for values that [field.convert] has rejected.
func (f field) coerce(value any) any {
	text, isText := value.(string)
	switch {
	case isText && (f.Type == typeBool || f.Type == typeInteger):
		return ParseScalar(text)
	case value == nil || text == "" && isText:
		// Null or "" stands for an empty map or an empty pattern. For any other type, the lookup yields nil.
		return map[valueType]any{typeMap: map[string]any{}, typePattern: ""}[f.Type]
	}
	if n, isNumber := value.(int64); isNumber {
		return strconv.FormatInt(n, 10)
	}
	return value
}

// ParseScalar parses a number or a boolean. It returns any other input unchanged, as a string.
func ParseScalar(text string) any {
	var value any
	if err := json.Unmarshal([]byte(text), &value); err == nil {
		switch value.(type) {
		case float64, bool:
			return NormalizeNumber(value)
		}
	}
	return text
}

// parseTags parses a list of tags. Older release series export tags as a comma-separated string.
func parseTags(data any) (any, bool) {
	if s, ok := data.(string); ok {
		result := []any{}
		for word := range strings.SplitSeq(s, ",") {
			if word = strings.TrimSpace(word); word != "" {
				result = append(result, word)
			}
		}
		return result, true
	}
	elements, ok := data.([]any)
	for _, element := range elements {
		if _, isText := element.(string); !isText {
			return nil, false
		}
	}
	return elements, ok
}

// RabbitMQ exports virtual host limits and operator policies as parameters with these values of
// "component". This package gives each of the two a [Kind] of its own.
const (
	vHostLimitsComponent    = "vhost-limits"
	operatorPolicyComponent = "operator_policy"
)

// OwnersParameter is the name of the global parameter that records which definitions were declared from
// files. See [Owned].
const OwnersParameter = "warren_application"

// MigrationName is the prefix of the names of everything that `warren migrate` creates for its own use
// while it moves another cluster to a stack. MigrationPattern matches these names.
const (
	MigrationName    = "warren-migration"
	MigrationPattern = "^" + MigrationName + "(-back|-unrouted)?( |$)"
)

var migrationNameRegexp = regexp.MustCompile(MigrationPattern)

// BelongsToMigration reports whether a migration created the item for its own use.
func (i Item) BelongsToMigration() bool {
	switch i.Kind {
	case User, Permission, GlobalParameter, Policy, OperatorPolicy, Exchange, Queue:
		return IsMigrationName(i.Name)
	case Parameter:
		return IsMigrationName(i.Text("name"))
	case Binding:
		return IsMigrationName(i.Text("source"))
	}
	return false
}

// IsMigrationName reports whether a name matches [MigrationPattern].
func IsMigrationName(name string) bool { return migrationNameRegexp.MatchString(name) }

// isInternal reports whether the item belongs to RabbitMQ or Warren, and therefore cannot be declared by an
// application.
func (i Item) isInternal() bool {
	switch i.Kind {
	case GlobalParameter:
		return i.Name == "cluster_name" || i.Name == "cluster_tags" || i.Name == OwnersParameter ||
			i.Name == AccessParameter || strings.HasPrefix(i.Name, topology.TaskParameterPrefix) ||
			i.Name == "imported_definition_hash_value" || strings.HasPrefix(i.Name, "internal_")
	case User:
		return i.Name == topology.BackupKeyUsername
	case OperatorPolicy:
		return strings.HasPrefix(i.Name, topology.DefaultLimitPolicy)
	case Exchange:
		return i.Name == "" || isPredeclared(i.Name)
	default:
		return false
	}
}

// Normalize converts an entry from any of RabbitMQ's notations to the single form that is used for
// comparisons. The defaults must already have been applied. One entry can result in several items, such as
// a user and its limits.
func (s section) Normalize(item Item) []Item {
	p := maps.Clone(item.Properties)
	item.Properties = p
	item.ID = s.Identify(p)
	switch s.Kind {
	case VHost:
		return normalizeVHost(item)
	case User:
		limits, limited := p[KeyLimits].(map[string]any)
		delete(p, KeyLimits)
		p["tags"] = sortedTags(p["tags"])
		items := []Item{item}
		if limited && len(limits) > 0 {
			items = append(items, limitsItem(item, UserLimits, limits))
		}
		return items
	case Parameter:
		return normalizeParameter(item)
	case Queue:
		if kind := Text(p["type"]); kind != "" {
			arguments := maps.Clone(p["arguments"].(map[string]any))
			if _, ok := arguments[topology.QueueTypeArgument]; !ok {
				arguments[topology.QueueTypeArgument] = kind
			}
			p["arguments"] = arguments
		}
		delete(p, "type")
	}
	return []Item{item}
}

// normalizeVHost moves the properties under "metadata" to the top level, where older release series have
// them, and turns the limits into a separate item.
func normalizeVHost(item Item) []Item {
	p := item.Properties
	if metadata, ok := p["metadata"].(map[string]any); ok {
		for _, key := range []string{"description", "tags", "default_queue_type", KeyProtected} {
			if inner, ok := metadata[key]; ok && p[key] == nil && inner != nil {
				p[key] = inner
			}
		}
	}
	for _, key := range []string{"metadata", "tracing", "cluster_state"} {
		delete(p, key)
	}
	// Drop the deletion protection property unless it is true, so that a false value is never reported as a
	// difference from the cluster. Warren leaves it to the operator to turn the protection off.
	if p[KeyProtected] != true {
		delete(p, KeyProtected)
	}
	if kind := Text(p["default_queue_type"]); kind == "" || kind == "undefined" {
		delete(p, "default_queue_type")
	}
	if tags, ok := parseTags(p["tags"]); ok {
		p["tags"] = sortedTags(tags)
	}
	limits := limitMap(p[KeyLimits])
	delete(p, KeyLimits)
	if len(limits) == 0 {
		return []Item{item}
	}
	return []Item{item, limitsItem(item, VHostLimits, limits)}
}

// limitMap converts the limits of a virtual host to a map from name to value. Definitions files already use
// such a map, but some of RabbitMQ's exports use a list of objects with the keys "name" and "value".
func limitMap(limits any) map[string]any {
	result := map[string]any{}
	switch l := limits.(type) {
	case map[string]any:
		return l
	case []any:
		for _, element := range l {
			limit, _ := element.(map[string]any)
			if name := Text(limit["name"]); name != "" {
				result[name] = limit["value"]
			}
		}
	}
	return result
}

// limitsItem returns the separate item that represents the limits of a user or a virtual host.
func limitsItem(owner Item, kind Kind, limits map[string]any) Item {
	return Item{
		ID: ID{Kind: kind, Name: owner.Name}, Position: owner.Position,
		Properties: map[string]any{"name": owner.Name, KeyLimits: limits},
	}
}

// normalizeParameter converts virtual host limits and operator policies, which RabbitMQ exports as
// parameters, to their own kinds.
func normalizeParameter(item Item) []Item {
	p := item.Properties
	inner, isObject := p["value"].(map[string]any)
	switch component := Text(p["component"]); {
	case !isObject:
	case component == vHostLimitsComponent:
		owner := Item{ID: ID{Kind: VHost, Name: item.VHost}, Position: item.Position}
		return []Item{limitsItem(owner, VHostLimits, inner)}
	case component == operatorPolicyComponent:
		policy := map[string]any{"vhost": item.VHost, "name": p["name"]}
		maps.Copy(policy, inner)
		operatorPolicy := NewItem(OperatorPolicy, policy)
		operatorPolicy.Position = item.Position
		return []Item{operatorPolicy}
	}
	return []Item{item}
}

// AsExport returns a document in RabbitMQ's import format that contains only this item.
func (i Item) AsExport() map[string]any {
	return map[string]any{sectionOf(i.Kind).Key: []any{i.Properties}}
}

// NewItem returns an item with the given properties, and with default values for the remaining properties.
func NewItem(kind Kind, properties map[string]any) Item {
	s := sectionOf(kind)
	s.applyDefaults(properties)
	return Item{ID: s.Identify(properties), Properties: properties}
}

func sectionOf(kind Kind) section {
	return sections[slices.IndexFunc(sections, func(s section) bool { return s.Kind == kind })]
}

// sortedTags returns a sorted copy of a list of tags, because their order is not significant.
func sortedTags(tags any) []any {
	words := slices.Clone(tags.([]any))
	slices.SortFunc(words, func(a, b any) int { return strings.Compare(Text(a), Text(b)) })
	return words
}

// NormalizeNumber converts a number to an int64 if it is an integer.
func NormalizeNumber(data any) any {
	switch n := data.(type) {
	case json.Number:
		if whole, err := n.Int64(); err == nil {
			return whole
		}
		fraction, _ := n.Float64() // A json.Number is always a valid number.
		return NormalizeNumber(fraction)
	case int:
		return int64(n)
	case uint64:
		return float64(n)
	case float64:
		if whole := int64(n); float64(whole) == n && n < 1<<62 && n > -1<<62 {
			return whole
		}
	}
	return data
}

// FileSchema returns the JSON Schema of a definitions file.
func FileSchema() *topology.Schema {
	types := map[valueType]string{
		typeString: "string", typePattern: "string", typeInteger: "integer", typeBool: "boolean", typeMap: "object",
	}
	file := &topology.Schema{
		Dialect: topology.SchemaDialect, Type: "object", Properties: map[string]*topology.Schema{},
		AdditionalProperties: false,
	}
	for _, key := range ignoredKeys {
		file.Properties[key] = &topology.Schema{Description: "appears in RabbitMQ's exports and is ignored"}
	}
	for _, s := range sections {
		entry := &topology.Schema{
			Type: "object", Properties: map[string]*topology.Schema{}, AdditionalProperties: false,
			Required: s.RequiredKeys(),
		}
		for key, f := range s.Fields {
			entry.Properties[key] = &topology.Schema{Type: types[f.Type], Description: string(f.Type),
				Default: f.Default}
		}
		file.Properties[s.Key] = &topology.Schema{Type: "array", Items: entry}
	}
	return file
}
