// Package suggest produces "did you mean" hints for misspelled names.
package suggest

import (
	"slices"
	"strconv"
	"strings"

	"github.com/agext/levenshtein"
)

// DidYouMean returns a hint such as `; did you mean "x"?` to append to an error message. It suggests the
// first word that starts with input or, if there is none, the most similar word. It returns "" if no word
// is similar.
func DidYouMean[T ~string](input T, words []T) string {
	if len(words) == 0 {
		return ""
	}
	closest := slices.MinFunc(words, func(a, b T) int {
		return editDistance(input, a) - editDistance(input, b)
	})
	prefixMatch := slices.IndexFunc(words, func(w T) bool {
		return input != "" && strings.HasPrefix(string(w), string(input))
	})
	// Without a prefix match, the closest word is suggested only if it differs from input by at most one edit,
	// plus one more for every three characters of input.
	if prefixMatch >= 0 {
		closest = words[prefixMatch]
	} else if editDistance(input, closest) > 1+len(input)/3 {
		return ""
	}
	return "; did you mean " + strconv.Quote(string(closest)) + "?"
}

// editDistance returns the case-insensitive Levenshtein distance between two words.
func editDistance[T ~string](a, b T) int {
	return levenshtein.Distance(strings.ToLower(string(a)), strings.ToLower(string(b)), nil)
}
