// Package suggest finds the word that somebody probably meant, for "did you mean".
package suggest

import (
	"slices"
	"strconv"
	"strings"

	"github.com/agext/levenshtein"
)

// DidYouMean asks "did you mean" the word that was abbreviated, or else the one closest to what was written.
// It is to be appended to an error, and empty if no word is close.
func DidYouMean[T ~string](written T, words []T) string {
	if len(words) == 0 {
		return ""
	}
	closest := slices.MinFunc(words, func(a, b T) int {
		return editDistance(written, a) - editDistance(written, b)
	})
	abbreviated := slices.IndexFunc(words, func(w T) bool {
		return written != "" && strings.HasPrefix(string(w), string(written))
	})
	if abbreviated >= 0 {
		closest = words[abbreviated]
	} else if editDistance(written, closest) > 1+len(written)/3 {
		return ""
	}
	return "; did you mean " + strconv.Quote(string(closest)) + "?"
}

// editDistance is the Levenshtein distance of two words, regardless of case.
func editDistance[T ~string](a, b T) int {
	return levenshtein.Distance(strings.ToLower(string(a)), strings.ToLower(string(b)), nil)
}
