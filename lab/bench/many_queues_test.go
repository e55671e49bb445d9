package bench

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestALeaderThatTwoFollowersLoseCountsOnce(t *testing.T) {
	votes, leaders := countVotes(`
[info] <0.912.0> queue 'a' in vhost '/': Leader monitor down with noconnection, setting election timeout
[info] <0.871.0> queue 'a' in vhost '/': Leader monitor down with noconnection, setting election timeout
[info] <0.871.0> queue 'a' in vhost '/': granting vote for {'%2F_a',rabbit@rabbit1} with last indexterm {9,1}
[info] <0.871.0> queue 'a' in vhost '/': granting vote for {'%2F_a',rabbit@rabbit1} with last indexterm {9,1}
[info] <0.871.0> queue 'a' in vhost '/': declining vote for {'%2F_a',rabbit@rabbit3} for term 3`)
	assert.Equal(t, []int{2, 1}, []int{votes, leaders})
}
