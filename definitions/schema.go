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

// form is the form of a value.
type form string

// The forms, in the words of messages.
const (
	formText    form = "text"
	formNumber  form = "a whole number"
	formFlag    form = "true or false"
	formObject  form = "a map of keys and values"
	formWords   form = "a list of words, or words with commas between them"
	formPattern form = "a regular expression"
	formAny     form = "a value"
)

// field is a key of an entry.
type field struct {
	// Form is the form of its value.
	Form form
	// Required fields must be written. Others have a default, or, if that is nil, are not compared unless
	// they are written.
	Required bool
	Default  any
	// MayBeEmpty is for text that may be "".
	MayBeEmpty bool
}

// section is a list of entries of one kind.
type section struct {
	// Key is the key of the section in a file.
	Key    string
	Kind   Kind
	Fields map[string]field
	// name is what names an entry among others of its kind in its virtual host.
	name func(properties map[string]any) string
}

// Keys that more than one place needs.
const (
	KeyPasswordHash = "password_hash"
	KeyHashing      = "hashing_algorithm"
	KeyLimits       = "limits"
	KeyProtected    = "protected_from_deletion"
	keyDefinition   = "definition"
	keyApplyTo      = "apply-to"
)

var (
	vhostField = field{Form: formText, Default: topology.DefaultVirtualHost}
	nameField  = field{Form: formText, Required: true}
	// rightsField may be empty: RabbitMQ then matches nothing.
	rightsField    = field{Form: formPattern, Required: true, MayBeEmpty: true}
	argumentsField = field{Form: formObject, Default: map[string]any{}}
	durableField   = field{Form: formFlag, Default: true}
	falseField     = field{Form: formFlag, Default: false}
)

func byName(properties map[string]any) string { return Text(properties["name"]) }

// Text is a value that is text, or "".
func Text(v any) string {
	s, _ := v.(string)
	return s
}

// policyFields are those of policies and operator policies.
var policyFields = map[string]field{
	"vhost": vhostField, "name": nameField,
	"pattern":  {Form: formPattern, Required: true, MayBeEmpty: true},
	keyApplyTo: {Form: formText, Default: "all"}, keyDefinition: {Form: formObject, Required: true},
	"priority": {Form: formNumber, Default: int64(0)},
}

// sections are the sections of a file.
var sections = []section{
	{"vhosts", VHost, map[string]field{
		"name": nameField, "description": {Form: formText, MayBeEmpty: true}, "tags": {Form: formWords},
		"default_queue_type": {Form: formText, MayBeEmpty: true}, "metadata": {Form: formObject},
		"tracing": {Form: formFlag}, KeyLimits: {Form: formAny}, KeyProtected: {Form: formFlag},
		"cluster_state": {Form: formObject},
	}, byName},
	{"users", User, map[string]field{
		"name": nameField, "tags": {Form: formWords, Default: []any{}},
		KeyPasswordHash: {Form: formText, MayBeEmpty: true}, KeyHashing: {Form: formText},
		KeyLimits:  {Form: formObject},
		"password": {Form: formText, MayBeEmpty: true},
	}, byName},
	{"permissions", Permission, map[string]field{
		"user": nameField, "vhost": vhostField, "configure": rightsField, "write": rightsField, "read": rightsField,
	}, func(p map[string]any) string { return Text(p["user"]) }},
	{"topic_permissions", TopicPermission, map[string]field{
		"user": nameField, "vhost": vhostField, "exchange": {Form: formText, Required: true, MayBeEmpty: true},
		"write": rightsField, "read": rightsField,
	}, func(p map[string]any) string { return Text(p["user"]) + " on " + Text(p["exchange"]) }},
	{"policies", Policy, policyFields, byName},
	{"operator_policies", OperatorPolicy, policyFields, byName},
	{"parameters", Parameter, map[string]field{
		"vhost": vhostField, "component": nameField, "name": nameField, "value": {Form: formAny, Required: true},
	}, func(p map[string]any) string { return Text(p["component"]) + " " + Text(p["name"]) }},
	{"global_parameters", GlobalParameter, map[string]field{
		"name": nameField, "value": {Form: formAny, Required: true},
	}, byName},
	{"exchanges", Exchange, map[string]field{
		"name": nameField, "vhost": vhostField, "type": {Form: formText, Required: true}, "durable": durableField,
		"auto_delete": falseField, "internal": falseField, "arguments": argumentsField,
	}, byName},
	{"queues", Queue, map[string]field{
		"name": nameField, "vhost": vhostField, "type": {Form: formText}, "durable": durableField,
		"auto_delete": falseField,
		"arguments":   argumentsField,
	}, byName},
	{"bindings", Binding, map[string]field{
		"source": nameField, "vhost": vhostField, "destination": nameField,
		"destination_type": {Form: formText, Default: "queue"},
		"routing_key":      {Form: formText, Default: "", MayBeEmpty: true}, "arguments": argumentsField,
	}, bindingName},
}

