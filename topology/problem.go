package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
)

// Problem is a single mistake in a stack's configuration or in a definitions file.
type Problem struct {
	// File and Line locate the problem in a definitions file. They are zero for a problem in the
	// configuration.
	File string
	Line int
	// Key names the subject of the problem. It is either a setting without its namespace, such as
	// "nodes[1].name", or an object in a file, such as "queue orders".
	Key string
	// Description explains what is wrong. It continues a sentence that begins with Key, as in "is empty".
	// Remedy explains how to fix the problem. Neither contains a secret.
	Description, Remedy string
}

// String formats the problem as a single line.
func (p Problem) String() string {
	// A setting is shown with its namespace, as in "warren:nodes". A problem in a file starts with "FILE:LINE:
	// " instead, or with "FILE: " if the line is unknown.
	prefix := "warren:"
	if p.File != "" {
		prefix = strings.TrimSuffix(fmt.Sprintf("%s:%d", p.File, p.Line), ":0") + ": "
	}
	return fmt.Sprintf("%s%s %s: %s", prefix, p.Key, p.Description, p.Remedy)
}

// Problems collects mistakes, so that all are reported at once. The zero value is an empty list.
type Problems []Problem

// Add records a problem with a setting.
func (l *Problems) Add(key, description, remedy string) {
	*l = append(*l, Problem{Key: key, Description: description, Remedy: remedy})
}

// Sorted sorts the list in place by file and line, and returns it.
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
	heading := "the configuration has %s:"
	bullet := "\n  - "
	if len(l) > 0 && l[0].File != "" {
		heading = "the application has %s; nothing was changed:"
		bullet = "\n  "
	}
	var b strings.Builder
	fmt.Fprintf(&b, heading, english.Plural(len(l), "mistake"))
	for _, p := range l {
		b.WriteString(bullet + p.String())
	}
	return b.String()
}
