package definitions

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestManyChangesHideNoOtherKindOfChange(t *testing.T) {
	changes := slices.Repeat([]string{"+ queue q in vhost /"}, 5000)
	changes = append(changes, "- queue old in vhost /", "- user alice")
	lines := Abridge(changes)
	assert.Equal(t, []string{"- queue old in vhost /", "- user alice", "+ queue: 4970 more"},
		lines[maxListedChanges:])
	assert.Equal(t, changes[:maxListedChanges], Abridge(changes[:maxListedChanges]))
}

func TestEveryClosedConnectionIsListed(t *testing.T) {
	changes := slices.Repeat([]string{"- " + Connections{User: "app"}.String()}, 2*maxListedChanges)
	assert.Equal(t, changes, Abridge(changes))
}