// bindingName names a binding by everything that tells it from others.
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

// Complete gives properties the defaults of their kind.
func (s section) Complete(properties map[string]any) {
	for key, f := range s.Fields {
		if _, set := properties[key]; !set && f.Default != nil {
			properties[key] = f.Default
		}
	}
}

// Keys are the keys that an entry may have.
func (s section) Keys() []string { return slices.Sorted(maps.Keys(s.Fields)) }

// Identify names an entry whose properties are complete.
func (s section) Identify(properties map[string]any) ID {
	id := ID{Kind: s.Kind, Name: s.name(properties)}
	if _, inVHost := s.Fields["vhost"]; inVHost {
		id.VHost = Text(properties["vhost"])
	}
	return id
}

// RequiredKeys are the keys that an entry must have.
func (s section) RequiredKeys() []string {
	var keys []string
	for _, key := range s.Keys() {
		if s.Fields[key].Required {
			keys = append(keys, key)
		}
	}
	return keys
}

// Read returns a value in its field's form, and whether it has that form.
func (f field) Read(value any) (any, bool) {
	switch f.Form {
	case formText, formPattern:
		s, ok := value.(string)
		return s, ok
	case formNumber:
		n, ok := value.(int64)
		return n, ok
	case formFlag:
		b, ok := value.(bool)
		return b, ok
	case formObject:
		if list, isList := value.([]any); isList && len(list) == 0 {
			return map[string]any{}, true // some series export an empty map as an empty list
		}
		_, ok := value.(map[string]any)
		return value, ok
	case formWords:
		return wordList(value)
	default:
		return value, value != nil
	}
}

// coerce returns what an export means by a value in another form, such as "true" for true.
func (f field) coerce(value any) any {
	switch text, isText := value.(string); {
	case isText && (f.Form == formFlag || f.Form == formNumber):
		return Scalar(text)
	case value == nil || text == "" && isText:
		return map[form]any{formObject: map[string]any{}, formPattern: ""}[f.Form]
	}
	if n, isNumber := value.(int64); isNumber {
		return strconv.FormatInt(n, 10)
	}
	return value
}

// Scalar reads a number, true or false; everything else is text.
func Scalar(written string) any {
	var value any
	if err := json.Unmarshal([]byte(written), &value); err == nil {
		switch value.(type) {
		case float64, bool:
			return NormalNumber(value)
		}
	}
	return written
}

// wordList reads tags, which older series export as text with commas.
func wordList(data any) (any, bool) {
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

// The components of parameters that have kinds of their own here.
const (
	vHostLimitsComponent    = "vhost-limits"
	operatorPolicyComponent = "operator_policy"
)

// OwnersParameter is the global parameter in which a cluster remembers what was declared from files.
const OwnersParameter = "warren_application"

// MigrationName is the prefix of the names of everything that a migration creates for itself, and
// MigrationPattern matches these names.
const (
	MigrationName    = "warren-migration"
	MigrationPattern = "^" + MigrationName + "(-back|-unrouted)?( |$)"
)

var migrationNames = regexp.MustCompile(MigrationPattern)

// OfMigration reports whether a migration has created the item for itself.
func (i Item) OfMigration() bool {
	switch i.Kind {
	case User, Permission, GlobalParameter, Policy, OperatorPolicy, Exchange, Queue:
		return migrationNames.MatchString(i.Name)
	case Parameter:
		return migrationNames.MatchString(i.Text("name"))
	case Binding:
		return migrationNames.MatchString(i.Text("source"))
	}
	return false
}

// Internal reports whether a thing is RabbitMQ's own or Warren's, so that no application declares it.
func (i Item) Internal() bool {
	switch i.Kind {
	case GlobalParameter:
		return i.Name == "cluster_name" || i.Name == "cluster_tags" || i.Name == OwnersParameter ||
			strings.HasPrefix(i.Name, topology.TaskParameterPrefix) ||
			i.Name == "imported_definition_hash_value" || strings.HasPrefix(i.Name, "internal_")
	case User:
		return i.Name == topology.BackupKeyUsername
	case Exchange:
		return i.Name == "" || Predeclared(i.Name)
	default:
		return false
	}
}

// Normalize writes one entry in the one way in which everything is compared, whichever of RabbitMQ's ways it
// was written in. The properties are complete. An entry may say more than one thing, such as a user and its
// limits.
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
		p["tags"] = sortedWords(p["tags"])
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
			if _, said := arguments[topology.QueueTypeArgument]; !said {
				arguments[topology.QueueTypeArgument] = kind
			}
			p["arguments"] = arguments
		}
		delete(p, "type")
	}
	return []Item{item}
}

