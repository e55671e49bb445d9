package render_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// An operator must not be able to change a key that the templates render, even if stackconfig does not list
// the key as reserved. The only exceptions are the OverridableKeys.
func TestEveryRenderedKeyIsProtected(t *testing.T) {
	for _, v := range variants {
		cluster, err := stackconfig.New("test", v.config)
		require.NoError(t, err)
		keys := renderedKeys(cluster)
		// Make sure that renderedKeys has found the keys, so that the loop below tests something.
		require.Greater(t, len(keys), 20)
		for _, key := range keys {
			config := v.config
			config.RabbitMQConf = key + " = 1"
			_, err := stackconfig.New("test", config)
			if slices.Contains(stackconfig.OverridableKeys, key) {
				assert.NoError(t, err, key)
				continue
			}
			assert.ErrorContains(t, err, "sets "+key+" on line 1, which", "%s: %s", v.name, key)
		}
	}
}

func TestOverridableKeysAreRendered(t *testing.T) {
	var rendered []string
	for _, v := range variants {
		cluster, err := stackconfig.New("test", v.config)
		require.NoError(t, err)
		rendered = append(rendered, renderedKeys(cluster)...)
	}
	for _, key := range stackconfig.OverridableKeys {
		assert.Contains(t, rendered, key)
	}
}

// renderedKeys returns the keys in the first node's rabbitmq.conf, without the operator's additional lines.
func renderedKeys(c *topology.Cluster) []string {
	base := *c
	base.RabbitMQConf = ""
	var keys []string
	for line := range strings.Lines(render.RabbitMQConf(&base, c.Nodes[0])) {
		if key, _, found := strings.Cut(line, " = "); found && !strings.HasPrefix(key, "#") {
			keys = append(keys, key)
		}
	}
	return keys
}
