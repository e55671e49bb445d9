package clients

import (
	"fmt"
	"math"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// AMQP 0-9-1 has fewer types than Go, and neither the client library nor the broker catches all that does not
// fit: the library cuts off integers, finds out about names that are too long only in the middle of a frame,
// at the cost of the connection, and does not read back what is nested deeper than 32 levels; RabbitMQ's
// decoder does not take floating point numbers that are not finite. So field tables are checked here.

const (
	// maxShortString is how many bytes a short string has at most, such as the name of a field.
	maxShortString = 255
	// maxTableDepth and maxTableElements are what amqp091-go reads at most.
	maxTableDepth    = 32
	maxTableElements = 8192
)

// normalizeTable returns headers as a table of the library's, with values that the library encodes
// faithfully, and the size of the encoded table in bytes. The table is a copy, so that the caller may go on
// using the map.
func normalizeTable(headers map[string]any) (amqp.Table, int, error) {
	if len(headers) == 0 {
		return nil, 4, nil
	}
	return normalizeMap(headers, 0)
}

func normalizeMap(headers map[string]any, depth int) (amqp.Table, int, error) {
	if err := checkNesting(len(headers), depth); err != nil {
		return nil, 0, err
	}
	result := make(amqp.Table, len(headers))
	size := 4
	for name, value := range headers {
		if len(name) > maxShortString {
			return nil, 0, fmt.Errorf("the name %.20q... is %d bytes long, at most %d are possible",
				name, len(name), maxShortString)
		}
		v, n, err := normalizeField(value, depth)
		if err != nil {
			return nil, 0, fmt.Errorf("%q: %w", name, err)
		}
		result[name] = v
		size += 1 + len(name) + n
	}
	return result, size, nil
}

func normalizeArray(values []any, depth int) ([]any, int, error) {
	if err := checkNesting(len(values), depth); err != nil {
		return nil, 0, err
	}
	result := make([]any, len(values))
	size := 4
	for i, value := range values {
		v, n, err := normalizeField(value, depth)
		if err != nil {
			return nil, 0, fmt.Errorf("element %d: %w", i, err)
		}
		result[i] = v
		size += n
	}
	return result, size, nil
}

func checkNesting(elements, depth int) error {
	if depth > maxTableDepth {
		return fmt.Errorf("it is nested deeper than %d levels", maxTableDepth)
	}
	if elements > maxTableElements {
		return fmt.Errorf("it has %d elements, at most %d are possible", elements, maxTableElements)
	}
	return nil
}

// normalizeField returns a value as the library encodes it faithfully, and the encoded size.
func normalizeField(value any, depth int) (any, int, error) {
	switch v := value.(type) {
	case nil:
		return v, 1, nil
	case bool, int8, uint8:
		return v, 2, nil
	case int16, uint16:
		return v, 3, nil
	case int32, uint32:
		return v, 5, nil
	case int64:
		return v, 9, nil
	case int:
		return int64(v), 9, nil // the library would make 32 bits of it
	case uint:
		return toSigned(uint64(v))
	case uint64:
		return toSigned(v)
	case float32:
		return v, 5, checkFinite(float64(v))
	case float64:
		return v, 9, checkFinite(v)
	case string:
		return v, 5 + len(v), nil
	case []byte:
		return append([]byte(nil), v...), 5 + len(v), nil
	case time.Time:
		return v, 9, nil
	case amqp.Decimal:
		return v, 6, nil
	case amqp.Table:
		return withTypeTag(normalizeMap(v, depth+1))
	case map[string]any:
		return withTypeTag(normalizeMap(v, depth+1))
	case []any:
		return withTypeTag(normalizeArray(v, depth+1))
	default:
		return nil, 0, fmt.Errorf("a %T cannot be expressed in AMQP 0-9-1", value)
	}
}

func withTypeTag[T any](value T, size int, err error) (any, int, error) { return value, 1 + size, err }

func toSigned(v uint64) (any, int, error) {
	if v > math.MaxInt64 {
		return nil, 0, fmt.Errorf("%d does not fit into 64 bits with a sign, "+
			"the longest integer that RabbitMQ takes", v)
	}
	return int64(v), 9, nil
}

func checkFinite(v float64) error {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return fmt.Errorf("%v is not finite, and RabbitMQ takes no such number", v)
	}
	return nil
}

// headerInt is the value of a header that holds an integer of any size; 0 if it holds none.
func headerInt(value any) int64 {
	switch v := value.(type) {
	case int64:
		return v
	case int32:
		return int64(v)
	case int16:
		return int64(v)
	case int8:
		return int64(v)
	case uint8:
		return int64(v)
	case uint16:
		return int64(v)
	case uint32:
		return int64(v)
	default:
		return 0
	}
}

// checkShortString checks what AMQP carries with a length of one byte.
func checkShortString(what, s string) error {
	if len(s) > maxShortString {
		return fmt.Errorf("%s is %d bytes long, at most %d are possible", what, len(s), maxShortString)
	}
	return nil
}
