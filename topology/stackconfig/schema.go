package stackconfig

import (
	"reflect"
	"regexp"
	"strings"

	"warren/topology"
)

// FileSchema returns the schema of Pulumi.<stack>.yaml.
func FileSchema() *topology.Schema {
	encrypted := &topology.Schema{Type: "object", Required: []string{"secure"}}
	// Pulumi writes booleans and numbers to the file as quoted strings.
	quotedScalar := &topology.Schema{Type: "string", Pattern: `^(true|false|[0-9.]+)$`}
	config := &topology.Schema{
		Type: "object", Properties: map[string]*topology.Schema{}, AdditionalProperties: false,
		PatternProperties: map[string]*topology.Schema{"^(docker|pulumi):": {}},
	}
	for key, s := range SettingsSchema().Properties {
		// Any setting may be encrypted, because it may contain a password.
		config.Properties[Namespace+key] = &topology.Schema{
			Description: s.Description, AnyOf: []*topology.Schema{s, encrypted, quotedScalar},
		}
	}
	return &topology.Schema{
		Dialect: topology.SchemaDialect, Type: "object", Properties: map[string]*topology.Schema{"config": config},
	}
}

// SettingsSchema returns the schema of the settings. Its keys do not include the prefix "warren:".
func SettingsSchema() *topology.Schema {
	all := &topology.Schema{Type: "object", Properties: map[string]*topology.Schema{},
		AdditionalProperties: false}
	for _, s := range allSettings(new(topology.Config)) {
		var schema *topology.Schema
		outer, inner, nested := strings.Cut(s.key, ".")
		switch {
		case nested:
			schema = all.Properties[outer]
			if schema.AnyOf != nil {
				// The outer setting is either a boolean or an object. Nested settings belong to the object.
				schema = schema.AnyOf[1]
			}
			schema = schema.Properties[inner]
		case s.field.IsValid():
			schema = schemaOf(s.field.Type())
			all.Properties[outer] = schema
		default:
			// This setting has no field in topology.Config from which a type could be derived.
			schema = &topology.Schema{Type: "string", Secret: strings.Contains(s.description, "secret")}
			if s.key == "userPasswords" {
				schema.Type = "object"
			}
			all.Properties[outer] = schema
		}
		schema.Description = markupPattern.ReplaceAllString(s.description, "$1")
	}
	return all
}

// markupPattern matches the backticks and links in a Markdown description. Replacing the matches with "$1"
// removes the markup and keeps the text of the links.
var markupPattern = regexp.MustCompile("`|" + `\[([^]]+)\]\([^)]+\)`)

// schemaOf returns the schema of the values that [Decode] accepts for a type.
func schemaOf(t reflect.Type) *topology.Schema {
	either := func(simple string, other *topology.Schema) *topology.Schema {
		return &topology.Schema{AnyOf: []*topology.Schema{{Type: simple}, other}}
	}
	switch reflect.Zero(t).Interface().(type) {
	case topology.NodesConfig:
		return either("integer", schemaOf(reflect.TypeFor[[]topology.Node]()))
	case topology.FilesConfig:
		return either("string", schemaOf(reflect.TypeFor[[]string]()))
	case topology.MonitoringConfig:
		return either("boolean", schemaOfStruct(t))
	}
	switch t.Kind() {
	case reflect.Struct:
		return schemaOfStruct(t)
	case reflect.Slice:
		return &topology.Schema{Type: "array", Items: schemaOf(t.Elem())}
	case reflect.Map:
		return &topology.Schema{Type: "object", AdditionalProperties: schemaOf(t.Elem())}
	case reflect.Pointer:
		return schemaOf(t.Elem())
	}
	return &topology.Schema{Type: map[reflect.Kind]string{
		reflect.String: "string", reflect.Int: "integer", reflect.Float64: "number", reflect.Bool: "boolean",
	}[t.Kind()]}
}

func schemaOfStruct(t reflect.Type) *topology.Schema {
	schema := &topology.Schema{Type: "object", Properties: map[string]*topology.Schema{},
		AdditionalProperties: false}
	for field := range t.Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "-" {
			schema.Properties[name] = schemaOf(field.Type)
		}
	}
	return schema
}
