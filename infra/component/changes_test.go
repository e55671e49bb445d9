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
)

// TestContainersReplacedByAChange checks which containers have different inputs after a change of settings.
// These are the containers that a deployment replaces. Containers that the change adds are not included.
func TestContainersReplacedByAChange(t *testing.T) {
	const (
		// nodes lists the containers that have the node settings, including the node template.
		nodes = "rabbit1 rabbit2 rabbit3 node-template"
		joins = "rabbit1-join rabbit2-join rabbit3-join"
	)
	for _, tc := range []struct {
		name          string
		before, after topology.Config
		// want lists the names of the replaced containers, separated by spaces.
		want string
	}{
		{"the heartbeat", topology.Config{}, topology.Config{HeartbeatSeconds: 30}, nodes},
		{"the memory limit", topology.Config{},
			topology.Config{MemoryLimit: "2GiB"}, nodes + " haproxy-config"},
		{"a line of rabbitmq.conf", topology.Config{},
			topology.Config{RabbitMQConf: "channel_max = 100"}, nodes},
		{"a comment in rabbitmq.conf", topology.Config{RabbitMQConf: "channel_max = 100"},
			topology.Config{RabbitMQConf: "# why\nchannel_max = 100"}, ""},
		{"a file", topology.Config{Files: map[string]string{"/etc/ca.pem": "old"}},
			topology.Config{Files: map[string]string{"/etc/ca.pem": "new"}}, nodes},
		{"an option of the log driver", topology.Config{},
			topology.Config{LogOptions: map[string]string{"max-size": "1m"}},
			"reconcile haproxy haproxy-config " + nodes + " " + joins},
		{"the protection", topology.Config{}, topology.Config{Protect: new(false)}, "reconcile"},
		{"automatic repairs", topology.Config{}, topology.Config{AutoRepair: new(false)}, nodes},
		{"more nodes", topology.Config{}, topology.Config{Nodes: topology.NodesConfig{Count: 5}},
			"reconcile haproxy-config " + joins},
		{"a port of the load balancer", topology.Config{},
			topology.Config{Ports: topology.PortsConfig{Stats: 9999}}, "haproxy"},
		{"the failure detection", topology.Config{},
			topology.Config{FailureDetection: topology.DetectRelaxed},
			"haproxy-config " + nodes},
		{"a node's type", topology.Config{Image: "rabbitmq:3.10"},
			topology.Config{Image: "rabbitmq:3.10",
				NodeTypes: map[string]topology.NodeType{"rabbit2": topology.RAM}},
			"reconcile rabbit2 rabbit2-join"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			containersBefore := declare(t, &enginetest.Fake{}, tc.before).OfType(pulumitest.Container)
			containersAfter := declare(t, &enginetest.Fake{}, tc.after).OfType(pulumitest.Container)
			var replaced []string
			for _, name := range slices.Sorted(maps.Keys(containersBefore)) {
				if !reflect.DeepEqual(comparedInputs(containersBefore[name]), comparedInputs(containersAfter[name])) {
					replaced = append(replaced, name)
				}
			}
			assert.ElementsMatch(t, strings.Fields(tc.want), replaced)
		})
	}
}

// comparedInputs returns the inputs of a resource that Pulumi compares with the state.
func comparedInputs(res pulumitest.Resource) any {
	inputs := res.Inputs.Copy()
	for _, ignored := range res.IgnoreChanges {
		delete(inputs, resource.PropertyKey(ignored))
	}
	return pulumitest.Plain(resource.NewObjectProperty(inputs))
}

func TestUnsetFieldsDoNotAffectTheDigest(t *testing.T) {
	// digest returns the digest of a container option. The option's name, "ports", and the HMAC key are
	// arbitrary.
	digest := func(value any) string {
		text, err := formatDigests(map[string]any{"ports": value}, "key")
		assert.NoError(t, err)
		return text
	}
	assert.Equal(t, digest(map[string]any{"b": 1, "d": 2}),
		digest(map[string]any{"a": nil, "b": 1, "c": nil, "d": 2}))
	assert.NotEqual(t, digest(map[string]any{"b": 1}), digest(map[string]any{"b": 2}))
}
