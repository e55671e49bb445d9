// Package english formats words for the messages that Warren prints.
package english

import (
	"fmt"
	"strings"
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
