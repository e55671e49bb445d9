package stackconfig

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

var (
	// applicationPattern is the name of an Erlang application.
	applicationPattern = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
	// termKey finds the keys of settings, and of what is in them.
	termKey = regexp.MustCompile(`\{\s*([a-z][A-Za-z0-9_]*)\s*,`)
	// quotedKey is a key that needs no quotes and has some.
	quotedKey = regexp.MustCompile(`^'[a-z][A-Za-z0-9_]*'$`)
	// erlangText is what no key is in: text, quoted atoms and comments.
	erlangText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|%[^\n]*`)
)

// checkAdvancedConfig checks the operator's own settings of advanced.config as far as that is possible
// without Erlang: that brackets match, and that none is Warren's own. What they mean is RabbitMQ's to judge.
func checkAdvancedConfig(c checker, config map[string]string) {
	for _, application := range slices.Sorted(maps.Keys(config)) {
		terms := strings.TrimSpace(config[application])
		if !applicationPattern.MatchString(application) {
			c.add("names the application "+quoted(application),
				"write the name of an Erlang application, such as rabbit or rabbitmq_auth_backend_ldap")
			continue
		}
		bare := strings.TrimSpace(erlangText.ReplaceAllStringFunc(terms, func(text string) string {
			switch {
			case strings.HasPrefix(text, "%"):
				return ""
			case quotedKey.MatchString(text): // which means the same without quotes
				return strings.Trim(text, "'")
			}
			return "x"
		}))
		if wrong := unmatched(bare); wrong != "" {
			c.field(application).add(wrong,
				"write Erlang terms separated by commas, such as {key, value}, {other, [1, 2]}")
			continue
		}
		for _, found := range termKey.FindAllStringSubmatch(bare, -1) {
			if r, reserved := reservedTerm(application, found[1]); reserved {
				c.field(application).add("sets "+found[1]+", which "+r.effect, r.advice())
			}
		}
	}
}

// unmatched says what keeps a text from being terms separated by commas; empty if nothing does.
func unmatched(terms string) string {
	closing := map[rune]rune{'{': '}', '[': ']', '(': ')'}
	var open []rune
	complete := false // a term ended, and no comma came since
	for _, r := range terms {
		switch {
		case closing[r] != 0 && complete:
			return "lacks a comma between two terms"
		case closing[r] != 0:
			open = append(open, closing[r])
		case strings.ContainsRune("}])", r):
			if len(open) == 0 || open[len(open)-1] != r {
				return fmt.Sprintf("has an unmatched %q", r)
			}
			open = open[:len(open)-1]
			complete = len(open) == 0
		case r == ',':
			complete = false
		case r == '.' && len(open) == 0:
			return "ends with a dot, or has one between terms"
		case r == '"' || r == '\'':
			return fmt.Sprintf("has a %q that is not closed", r)
		}
	}
	switch {
	case len(open) > 0:
		return fmt.Sprintf("lacks a %q", open[len(open)-1])
	case !strings.HasPrefix(terms, "{"):
		return "does not begin with {"
	case !strings.HasSuffix(terms, "}"):
		return "does not end with }"
	}
	return ""
}
