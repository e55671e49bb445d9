package topology

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWALSize(t *testing.T) {
	for _, tc := range []struct {
		limit     int64
		watermark float64
		want      int64
	}{
		// A size of 0 keeps RabbitMQ's default size for the write-ahead log. That applies without a memory limit.
		{0, 0.6, 0},
		// The size is a fifth of the memory at the watermark. With a watermark of 0.5, that is a tenth of the
		// limit of 1 GiB.
		{1 << 30, 0.5, 1 << 30 / 10},
		// With a limit of 8 GiB, RabbitMQ's default is small enough.
		{8 << 30, 0.6, 0},
	} {
		c := Cluster{Config: Config{MemoryLimit: Size(fmt.Sprint(tc.limit)), MemoryHighWatermark: tc.watermark}}
		require.Equal(t, tc.want, c.WALSize(), "%d bytes, %g", tc.limit, tc.watermark)
	}
}

func TestLimitsFollowTheMemoryLimit(t *testing.T) {
	for _, tc := range []struct {
		limit                Size
		walEntries, channels int
	}{
		{"none", 0, 0},
		{"320MiB", 32_768, 1_404},
		{"1GiB", 104_857, 10_673},
		{"8GiB", DefaultWALEntries, 105_044},
	} {
		c := Cluster{Config: Config{MemoryLimit: tc.limit, MemoryHighWatermark: 0.6}}
		assert.Equal(t, tc.walEntries, c.WALEntries(), tc.limit)
		assert.Equal(t, tc.channels, c.ChannelMax(), tc.limit)
	}
}

func TestErlangLimitsLetANodeReachItsOtherLimits(t *testing.T) {
	c := Cluster{Config: Config{
		MemoryLimit: "1GiB", MemoryHighWatermark: 0.6, ConnectionMax: largestDefaultConnectionMax,
	}}
	assert.Greater(t, c.ChannelMax(), ChannelsPerConnection*c.ConnectionMax)
	assert.Equal(t, DefaultErlangPorts, c.ErlangPorts())
	assert.Equal(t, DefaultErlangProcesses, c.ErlangProcesses())

	c.MemoryLimit = "64GiB"
	assert.Greater(t, c.ErlangProcesses(), processesPerChannel*c.ChannelMax())

	c.MemoryLimit, c.ConnectionMax = "none", MaxConnections(MaxOpenFiles)
	assert.Equal(t, MaxOpenFiles, c.ErlangPorts())
	assert.Greater(t, c.ErlangProcesses(), processesPerConnection*c.ConnectionMax)
}

func TestTheDefaultConnectionsFitTheBudget(t *testing.T) {
	for limit, want := range map[Size]int{"512MiB": 1300, "1GiB": 3200, "1536MiB": 4900, "8GiB": 5120} {
		c := Cluster{Config: Config{MemoryLimit: limit, MemoryHighWatermark: 0.6}}
		c.ConnectionMax = c.DefaultConnectionMax()
		require.Equal(t, want, c.ConnectionMax, limit)

		n := int64(c.ConnectionMax)
		watermark := int64(c.watermarkBytes())
		assert.Less(t, idleNodeMemory+ClientMemory(n, ChannelsPerConnection*n), watermark, limit)
		assert.Less(t, watermark+n*nodeSocketMemory, limit.Bytes()*80/100, limit)
		stalled := balancerProcessMemory + 3*n*(idleProxyMemory+stalledProxyMemory)
		assert.Less(t, stalled, c.LoadBalancerMemory()*80/100, limit)
	}
}
