package stackconfig

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

var (
	// applicationPattern matches the name of an Erlang application.
	applicationPattern = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
	// termKeyPattern matches the key of a {key, value} tuple at any depth.
	termKeyPattern = regexp.MustCompile(`\{\s*([a-z][A-Za-z0-9_]*)\s*,`)
	// needlesslyQuotedAtomPattern matches a quoted atom that would also be valid without quotes.
	needlesslyQuotedAtomPattern = regexp.MustCompile(`^'[a-z][A-Za-z0-9_]*'$`)
	// literalOrCommentPattern matches Erlang strings, quoted atoms and comments, which must not be searched
	// for keys.
	literalOrCommentPattern = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|%[^\n]*`)
)

// checkAdvancedConfig validates the user's advanced.config settings as far as possible without Erlang.
// config maps the name of each Erlang application to its settings, as Erlang terms. checkAdvancedConfig
// checks that brackets are balanced, and that no key is set that Warren reserves (see reservations).
// Validating the meaning of the settings is left to RabbitMQ.
func checkAdvancedConfig(c checker, config map[string]string) {
	for _, application := range slices.Sorted(maps.Keys(config)) {
		terms := strings.TrimSpace(config[application])
		if !applicationPattern.MatchString(application) {
			c.add("contains the invalid application name "+quoted(application),
				"use the name of an Erlang application, such as rabbit or rabbitmq_auth_backend_ldap")
			continue
		}
		// Remove the comments, and replace each string and quoted atom with "x", so that their contents are not
		// mistaken for brackets or keys.
		stripped := strings.TrimSpace(literalOrCommentPattern.ReplaceAllStringFunc(terms, func(text string) string {
			switch {
			case strings.HasPrefix(text, "%"):
				return ""
			case needlesslyQuotedAtomPattern.MatchString(text): // The quotes make no difference to Erlang.
				return strings.Trim(text, "'")
			}
			return "x"
		}))
		if problem := termSyntaxProblem(stripped); problem != "" {
			c.field(application).add(problem,
				"write Erlang terms separated by commas, such as {key, value}, {other, [1, 2]}")
			continue
		}
		for _, match := range termKeyPattern.FindAllStringSubmatch(stripped, -1) {
			if r, reserved := reservationForAdvancedKey(application, match[1]); reserved {
				c.field(application).add("sets "+match[1]+", which "+r.effect, r.advice())
			}
		}
	}
}

// termSyntaxProblem describes why terms is not a comma-separated sequence of Erlang tuples. It returns an
// empty string if it finds no problem.
func termSyntaxProblem(terms string) string {
	closing := map[rune]rune{'{': '}', '[': ']', '(': ')'}
	var expectedClosers []rune
	needsComma := false // A term has ended, and no comma has followed yet.
	for _, r := range terms {
		switch {
		case closing[r] != 0 && needsComma:
			return "is missing a comma between two terms"
		case closing[r] != 0:
			expectedClosers = append(expectedClosers, closing[r])
		case strings.ContainsRune("}])", r):
			if len(expectedClosers) == 0 || expectedClosers[len(expectedClosers)-1] != r {
				return fmt.Sprintf("has an unmatched %q", r)
			}
			expectedClosers = expectedClosers[:len(expectedClosers)-1]
			needsComma = len(expectedClosers) == 0
		case r == ',':
			needsComma = false
		case r == '.' && len(expectedClosers) == 0:
			return "ends with a dot, or has one between terms"
		// The caller has replaced all complete strings and quoted atoms, so this quote has no partner.
		case r == '"' || r == '\'':
			return fmt.Sprintf("has a %q that is not closed", r)
		}
	}
	switch {
	case len(expectedClosers) > 0:
		return fmt.Sprintf("is missing a %q", expectedClosers[len(expectedClosers)-1])
	case !strings.HasPrefix(terms, "{"):
		return "does not begin with {"
	case !strings.HasSuffix(terms, "}"):
		return "does not end with }"
	}
	return ""
}
