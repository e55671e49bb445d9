package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem is one mistake in what an operator wrote: a stack's configuration, or an application's file.
type Problem struct {
	// File and Line are its place in an application's file. They are zero for the configuration.
	File string
	Line int
	// Key is what is wrong: a setting without its namespace, such as "nodes[1].name", or something in a file,
	// such as "queue orders".
	Key string
	// Wrong says what is wrong with it, Remedy what to do about that. Neither shows a secret.
	Wrong, Remedy string
}

// String returns the problem in one line.
func (p Problem) String() string {
	place := "warren:"
	if p.File != "" {
		place = strings.TrimSuffix(fmt.Sprintf("%s:%d", p.File, p.Line), ":0") + ": "
	}
	return fmt.Sprintf("%s%s %s: %s", place, p.Key, p.Wrong, p.Remedy)
}

// Problems collects mistakes, so that all are reported at once. The zero value is an empty list.
type Problems []Problem

// Add adds a mistake in a setting.
func (l *Problems) Add(key, wrong, remedy string) {
	*l = append(*l, Problem{Key: key, Wrong: wrong, Remedy: remedy})
}

// Sorted sorts the list by files and lines, and returns it.
func (l Problems) Sorted() Problems {
	slices.SortStableFunc(l, func(a, b Problem) int {
		return cmp.Or(strings.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return l
}

// Err returns the list as an error, or nil if it is empty.
func (l Problems) Err() error {
	if len(l) == 0 {
		return nil
	}
	return l
}

// Error lists the problems, one per line.
func (l Problems) Error() string {
	heading, bullet := "the configuration has %s:", "\n  - "
	if len(l) > 0 && l[0].File != "" {
		heading, bullet = "the application has %s; nothing was changed:", "\n  "
	}
	var b strings.Builder
	fmt.Fprintf(&b, heading, Plural(len(l), "mistake"))
	for _, p := range l {
		b.WriteString(bullet + p.String())
	}
	return b.String()
}

// Plural returns a number with its noun: "1 node", "2 policies".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, found := strings.CutSuffix(noun, "y"); found {
		noun = stem + "ie"
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
