package stackconfig

import (
	"encoding/json"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
	"warren/topology/render"
)

// drawConfig generates a raw configuration that mixes valid, borderline and invalid values.
func drawConfig(t *rapid.T) rawSettings {
	config := rawSettings{}
	maybeSet := func(key string, value *rapid.Generator[string]) {
		if rapid.Bool().Draw(t, key+" is set") {
			config[key] = value.Draw(t, key)
		}
	}
	number := func(low, high int) *rapid.Generator[string] {
		return rapid.Map(rapid.IntRange(low, high), strconv.Itoa)
	}
	size := rapid.StringMatching(`[1-9][0-9]{0,3}(\.[0-9])?(MB|MiB|GB|GiB|G|T|TiB)`)
	maybeSet("nodes", rapid.OneOf(number(3, 9), number(1, 16), rapid.SampledFrom([]string{
		`[{"name":"a"},{"name":"b","amqpPort":7000},{"name":"c"}]`,
		// These names collide: x-minority is HAProxy's second server name for x, and haproxy is the load
		// balancer's name.
		`[{"name":"x"},{"name":"x-minority"},{"name":"haproxy"}]`,
	})))
	maybeSet("image", rapid.SampledFrom([]string{
		"warren/rabbitmq:3.10", "rabbitmq:3.13-management", "warren/rabbitmq:4.0", "rabbitmq:4.3",
	}))
	maybeSet("partitionHandling", rapid.SampledFrom([]string{"ignore", "pause_minority", "autoheal"}))
	maybeSet("failureDetection", rapid.SampledFrom([]string{"fast", "relaxed", "stock"}))
	maybeSet("logLevel", rapid.SampledFrom([]string{"debug", "warning", "none"}))
	maybeSet("memoryLimit", rapid.OneOf(size, rapid.Just("none")))
	formatFloat := func(f float64) string { return strconv.FormatFloat(f, 'g', -1, 64) }
	maybeSet("memoryHighWatermark", rapid.OneOf(
		rapid.Map(rapid.Float64Range(0.001, 1), formatFloat),
		rapid.SampledFrom([]string{"1", "1e-1", "0.4", "0.05"}),
	))
	maybeSet("diskFreeLimit", size)
	maybeSet("heartbeatSeconds", number(1, 600))
	// The second range surrounds the highest value that the kernel's limit on open files allows.
	maybeSet("connectionMax", rapid.OneOf(number(1, 20_000), number(500_000, 530_000)))
	maybeSet("plugins", rapid.SampledFrom([]string{`["rabbitmq_shovel"]`, `["rabbitmq_stream","rabbitmq_top"]`}))
	maybeSet("username", rapid.SampledFrom([]string{"operator", "admin", "ops@example.com", "warren-agent"}))
	maybeSet("rabbitmqConf", rapid.SampledFrom([]string{
		"channel_max = 100", "# nothing", "queue_leader_locator = client-local", "heartbeat = 1",
		"mqtt.listeners.tcp.1 = 1883",
	}))
	return config
}

// explicitConfig returns a raw configuration that spells out the cluster's settings, including the
// defaults.
func explicitConfig(t *rapid.T, c *topology.Cluster) rawSettings {
	text, err := json.Marshal(c.Nodes)
	require.NoError(t, err)
	plugins, err := json.Marshal(c.Plugins)
	require.NoError(t, err)
	limit := noMemoryLimit
	if c.MemoryLimit.Bytes() > 0 {
		limit = strconv.FormatInt(c.MemoryLimit.Bytes(), 10)
	}
	return rawSettings{
		"nodes": string(text), "image": c.Image, "series": c.Series.String(),
		"haproxyImage": c.HAProxyImage,
		"bindAddress":  c.BindAddress, "partitionHandling": string(c.PartitionHandling),
		"failureDetection": string(c.FailureDetection), "memoryLimit": limit,
		"memoryHighWatermark": strconv.FormatFloat(c.MemoryHighWatermark, 'f', -1, 64),
		"diskFreeLimit":       strconv.FormatInt(c.DiskFreeLimit.Bytes(), 10),
		"heartbeatSeconds":    strconv.Itoa(c.HeartbeatSeconds),
		"connectionMax":       strconv.Itoa(c.ConnectionMax),
		"logLevel":            c.LogLevel, "plugins": string(plugins),
		"rabbitmqConf": c.RabbitMQConf, "username": c.Username,
	}
}

