package watch

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/peer"
)

func TestTheVirtualAddressIsTried(t *testing.T) {
	balancer, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	c := Exporter{VirtualAddress: balancer.Addr().String()}
	assert.True(t, c.addressAnswers(t.Context()))
	require.NoError(t, balancer.Close())
	assert.False(t, c.addressAnswers(t.Context()))
}

// TestAnAddressThatNeverAnsweredIsUnknown because a firewall may be in the way of this container only.
func TestAnAddressThatNeverAnsweredIsUnknown(t *testing.T) {
	for name, address := range map[string]string{"there is none": "", "it refuses": "127.0.0.1:1"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			Exporter{VirtualAddress: address}.watchAddress(ctx, func([]peer.Gauge) { t.Error(name) })
		})
	}
}
