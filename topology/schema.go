package topology

// Schema is a JSON Schema, as far as Warren's files need one: https://json-schema.org/draft-07.
type Schema struct {
	Dialect     string `json:"$schema,omitempty"`
	Description string `json:"description,omitempty"`
	// Type is empty for a value that has several forms, or any.
	Type     string    `json:"type,omitempty"`
	Pattern  string    `json:"pattern,omitempty"`
	AnyOf    []*Schema `json:"anyOf,omitempty"`
	Default  any       `json:"default,omitempty"`
	Items    *Schema   `json:"items,omitempty"`
	Required []string  `json:"required,omitempty"`
	// Properties are the keys that a map may have. Others says what else it may have: false, or a *Schema.
	Properties map[string]*Schema `json:"properties,omitempty"`
	Patterns   map[string]*Schema `json:"patternProperties,omitempty"`
	Others     any                `json:"additionalProperties,omitempty"`
	// Secret reports that the value must be stored encrypted.
	Secret bool `json:"-"`
}

// SchemaDialect is the version of JSON Schema that most editors know.
const SchemaDialect = "http://json-schema.org/draft-07/schema#"
