package definitions

import (
	"slices"
	"strings"
)

// In an example of a routing key, these words stand for one word and for any number of words that no binding
// mentions. An exchange routes each of them like any other single word.
const (
	anyWord  = "\x00"
	anyWords = "\x01"
)

// topicExample returns the most general routing key that the pattern of a topic binding matches.
func topicExample(pattern string) string {
	words := strings.Split(pattern, ".")
	for i, word := range words {
		switch word {
		case "*":
			words[i] = anyWord
		case "#":
			words[i] = anyWords
		}
	}
	return strings.Join(words, ".")
}

// matchesTopic reports whether a routing key matches the pattern of a topic binding.
func matchesTopic(pattern, key string) bool {
	wildcard := strings.IndexAny(pattern, "*#")
	if wildcard < 0 {
		return pattern == key
	}
	// Most bindings already differ before their first wildcard, which is much cheaper to find out.
	if !strings.HasPrefix(key, strings.TrimSuffix(pattern[:wildcard], ".")) {
		return false
	}

	words := strings.Split(key, ".")
	// matched[n] is true if the part of the pattern that has been read matches the first n words.
	matched := make([]bool, len(words)+1)
	matched[0] = true
	for part := range strings.SplitSeq(pattern, ".") {
		next := make([]bool, len(words)+1)
		for n := range next {
			if part == "#" {
				next[n] = matched[n] || n > 0 && next[n-1]
			} else {
				next[n] = n > 0 && matched[n-1] && (part == "*" || part == words[n-1])
			}
		}
		matched = next
	}
	return matched[len(words)]
}

// commonExample returns a routing key that fits two examples, if there is one.
func commonExample(a, b string) (key string, exists bool) {
	words, exists := commonWords(strings.Split(a, "."), strings.Split(b, "."), map[[2]int]bool{})
	return strings.Join(words, "."), exists
}

// commonWords is the recursive part of commonExample. tried contains the lengths of a and b that have been
// tried, because many wildcards would otherwise take exponential time.
func commonWords(a, b []string, tried map[[2]int]bool) (words []string, exists bool) {
	if len(a) == 0 || len(b) == 0 {
		return nil, !slices.ContainsFunc(slices.Concat(a, b), func(word string) bool { return word != anyWords })
	}
	if tried[[2]int{len(a), len(b)}] {
		return nil, false
	}
	tried[[2]int{len(a), len(b)}] = true

	// continueWith returns the common words of two remainders, after the given word.
	continueWith := func(word string, a, b []string) ([]string, bool) {
		rest, exists := commonWords(a, b, tried)
		return append([]string{word}, rest...), exists
	}
	switch {
	case a[0] == anyWords:
		if words, exists := commonWords(a[1:], b, tried); exists {
			return words, true
		}
		return continueWith(b[0], a, b[1:])
	case b[0] == anyWords:
		if words, exists := commonWords(a, b[1:], tried); exists {
			return words, true
		}
		return continueWith(a[0], a[1:], b)
	case a[0] == anyWord:
		return continueWith(b[0], a[1:], b[1:])
	case b[0] == anyWord || a[0] == b[0]:
		return continueWith(a[0], a[1:], b[1:])
	}
	return nil, false
}
