package archive

import (
	"cmp"
	"fmt"
	"strings"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/terminal"
)

// CompareIDs orders queues as a manifest lists them: by virtual host, and then by name.
func CompareIDs(a, b plan.QueueID) int {
	return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
}

// MaxListedQueues is the number of queues that an error or other text for the operator lists by name. Any
// others are only counted.
const MaxListedQueues = 20

// FormatQueues lists at most limit queues by name, followed by the number of remaining queues.
func FormatQueues(ids []plan.QueueID, limit int) string {
	var names []string
	for _, id := range ids {
		names = append(names, fmt.Sprintf("%q in %s", id.Name, terminal.Escape(id.VHost)))
	}
	return strings.Join(english.Truncate(names, limit), ", ")
}
