package node

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestOnlyANodeThatWaitsAloneForKhepriIsStranded(t *testing.T) {
	khepri := []string{"ra_server_proc:statem_call < khepri_cluster:do_wait_for_leader < rabbit_khepri:setup"}
	assert.True(t, diagnostics{Booting: true, Waiting: khepri}.isStranded())
	assert.False(t, diagnostics{Booting: true, Waiting: khepri, Peers: []string{"rabbit@rabbit1"}}.isStranded())
	assert.False(t, diagnostics{Booting: true, Waiting: []string{"rabbit_vhost:recover"}}.isStranded())
	assert.False(t, diagnostics{Err: assert.AnError}.isStranded())
}
