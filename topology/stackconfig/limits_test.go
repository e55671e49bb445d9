package stackconfig

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
	"warren/topology/render"
)

// erlangFloatPattern matches the floats that RabbitMQ can read with Erlang's list_to_float. It omits
// exponents, which are valid too but are not used in configuration files.
var erlangFloatPattern = regexp.MustCompile(`^[0-9]+\.[0-9]+$`)

// settingIn returns the value of a key in a rendered rabbitmq.conf.
func settingIn(t require.TestingT, conf, key string) string {
	m := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(key) + ` = (.*)$`).FindStringSubmatch(conf)
	require.NotNil(t, m, "%s is not set", key)
	return m[1]
}

func TestTheWatermarkIsRenderedAsAFloat(t *testing.T) {
	for input, want := range map[string]string{
		"1": "1.0", "1.0": "1.0", "1e0": "1.0", "0.6": "0.6", ".5": "0.5", "5e-1": "0.5",
		"0.25000001": "0.25000001",
	} {
		cluster, err := Parse("dev", map[string]string{"memoryHighWatermark": input})
		require.NoError(t, err, input)
		conf := render.RabbitMQConf(cluster, cluster.Nodes[0])
		assert.Equal(t, want, settingIn(t, conf, "vm_memory_high_watermark.relative"), input)
	}
	assert.NotRegexp(t, erlangFloatPattern, strconv.FormatFloat(1, 'g', -1, 64),
		"Go's default format is not a valid Erlang float")
	assert.NotRegexp(t, erlangFloatPattern, strconv.FormatFloat(1e-5, 'g', -1, 64))
}

// Every accepted watermark, in any notation, must reach RabbitMQ as the same number in a format that
// RabbitMQ can read.
func TestEveryAcceptedWatermarkIsAFloatForErlang(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		numbers := rapid.OneOf(rapid.Float64Range(0, 1.5), rapid.Float64Range(0, 0.02), rapid.Just(1.0))
		number := numbers.Draw(t, "number")
		format := rapid.SampledFrom([]byte{'f', 'e', 'g', 'E', 'x'}).Draw(t, "format")
		precision := rapid.IntRange(-1, 17).Draw(t, "precision")
		input := strconv.FormatFloat(number, format, precision, 64)
		parsed, err := strconv.ParseFloat(input, 64)
		require.NoError(t, err)

		cluster, err := Parse("dev", rawSettings{"memoryLimit": "100GiB", "memoryHighWatermark": input})
		require.Equal(t, parsed >= 0.01 && parsed <= 1, err == nil, "%s: %v", input, err)
		if err != nil {
			return
		}
		for _, node := range cluster.Nodes {
			rendered := settingIn(t, render.RabbitMQConf(cluster, node), "vm_memory_high_watermark.relative")
			require.Regexp(t, erlangFloatPattern, rendered)
			reparsed, err := strconv.ParseFloat(rendered, 64)
			require.NoError(t, err)
			require.Equal(t, parsed, reparsed)
		}
	})
}

// With the default settings, the memory limits of all nodes must fit on a small machine.
func TestTheDefaultClusterFitsAMachineOf4GiB(t *testing.T) {
	cluster, err := Parse("dev", nil)
	require.NoError(t, err)
	var limits, watermarks float64
	for range cluster.Nodes {
		limits += float64(cluster.MemoryLimit.Bytes())
		watermarks += float64(cluster.MemoryLimit.Bytes()) * cluster.MemoryHighWatermark
	}
	assert.Less(t, limits, 0.8*(4<<30))
	assert.Less(t, watermarks, 0.5*(4<<30))
	conf := render.RabbitMQConf(cluster, cluster.Nodes[0])
	// RabbitMQ is told the default memory limit, 1 GiB, in bytes.
	assert.Equal(t, "1073741824", settingIn(t, conf, "total_memory_available_override_value"))
}

// Without a memory limit, each node applies the watermark to all of the machine's memory. A watermark at
// which the nodes together could exhaust the machine must be rejected, and the value that the error
// suggests must be accepted.
func TestNodesWithoutALimitShareTheirMachine(t *testing.T) {
	for nodes := minNodes; nodes <= maxNodes; nodes++ {
		config := rawSettings{"nodes": strconv.Itoa(nodes), "memoryLimit": "none", "memoryHighWatermark": "0.6"}
		_, err := Parse("dev", config)
		var problems topology.Problems
		require.ErrorAs(t, err, &problems)
		require.Len(t, problems, 1)
		assert.ErrorContains(t, err,
			fmt.Sprintf("%d nodes could use %d %% of the machine's memory", nodes, 60*nodes))

		remedy := regexp.MustCompile(`use ([0-9.]+) or less`).FindStringSubmatch(err.Error())
		config["memoryHighWatermark"] = remedy[1]
		cluster, err := Parse("dev", config)
		require.NoError(t, err, "the suggested value must be accepted")
		assert.Zero(t, cluster.MemoryLimit.Bytes())
		// Together, the nodes may use at most three quarters of the machine's memory (maxMemoryShare).
		assert.LessOrEqual(t, cluster.MemoryHighWatermark*float64(nodes), 0.75)
		assert.NotContains(t, render.RabbitMQConf(cluster, cluster.Nodes[0]),
			"total_memory_available_override_value")
	}
	_, err := Parse("dev", rawSettings{"hosts": hostsWith(func(*topology.Host) {}), "memoryLimit": "none"})
	assert.NoError(t, err, "with hosts, each node has a machine to itself")
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"1": 1, "50000000": 50_000_000, "7B": 7,
		"1k": 1000, "1kB": 1000, "1KB": 1000, "1kiB": 1024, "1Ki": 1024,
		"2G": 2e9, "2g": 2e9, "2GB": 2e9, "2gb": 2e9, "2GiB": 2 << 30, "2gi": 2 << 30, "512MiB": 512 << 20,
		"1.5GB": 1_500_000_000, "1.5GiB": 3 << 29, "2T": 2e12, "2TB": 2e12, "2TiB": 2 << 40, "0.5TB": 5e11,
	} {
		assert.Equal(t, want, topology.Size(text).Bytes(), text)
	}
	for _, text := range []string{
		"", "GB", "-1GB", "+1GB", "0", "0GB", "0.1", "1 GB", " 1GB", "1GB ", "1XB", "1BG", "1GBB", "infGB",
		"NaN", "9e99GB", "1e30",
		"1e9", "0x10", "1_000", "1.GB", ".5GB", "1,5GB", "1.5.5GB", "99999999999TB", "2 gigs", "50%",
	} {
		assert.Zero(t, topology.Size(text).Bytes(), "%q", text)
	}
}

