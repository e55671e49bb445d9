package clients

import (
	"fmt"
	"math"
	"reflect"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// This file validates AMQP field tables. AMQP 0-9-1 has fewer types than Go, and neither amqp091-go nor the
// broker handles every invalid value safely. amqp091-go truncates integers, detects overlong names only in
// the middle of a frame (which closes the connection), and cannot decode tables that are nested more than
// 32 levels deep. RabbitMQ cannot decode floating-point numbers that are not finite.

const (
	// maxShortString is the maximum length in bytes of an AMQP short string, such as a field name.
	maxShortString = 255
	// maxTableDepth and maxTableElements are the limits of amqp091-go's decoder.
	maxTableDepth    = 32
	maxTableElements = 8192
)

// normalizeTable converts headers to an amqp.Table whose values amqp091-go encodes without loss. It also
// returns the encoded size in bytes, which includes the table's 4-byte length prefix. The table is a copy,
// so the caller can continue to use the map.
func normalizeTable(headers map[string]any) (amqp.Table, int, error) {
	if len(headers) == 0 {
		return nil, 4, nil
	}
	return normalizeMap(reflect.ValueOf(headers), 0)
}

func normalizeMap(headers reflect.Value, depth int) (amqp.Table, int, error) {
	if err := checkNesting(headers.Len(), depth); err != nil {
		return nil, 0, err
	}
	result := make(amqp.Table, headers.Len())
	size := 4 // the length prefix
	for key, value := range headers.Seq2() {
		name := key.String()
		if len(name) > maxShortString {
			return nil, 0, fmt.Errorf("the name %.20q... is %d bytes long, but the maximum is %d",
				name, len(name), maxShortString)
		}
		v, n, err := normalizeField(value.Interface(), depth)
		if err != nil {
			return nil, 0, fmt.Errorf("%q: %w", name, err)
		}
		result[name] = v
		size += 1 + len(name) + n // the name is preceded by its length, in one byte
	}
	return result, size, nil
}

func normalizeArray(values reflect.Value, depth int) ([]any, int, error) {
	if err := checkNesting(values.Len(), depth); err != nil {
		return nil, 0, err
	}
	result := make([]any, values.Len())
	size := 4 // the length prefix
	for i := range result {
		v, n, err := normalizeField(values.Index(i).Interface(), depth)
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
		return fmt.Errorf("the value is nested more than %d levels deep", maxTableDepth)
	}
	if elements > maxTableElements {
		return fmt.Errorf("the value has %d elements, but the maximum is %d", elements, maxTableElements)
	}
	return nil
}

// normalizeField converts a value to a type that amqp091-go encodes without loss. It also returns the
// encoded size in bytes, which is one byte for the type tag plus the size of the value. A string or a byte
// slice also has a 4-byte length prefix.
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
		return int64(v), 9, nil // amqp091-go would truncate an int to 32 bits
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
	case time.Time:
		return v, 9, nil
	case amqp.Decimal:
		return v, 6, nil
	}
	switch v := reflect.ValueOf(value); {
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return append([]byte(nil), v.Bytes()...), 5 + v.Len(), nil
	case v.Kind() == reflect.Slice:
		return withTypeTag(normalizeArray(v, depth+1))
	case v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String:
		return withTypeTag(normalizeMap(v, depth+1))
	default:
		return nil, 0, fmt.Errorf("type %T cannot be encoded in AMQP 0-9-1", value)
	}
}

// withTypeTag adds the one-byte type tag to the size of a table or an array.
func withTypeTag[T any](value T, size int, err error) (any, int, error) { return value, 1 + size, err }

// toSigned converts v to an int64. Its results are those of normalizeField.
func toSigned(v uint64) (any, int, error) {
	if v > math.MaxInt64 {
		return nil, 0,
			fmt.Errorf("%d does not fit into an int64, the largest integer type that RabbitMQ accepts", v)
	}
	return int64(v), 9, nil
}

func checkFinite(v float64) error {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return fmt.Errorf("%v is not allowed, because RabbitMQ accepts only finite numbers", v)
	}
	return nil
}

// headerInt returns the value of an integer header of any size, or 0 if the value is not an integer.
func headerInt(value any) int64 {
	switch v := reflect.ValueOf(value); {
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return int64(v.Uint())
	default:
		return 0
	}
}

// checkShortString returns an error if s is too long for an AMQP short string. name describes s in the
// error message.
func checkShortString(name, s string) error {
	if len(s) > maxShortString {
		return fmt.Errorf("%s is %d bytes long, but the maximum is %d", name, len(s), maxShortString)
	}
	return nil
}
