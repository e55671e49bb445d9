package doctor

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestANodeThatDoesNotServeSaysWhy(t *testing.T) {
	for want, change := range map[string]func(*NodeStatus){
		"serving":          func(*NodeStatus) {},
		"paused":           func(n *NodeStatus) { n.State = "paused" },
		"exited":           func(n *NodeStatus) { n.State, n.Error = "exited", "container exited" },
		"drained":          func(n *NodeStatus) { n.Drained, n.AMQP, n.Error = true, false, "timeout" },
		"memory alarm":     func(n *NodeStatus) { n.MemoryAlarm = true },
		"disk alarm":       func(n *NodeStatus) { n.DiskAlarm = true },
		"takes no clients": func(n *NodeStatus) { n.AMQP = false },
		"refuses login":    func(n *NodeStatus) { n.Refuses, n.Error = true, "status 401" },
		"does not answer":  func(n *NodeStatus) { n.Error = "timeout" },
		"app down":         func(n *NodeStatus) { n.AMQP, n.Error = false, "timeout" },
		"starting":         func(n *NodeStatus) { n.Runtime, n.AMQP, n.Error = false, false, "timeout" },
	} {
		n := NodeStatus{State: "running", Runtime: true, AMQP: true}
		change(&n)
		state, serves := n.Describe()
		assert.Equal(t, want, state)
		assert.Equal(t, want == "serving", serves, want)
	}
}
