// Package english formats counts, lists and sizes for the messages that Warren prints.
package english

import (
	"fmt"
	"strings"

	"github.com/docker/go-units"
)

// Plural returns a count followed by the singular or plural of a noun, such as "1 node" or "2 policies".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, found := strings.CutSuffix(noun, "y"); found {
		noun = stem + "ie"
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// List joins items in the form "a, b and c".
func List[T any](items []T) string {
	words := Truncate(items, len(items))
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " and " + words[n-1]
	}
	return strings.Join(words, "")
}

// Truncate formats the first limit items, and replaces any others with an element such as "and 3 more".
func Truncate[T any](items []T, limit int) []string {
	var words []string
	for i, item := range items {
		if i == limit {
			return append(words, fmt.Sprintf("and %d more", len(items)-limit))
		}
		words = append(words, fmt.Sprint(item))
	}
	return words
}

// Bytes formats a size in binary units, such as "1.5 KiB".
func Bytes(n int64) string {
	if n < units.KiB {
		return fmt.Sprintf("%d B", n)
	}
	return units.CustomSize("%.1f %s", float64(n), units.KiB, []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"})
}