// normalizeVHost takes what metadata repeats to where it was before there were any, and splits the limits
// off.
func normalizeVHost(item Item) []Item {
	p := item.Properties
	if metadata, ok := p["metadata"].(map[string]any); ok {
		for _, key := range []string{"description", "tags", "default_queue_type", KeyProtected} {
			if inner, said := metadata[key]; said && p[key] == nil && inner != nil {
				p[key] = inner
			}
		}
	}
	for _, key := range []string{"metadata", "tracing", "cluster_state"} {
		delete(p, key)
	}
	if p[KeyProtected] != true { // only an operator ends the protection
		delete(p, KeyProtected)
	}
	if kind := Text(p["default_queue_type"]); kind == "" || kind == "undefined" {
		delete(p, "default_queue_type")
	}
	if tags, ok := wordList(p["tags"]); ok {
		p["tags"] = sortedWords(tags)
	}
	limits := limitMap(p[KeyLimits])
	delete(p, KeyLimits)
	if len(limits) == 0 {
		return []Item{item}
	}
	return []Item{item, limitsItem(item, VHostLimits, limits)}
}

// limitMap reads limits, which are a map in files and a list of names and values in some exports.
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

func limitsItem(of Item, kind Kind, limits map[string]any) Item {
	return Item{
		ID: ID{Kind: kind, Name: of.Name}, At: of.At,
		Properties: map[string]any{"name": of.Name, KeyLimits: limits},
	}
}

// normalizeParameter finds the kinds that RabbitMQ exports among the parameters.
func normalizeParameter(item Item) []Item {
	p := item.Properties
	inner, isObject := p["value"].(map[string]any)
	switch component := Text(p["component"]); {
	case !isObject:
	case component == vHostLimitsComponent:
		owner := Item{ID: ID{Kind: VHost, Name: item.VHost}, At: item.At}
		return []Item{limitsItem(owner, VHostLimits, inner)}
	case component == operatorPolicyComponent:
		policy := map[string]any{"vhost": item.VHost, "name": p["name"]}
		maps.Copy(policy, inner)
		operator := NewItem(OperatorPolicy, policy)
		operator.At = item.At
		return []Item{operator}
	}
	return []Item{item}
}

// AsExport returns definitions, as RabbitMQ imports them, that have nothing but the item.
func (i Item) AsExport() map[string]any {
	return map[string]any{sectionOf(i.Kind).Key: []any{i.Properties}}
}

// NewItem returns an item with some properties, and the defaults of the others.
func NewItem(kind Kind, properties map[string]any) Item {
	s := sectionOf(kind)
	s.Complete(properties)
	return Item{ID: s.Identify(properties), Properties: properties}
}

func sectionOf(kind Kind) section {
	return sections[slices.IndexFunc(sections, func(s section) bool { return s.Kind == kind })]
}

// sortedWords sorts tags, whose order says nothing.
func sortedWords(tags any) []any {
	words := slices.Clone(tags.([]any))
	slices.SortFunc(words, func(a, b any) int { return strings.Compare(Text(a), Text(b)) })
	return words
}

// NormalNumber makes an int64 of every number that is whole.
func NormalNumber(data any) any {
	switch n := data.(type) {
	case json.Number:
		if whole, err := n.Int64(); err == nil {
			return whole
		}
		fraction, _ := n.Float64() // it is a number
		return NormalNumber(fraction)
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

// normal makes whole numbers int64 in a value that was decoded from JSON.
func normal(data any) any {
	switch v := data.(type) {
	case map[string]any:
		object := make(map[string]any, len(v))
		for key, inner := range v {
			object[key] = normal(inner)
		}
		return object
	case []any:
		list := make([]any, len(v))
		for i, inner := range v {
			list[i] = normal(inner)
		}
		return list
	default:
		return NormalNumber(data)
	}
}

// FileSchema returns the JSON Schema of an application's file.
func FileSchema() *topology.Schema {
	types := map[form]string{
		formText: "string", formPattern: "string", formNumber: "integer", formFlag: "boolean", formObject: "object",
	}
	file := &topology.Schema{
		Dialect: topology.SchemaDialect, Type: "object", Properties: map[string]*topology.Schema{}, Others: false,
	}
	for _, key := range ignored {
		file.Properties[key] = &topology.Schema{Description: "in RabbitMQ's exports; ignored"}
	}
	for _, s := range sections {
		entry := &topology.Schema{
			Type: "object", Properties: map[string]*topology.Schema{}, Others: false, Required: s.RequiredKeys(),
		}
		for key, f := range s.Fields {
			entry.Properties[key] = &topology.Schema{Type: types[f.Form], Description: string(f.Form),
				Default: f.Default}
		}
		file.Properties[s.Key] = &topology.Schema{Type: "array", Items: entry}
	}
	return file
}
