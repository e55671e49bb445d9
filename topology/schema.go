package topology

// Schema is the subset of JSON Schema that is needed to describe Warren's files. See
// https://json-schema.org/draft-07.
type Schema struct {
	Dialect     string `json:"$schema,omitempty"`
	Description string `json:"description,omitempty"`
	// Type is empty if the value can have more than one type.
	Type     string    `json:"type,omitempty"`
	Pattern  string    `json:"pattern,omitempty"`
	AnyOf    []*Schema `json:"anyOf,omitempty"`
	Default  any       `json:"default,omitempty"`
	Items    *Schema   `json:"items,omitempty"`
	Required []string  `json:"required,omitempty"`
	// Properties describes the known keys of an object. AdditionalProperties is either false, which forbids
	// other keys, or a *Schema for their values.
	Properties           map[string]*Schema `json:"properties,omitempty"`
	PatternProperties    map[string]*Schema `json:"patternProperties,omitempty"`
	AdditionalProperties any                `json:"additionalProperties,omitempty"`
	// Secret reports whether the value must be stored encrypted. It is Warren's own addition, and is not part
	// of JSON Schema.
	Secret bool `json:"-"`
}

// SchemaDialect is the version of JSON Schema that most editors support.
const SchemaDialect = "http://json-schema.org/draft-07/schema#"
