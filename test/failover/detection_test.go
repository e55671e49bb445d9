//go:build cluster

package failover

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/test/livestack"
	"warren/test/livetest"
)

// A node adopts the tick time of any peer that it calls, so a rolling restart alone would not change it.
//
//cluster:long
func TestAChangeOfFailureDetectionReachesEveryNode(t *testing.T) {
	s := livestack.New(t, nil)
	for _, step := range []struct{ detection, tickSeconds string }{
		{"fast", "5"}, {"relaxed", "20"}, {"stock", "60"}, {"fast", "5"},
	} {
		s.Configure(map[string]any{"warren:failureDetection": step.detection})
		c := livetest.Connect(t, s.MustUp())
		for _, node := range c.Nodes() {
			assert.Equal(t, step.tickSeconds, evaluate(t, c, node, "net_kernel:get_net_ticktime()."),
				"%s with %s", node.Name, step.detection)
		}
	}
}