// Every accepted disk free limit must be rendered in bytes. No RabbitMQ release series supports all the
// units that Warren accepts, and RabbitMQ silently falls back to 50 MB when it does not recognise a unit.
func TestEveryAcceptedDiskFreeLimitIsRenderedInBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		input := rapid.StringMatching(`[0-9]{1,4}(\.[0-9]{1,3})?([kKMGT](i?[bB])?)?`).Draw(t, "written")
		cluster, err := Parse("dev", map[string]string{"diskFreeLimit": input})
		if err != nil {
			require.ErrorContains(t, err, "warren:diskFreeLimit is "+strconv.Quote(input))
			return
		}
		rendered := settingIn(t, render.RabbitMQConf(cluster, cluster.Nodes[0]), "disk_free_limit.absolute")
		bytes, err := strconv.ParseInt(rendered, 10, 64)
		require.NoError(t, err)
		require.Equal(t, cluster.DiskFreeLimit.Bytes(), bytes)
		require.GreaterOrEqual(t, bytes, int64(50_000_000))
	})
}

// numberIn returns the number after a keyword in a section of haproxy.cfg.
func numberIn(t require.TestingT, conf, section, keyword string) int {
	pattern := `(?ms)^` + regexp.QuoteMeta(section) + `$.*?^    ` + regexp.QuoteMeta(keyword) + ` ([0-9]+)$`
	m := regexp.MustCompile(pattern).FindStringSubmatch(conf)
	require.NotNil(t, m, "%s has no %s", section, keyword)
	n, err := strconv.Atoi(m[1])
	require.NoError(t, err)
	return n
}

func TestLoadBalancerLimitCoversAllNodes(t *testing.T) {
	// The load balancer's limit is the sum of the nodes' limits, but it counts at most eight nodes.
	for nodes, want := range map[int]int{3: 3000, 5: 5000, 8: 8000, 15: 8000} {
		c, err := New("dev", topology.Config{Nodes: topology.NodesConfig{Count: nodes}, ConnectionMax: 1000})
		require.NoError(t, err)
		assert.Equal(t, want, numberIn(t, render.HAProxyConf(c.Balancers()[0], sampleSecrets),
			"listen amqp", "maxconn"))
	}
}

// For any connection limit, HAProxy must reserve connections for the management UI and the statistics page.
// Neither a node nor HAProxy may need more file descriptors than the kernel allows.
func TestManagementAndStatisticsHaveReservedConnections(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c, err := Parse("dev", map[string]string{
			"nodes": strconv.Itoa(rapid.IntRange(minNodes, maxNodes).Draw(t, "nodes")),
			// 520,192 is the highest accepted limit. It needs exactly the kernel's maximum of 2^20 open files.
			"connectionMax": strconv.Itoa(rapid.IntRange(minConnectionMax, 520_192).Draw(t, "connectionMax")),
		})
		require.NoError(t, err)
		require.LessOrEqual(t, c.OpenFiles(), 1<<20)
		require.Greater(t, c.OpenFiles(), 2*c.ConnectionMax)

		conf := render.HAProxyConf(c.Balancers()[0], sampleSecrets)
		descriptors := numberIn(t, conf, "global", "fd-hard-limit")
		management := numberIn(t, conf, "listen management", "maxconn")
		statistics := numberIn(t, conf, "listen statistics", "maxconn")
		require.LessOrEqual(t, descriptors, 1<<20)
		require.GreaterOrEqual(t, management, 100)
		require.GreaterOrEqual(t, statistics, 10)
		all := numberIn(t, conf, "listen amqp", "maxconn") + management + statistics
		// HAProxy needs two descriptors for each connection, and some for itself.
		require.GreaterOrEqual(t, descriptors, 2*all+100)
		// Allow 32 MiB for HAProxy itself, and the 9 KiB that was measured for each idle connection.
		memory := int64(32<<20 + all*(9<<10))
		require.GreaterOrEqual(t, c.LoadBalancerMemory(), memory)
	})
}
