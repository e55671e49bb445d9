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
