package definitions

import (
	"fmt"
	"strings"
)

// maxListedChanges is the number of changes with the same sign that are shown to a person.
const maxListedChanges = 30

// Abridge shortens a list of changes such as "+ queue orders in vhost /". It keeps the first changes with
// each sign and kind, so that thousands of new queues cannot hide one removed user, and counts the others.
// It keeps all lines about connections that are closed.
func Abridge(changes []string) (lines []string) {
	counts := map[string]int{}
	var abridged []string // the groups that have too many changes
	for _, change := range changes {
		words := strings.SplitN(change, " ", 3)
		group := strings.Join(words[:min(2, len(words))], " ")
		counts[group]++
		switch {
		case counts[group] <= maxListedChanges, strings.HasPrefix(change, "- "+connectionsPrefix):
			lines = append(lines, change)
		case counts[group] == maxListedChanges+1:
			abridged = append(abridged, group)
		}
	}
	for _, group := range abridged {
		lines = append(lines, fmt.Sprintf("%s: %d more", group, counts[group]-maxListedChanges))
	}
	return lines
}
