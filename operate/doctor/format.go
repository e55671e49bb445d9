package doctor

import (
	"slices"
	"strings"

	"warren/topology"
)

// joinNodeNames returns a comma-separated list of node names, without the "rabbit@" prefix that they all
// share.
func joinNodeNames[T ~string](names []T) string {
	if len(names) == 0 {
		return "none"
	}
	short := make([]string, len(names))
	for i, name := range names {
		short[i] = topology.HostOfNode(string(name))
	}
	return strings.Join(short, ", ")
}

// difference returns the elements of a that are not in b.
func difference(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(element string) bool { return slices.Contains(b, element) })
}
