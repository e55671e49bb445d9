package component

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"github.com/stretchr/testify/assert"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

// TestWhatAChangeTouches tells which containers have other inputs after a change, and so what a deployment
// does.
func TestWhatAChangeTouches(t *testing.T) {
	const (
		nodes = "rabbit1 rabbit2 rabbit3 trial"
		joins = "rabbit1-join rabbit2-join rabbit3-join"
	)
	for _, tc := range []struct {
		name          string
		before, after stackconfig.Config
		want          string
	}{
		{"a heartbeat", stackconfig.Config{}, stackconfig.Config{HeartbeatSeconds: 30}, nodes},
		{"a memory limit, which RabbitMQ has to know", stackconfig.Config{},
			stackconfig.Config{MemoryLimit: "2GiB"}, nodes},
		{"a line of rabbitmq.conf", stackconfig.Config{},
			stackconfig.Config{RabbitMQConf: "channel_max = 100"}, nodes},
		{"a comment in rabbitmq.conf", stackconfig.Config{RabbitMQConf: "channel_max = 100"},
			stackconfig.Config{RabbitMQConf: "# why\nchannel_max = 100"}, ""},
		{"a file", stackconfig.Config{Files: map[string]string{"/etc/ca.pem": "old"}},
			stackconfig.Config{Files: map[string]string{"/etc/ca.pem": "new"}}, nodes},
		{"an option of the log driver", stackconfig.Config{},
			stackconfig.Config{LogOptions: map[string]string{"max-size": "1m"}},
			"reconcile haproxy haproxy-config " + nodes + " " + joins},
		{"the protection", stackconfig.Config{}, stackconfig.Config{Protect: new(false)}, ""},
		{"nodes that are added", stackconfig.Config{}, stackconfig.Config{Nodes: stackconfig.NodesConfig{Count: 5}},
			"reconcile haproxy-config " + joins},
		{"a port of the load balancer", stackconfig.Config{},
			stackconfig.Config{Ports: stackconfig.PortsConfig{Stats: 9999}}, "haproxy"},
		{"how failures are detected", stackconfig.Config{},
			stackconfig.Config{FailureDetection: topology.DetectRelaxed},
			"haproxy-config " + nodes},
		{"a node's type", stackconfig.Config{Image: "rabbitmq:3.10"},
			stackconfig.Config{Image: "rabbitmq:3.10",
				NodeTypes: map[string]topology.NodeType{"rabbit2": topology.RAM}},
			"reconcile rabbit2 rabbit2-join"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old := declare(t, &enginetest.Fake{}, tc.before).Of(pulumitest.Container)
			changed := declare(t, &enginetest.Fake{}, tc.after).Of(pulumitest.Container)
			var touched []string
			for _, name := range slices.Sorted(maps.Keys(old)) {
				if !reflect.DeepEqual(inputsOf(old[name]), inputsOf(changed[name])) {
					touched = append(touched, name)
				}
			}
			assert.ElementsMatch(t, strings.Fields(tc.want), touched)
		})
	}
}

// inputsOf are the inputs that Pulumi compares.
func inputsOf(d pulumitest.Resource) any {
	inputs := d.Inputs.Copy()
	for _, ignored := range d.IgnoreChanges {
		delete(inputs, resource.PropertyKey(ignored))
	}
	return pulumitest.Plain(resource.NewObjectProperty(inputs))
}

func TestFieldsThatANewerSDKAddsChangeNoDigest(t *testing.T) {
	digest := func(value any) string {
		text, err := digestsOf(map[string]any{"ports": value}, "key")
		assert.NoError(t, err)
		return text
	}
	assert.Equal(t, digest(map[string]any{"b": 1, "d": 2}),
		digest(map[string]any{"a": nil, "b": 1, "c": nil, "d": 2}))
	assert.NotEqual(t, digest(map[string]any{"b": 1}), digest(map[string]any{"b": 2}))
}
