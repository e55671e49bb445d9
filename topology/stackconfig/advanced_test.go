package stackconfig

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestMistakesInAdvancedConfig(t *testing.T) {
	// Each case is one entry of warren:advancedConfig: an Erlang application, and the Erlang terms that
	// configure it. want is a part of the problem that must be reported.
	for name, test := range map[string]struct{ application, terms, want string }{
		"invalid application name": {"Rabbit MQ", "{a, 1}", "invalid application name"},
		"mismatched brackets":      {"rabbit", "{a, [1, 2}", "has an unmatched '}'"},
		"never closed":             {"rabbit", "{a, [1, 2]", "is missing a '}'"},
		"closed twice":             {"rabbit", "{a, 1}}", "has an unmatched '}'"},
		"a whole file":             {"rabbit", "[{rabbit, []}].", "ends with a dot"},
		"a list":                   {"rabbit", "[{a, 1}]", "does not begin with {"},
		"not a tuple":              {"rabbit", "a, {b, 1}", "does not begin with {"},
		"trailing comma":           {"rabbit", "{a, 1},", "does not end with }"},
		"unterminated string":      {"rabbit", `{a, "open}`, "not closed"},
		"empty":                    {"rabbit", " ", "does not begin with {"},
		"reserved key":             {"kernel", "{logger_level, info}, { net_ticktime, 60}", "sets net_ticktime"},
		"listeners":                {"rabbit", "{tcp_listeners, []}", "sets tcp_listeners"},
		"loopback": {"kernel", "{inet_dist_use_interface, {127,0,0,1}}",
			"sets inet_dist_use_interface"},
		"data outside the volume": {"ra", `{wal_data_dir, "/tmp/wal"}`, "sets wal_data_dir"},
		"reserved key in quotes": {"rabbit", "{'vm_memory_high_watermark', 0.1}",
			"sets vm_memory_high_watermark"},
		"no comma": {"rabbit", "{a, 1}\n{b, 2}", "is missing a comma"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := New("test", topology.Config{AdvancedConfig: map[string]string{test.application: test.terms}})
			var problems topology.Problems
			require.ErrorAs(t, err, &problems)
			require.Len(t, problems, 1)
			assert.Contains(t, problems[0].String(), test.want)
		})
	}
}

func TestAdvancedConfig(t *testing.T) {
	for name, terms := range map[string]string{
		"several terms": `{channel_operation_timeout, 20000}, {vm_memory_calculation_strategy, rss}`,
		"reserved keys in strings and comments": `{servers, ["ldap.example.com"]}, {note, "tcp_listeners: {"} % {tcp_listeners, []}` +
			"\n, {a, 'x}'}",
		"key reserved in another application": `{backends, [{net_ticktime, 1}]}`,
	} {
		_, err := New("test", topology.Config{AdvancedConfig: map[string]string{"rabbit": terms}})
		assert.NoError(t, err, name)
	}
}
