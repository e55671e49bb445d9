package definitions

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
)

// The patterns are simple enough for short names to tell any two of them apart.
func TestPermitsAllOfAgreesWithMatchingEveryShortName(t *testing.T) {
	patterns := []string{
		"^$", ".*", ".+", "a", "^a", "a$", "^a$", "^a.*", "^(a|b)$", "^a|b$", "^[ab]+$", `^a\.`, "^a.", "^ab?$",
		`\ba`, "(?i)^A", "^[^a]", "^é", "^[^é]", "^a{2}",
	}
	names := []string{""}
	for i := 0; len([]rune(names[i])) < 3; i++ {
		for _, r := range "abA.é\n" {
			names = append(names, names[i]+string(r))
		}
	}
	for _, previous := range patterns {
		for _, next := range patterns {
			before, after := regexp.MustCompile(previous), regexp.MustCompile(next)
			want := true
			for _, name := range names[1:] {
				want = want && (!before.MatchString(name) || after.MatchString(name))
			}
			assert.Equal(t, want, permitsAllOf(next, previous), "%s => %s", previous, next)
		}
	}
}

func TestPermitsAllOf(t *testing.T) {
	assert.True(t, permitsAllOf("^a", ""), "the empty pattern permits nothing")
	assert.False(t, permitsAllOf("", "^a"))
	assert.True(t, permitsAllOf(`^(orders|amq\.default|mail.*)$`, `^(orders|amq\.default)$`))
	assert.True(t, permitsAllOf("^(?!a)", "^(?!a)"))
	assert.False(t, permitsAllOf("^(?!a)", "^b"), "a pattern that cannot be analyzed counts as narrower")
}
