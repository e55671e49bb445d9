package plan

import "encoding/json"

// Maybe is a value that may be unknown because it could not be observed. The zero value is unknown. In
// JSON, an unknown value is null.
type Maybe[T comparable] struct {
	value T
	known bool
}

// Known returns a Maybe with a known value.
func Known[T comparable](value T) Maybe[T] { return Maybe[T]{value: value, known: true} }

// Get returns the value, and whether it is known.
func (m Maybe[T]) Get() (value T, known bool) { return m.value, m.known }

// Is reports whether m is known and equal to value.
func (m Maybe[T]) Is(value T) bool { return m.known && m.value == value }

// Or returns the value, or fallback if the value is unknown.
func (m Maybe[T]) Or(fallback T) T {
	if m.known {
		return m.value
	}
	return fallback
}

// MarshalJSON encodes an unknown value as null.
func (m Maybe[T]) MarshalJSON() ([]byte, error) {
	if !m.known {
		return []byte("null"), nil
	}
	return json.Marshal(m.value)
}

// UnmarshalJSON decodes null as an unknown value.
func (m *Maybe[T]) UnmarshalJSON(data []byte) error {
	*m = Maybe[T]{}
	if string(data) == "null" {
		return nil
	}
	m.known = true
	return json.Unmarshal(data, &m.value)
}
