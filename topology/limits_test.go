package topology

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWALSize(t *testing.T) {
	for _, tc := range []struct {
		limit     int64
		watermark float64
		want      int64
	}{
		{0, 0.6, 0}, // Without a memory limit, RabbitMQ's default is kept.
		// The size is a fifth of the memory at the watermark, which is a tenth of the 1 GiB limit.
		{1 << 30, 0.5, 1 << 30 / 10},
		{8 << 30, 0.6, 0}, // RabbitMQ's default is small enough.
	} {
		c := Cluster{Config: Config{MemoryLimit: Size(fmt.Sprint(tc.limit)), MemoryHighWatermark: tc.watermark}}
		require.Equal(t, tc.want, c.WALSize(), "%d bytes, %g", tc.limit, tc.watermark)
	}
}
