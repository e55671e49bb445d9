package topology

import "fmt"

// FormatV1 is the type of the field that contains the format version of a stored JSON record, for a record
// whose format has only had compatible changes. It is always encoded as 1. A record without the field has
// that format too, and decoding any other version fails.
type FormatV1 struct{}

// MarshalJSON encodes the version.
func (FormatV1) MarshalJSON() ([]byte, error) { return []byte("1"), nil }

// UnmarshalJSON returns an error unless the version is 1.
func (*FormatV1) UnmarshalJSON(version []byte) error {
	if string(version) == "1" {
		return nil
	}
	return fmt.Errorf("it has format version %.20s, but this release of Warren supports only version 1: "+
		"install a newer release", version)
}