// Every accepted configuration must render files that RabbitMQ and HAProxy can use. The files must be the
// same on every run, and the same when the defaults are spelled out.
func TestAcceptedConfigurationsRenderUsableFiles(t *testing.T) {
	accepted := 0
	rapid.Check(t, func(t *rapid.T) {
		config := drawConfig(t)
		c, err := Parse("dev", config)
		if err != nil {
			return
		}
		accepted++
		files := renderFiles(t, c)
		reparsed, err := Parse("dev", config)
		require.NoError(t, err)
		require.Equal(t, files, renderFiles(t, reparsed))
		explicit, err := Parse("dev", explicitConfig(t, c))
		require.NoError(t, err)
		require.Equal(t, files, renderFiles(t, explicit))

		// These are the marks that text/template leaves for a missing value, and that fmt leaves for a wrong
		// verb.
		for name, text := range files {
			require.NotContains(t, text, "<no value>", name)
			require.NotContains(t, text, "%!", name)
		}
		conf := files["rabbitmq.conf"]
		keys, ok := parseLikeRabbitMQ(conf, true)
		require.True(t, ok)
		// A key may appear twice only if the user's own lines in warren:rabbitmqConf set it again.
		require.Equal(t, len(slices.Compact(slices.Sorted(slices.Values(keys)))), len(keys)-countOverrides(c))
		require.Regexp(t, erlangFloatPattern, settingIn(t, conf, "vm_memory_high_watermark.relative"))
		require.Regexp(t, `^[0-9]+$`, settingIn(t, conf, "disk_free_limit.absolute"))
		require.Equal(t, "5672", settingIn(t, conf, "listeners.tcp.default"))
		require.Equal(t, topology.DefinitionsPath, settingIn(t, conf, "definitions.local.path"))

		// The watermark must leave enough memory for an idle node. Without a memory limit, the watermarks of all
		// nodes together must not exceed 75 % of the machine's memory.
		watermarkBytes := c.MemoryHighWatermark * float64(c.MemoryLimit.Bytes())
		totalMemoryShare := c.MemoryHighWatermark * float64(len(c.Nodes))
		require.True(t, watermarkBytes >= 192<<20 || c.MemoryLimit.Bytes() == 0 && totalMemoryShare <= 0.75)
		// The number of open files must stay within the kernel's limit.
		require.LessOrEqual(t, c.OpenFiles(), 1<<20)
		// Each node appears in haproxy.cfg under two distinct names, as a regular server and as a backup server.
		servers := haproxyServerNames(c)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(servers))), 2*len(c.Nodes))
	})
	t.Logf("%d configurations were accepted", accepted)
	require.Positive(t, accepted, "no configuration was accepted, so nothing was checked")
}

// countOverrides returns the number of keys that Warren renders and that warren:rabbitmqConf sets again.
func countOverrides(c *topology.Cluster) int {
	n := 0
	settings, _ := parseConf(c.RabbitMQConf)
	for _, s := range settings {
		repeats := s.Canonical == "heartbeat" // Parse accepts this key only with Warren's own value.
		if repeats || slices.Contains(OverridableKeys, s.Canonical) {
			n++
		}
	}
	return n
}

// renderFiles renders all files of a cluster.
func renderFiles(t *rapid.T, c *topology.Cluster) map[string]string {
	definitions, err := render.Administrator(c, sampleSecrets)
	require.NoError(t, err)
	files := map[string]string{
		"enabled_plugins": render.EnabledPlugins(c), "erlang-args": render.ErlangArgs(c),
		"haproxy.cfg": render.HAProxyConf(c.Balancers()[0], sampleSecrets), "definitions.json": definitions,
	}
	for _, n := range c.Nodes {
		files["rabbitmq.conf"] = render.RabbitMQConf(c, n)
		files["rabbitmq.conf-"+n.Name] = render.RabbitMQConf(c, n)
		files["advanced.config-"+n.Name] = render.AdvancedConfig(c, n, topology.SelfTest{})
	}
	return files
}
