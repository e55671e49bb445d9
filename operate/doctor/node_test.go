package doctor

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestDescribeNode(t *testing.T) {
	for want, change := range map[string]func(*NodeStatus){
		"serving": func(*NodeStatus) {},
		"paused":  func(n *NodeStatus) { n.State = "paused" },
		"exited": func(n *NodeStatus) {
			n.State = "exited"
			n.Error = "container exited"
		},
		"drained": func(n *NodeStatus) {
			n.Drained = true
			n.AMQP = false
			n.Error = "timeout"
		},
		"memory alarm":  func(n *NodeStatus) { n.MemoryAlarm = true },
		"disk alarm":    func(n *NodeStatus) { n.DiskAlarm = true },
		"not listening": func(n *NodeStatus) { n.AMQP = false },
		"login rejected": func(n *NodeStatus) {
			n.LoginRejected = true
			n.Error = "status 401"
		},
		"not responding": func(n *NodeStatus) { n.Error = "timeout" },
		"app down": func(n *NodeStatus) {
			n.AMQP = false
			n.Error = "timeout"
		},
		"starting": func(n *NodeStatus) {
			n.VMListening = false
			n.AMQP = false
			n.Error = "timeout"
		},
	} {
		n := NodeStatus{State: "running", VMListening: true, AMQP: true}
		change(&n)
		state, serves := n.Describe()
		assert.Equal(t, want, state)
		assert.Equal(t, want == "serving", serves, want)
	}
}
