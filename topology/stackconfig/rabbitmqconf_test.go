package stackconfig

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
	"warren/topology/render"
)

// The lines in warren:rabbitmqConf are validated against the files that Warren renders for the cluster.
// Each of the three lines has a different problem, and all three must be reported: Warren sets heartbeat
// itself, port 15692 belongs to the metrics endpoint, and the last line is not a setting.
func TestExtraLinesAreChecked(t *testing.T) {
	const lines = "heartbeat = 1\nmqtt.listeners.tcp.1 = 15692\nnonsense"
	for _, image := range []string{"rabbitmq:3.10", "rabbitmq:4.0", "rabbitmq:4.3"} {
		_, err := Parse("dev", rawSettings{"image": image, "rabbitmqConf": lines})
		for _, want := range []string{
			"sets heartbeat on line 1", "conflicts with the port of the metrics",
			"has an error on line 3: the line is not a setting",
		} {
			assert.ErrorContains(t, err, want, image)
		}
	}
}

// If Warren accepts the lines in warren:rabbitmqConf, RabbitMQ must be able to parse them. However the
// lines are written, RabbitMQ must not find a reserved key in them, which is a key that users may not set.
func TestReservedKeysCannotBeDisguised(t *testing.T) {
	key := rapid.SampledFrom([]string{
		"heartbeat", "listeners.tcp.default", `listeners\.tcp.default`, "Heartbeat", "prometheus.path",
		"channel_max", "a.b-c_d", "load_definitions", "include", `x\.y`, "management.rates_mode",
	})
	piece := rapid.OneOf(
		rapid.SampledFrom([]string{
			" ", "\t", "\n", "\r\n", "\r", "=", " = ", "#", "'", "'''", "\\", ".", "1", "x y", "\n\n",
			"# c\n", "include ", "é", "\v",
		}),
		rapid.Map(key, func(k string) string { return k + " = " }),
		rapid.Map(key, func(k string) string { return k + " = 1\n" }),
		rapid.Map(key, func(k string) string { return k + " = 'x y' # z\n" }),
		key,
	)
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(piece, 0, 12).Draw(t, "pieces"), "")
		cluster, err := Parse("dev", map[string]string{"rabbitmqConf": text})
		if err != nil {
			return
		}
		conf := render.RabbitMQConf(cluster, cluster.Nodes[0])
		require.Contains(t, conf, strings.TrimSpace(text))
		for _, allowQuotes := range []bool{false, true} { // RabbitMQ accepts quoted values since 4.0.
			keys, ok := parseLikeRabbitMQ(conf, allowQuotes)
			require.True(t, ok, "%q", conf)
			for i := range keys {
				keys[i] = strings.ToLower(keys[i])
			}
			// Warren renders these keys itself, so each must appear exactly once.
			for _, rendered := range []string{"heartbeat", "listeners.tcp.default", "definitions.local.path"} {
				first := slices.Index(keys, rendered)
				require.GreaterOrEqual(t, first, 0)
				require.NotContains(t, keys[first+1:], rendered)
			}
			require.NotContains(t, keys, "prometheus.path")
		}
	})
}

// parseLikeRabbitMQ returns the keys in a rabbitmq.conf, following the grammar of RabbitMQ's parser. It has
// one regular expression for each grammar rule, and tries them in the same order: setting, include,
// comment, blank line. It returns false for input that RabbitMQ cannot parse.
func parseLikeRabbitMQ(text string, allowQuotes bool) (keys []string, ok bool) {
	const (
		word         = `(?:\\\.|[A-Za-z0-9_-])+`
		end          = `[ \t]*(?:#[^\n]*?)?(?:\r?\n|$)`
		keyAndEquals = `^[ \t]*(` + word + `(?:\.` + word + `)*)[ \t]*=[ \t]*`
	)
	settings := []*regexp.Regexp{regexp.MustCompile(keyAndEquals + `(?:[^#\n]+?)` + end)}
	if allowQuotes {
		settings = slices.Insert(settings, 0,
			regexp.MustCompile(`(?s)`+keyAndEquals+`'''(?:.*?)'''`+end),
			regexp.MustCompile(keyAndEquals+`'[^']*'`+end))
	}
	others := []*regexp.Regexp{
		regexp.MustCompile(`^[ \t]*include[ \t]+[A-Za-z0-9_.*/-]+` + end),
		regexp.MustCompile(`^[ \t]*#[^\n]*(?:\n|$)`),
		regexp.MustCompile(`^[ \t]*\r?(?:\n|$)`),
	}
next:
	for text != "" {
		for _, setting := range settings {
			if m := setting.FindStringSubmatch(text); m != nil {
				keys = append(keys, strings.ReplaceAll(m[1], `\.`, "."))
				text = text[len(m[0]):]
				continue next
			}
		}
		for _, other := range others {
			if m := other.FindString(text); m != "" {
				text = text[len(m):]
				continue next
			}
		}
		return keys, false
	}
	return keys, true
}

// In a multi-host stack, only Warren's range of stream replication ports is published. A different range
// would break replication.
func TestStreamsKeepTheirPortsOnSeveralHosts(t *testing.T) {
	const lines = "stream.replication.port_range.min = 7000"
	config := topology.Config{RabbitMQConf: lines}
	_, err := New("dev", config)
	require.NoError(t, err, "on a single host the ports are not published, so any range works")
	// Three hosts without zones.
	config.Hosts = sampleHosts("", "", "")
	_, err = New("dev", config)
	assert.ErrorContains(t, err, "stream.replication.port_range.min on line 1, which Warren sets itself")
}

func TestAnnotateConfErrorQuotesLinesAndHidesSecrets(t *testing.T) {
	c := &topology.Cluster{}
	c.RabbitMQConf = "channel_max = 1\nchannel_max_per_node = x\nldap.password = s3cret"
	assert.Equal(t, "bad channel_max_per_node.\nLine 2 of warren:rabbitmqConf is: channel_max_per_node = x",
		AnnotateConfError(c, "bad channel_max_per_node."))
	assert.Equal(t, "ldap.password is (hidden)\nLine 3 of warren:rabbitmqConf is: ldap.password = (hidden)",
		AnnotateConfError(c, "ldap.password is s3cret"))
	// This error does not contain the key as it was written, so the line must be found by its value, "x".
	assert.Contains(t, AnnotateConfError(c, `renamed: "x" cannot be converted to a(n) integer`), "Line 2 of")
}

func TestFilesCannotOverwriteReservedPaths(t *testing.T) {
	for _, file := range []string{
		"ca.pem", "/etc/rabbitmq/../warren/agent", "/etc", topology.RabbitMQConfPath, topology.DataPath + "/x",
		"/etc/rabbitmq/conf.d/90.conf",
	} {
		_, err := New("dev", topology.Config{Files: map[string]string{file: "s3cret"}})
		require.ErrorContains(t, err, "warren:files names", file)
		assert.NotContains(t, err.Error(), "s3cret")
	}
}

func TestManagedUsersCannotBeRestrictedToLoopback(t *testing.T) {
	_, err := New("dev", topology.Config{RabbitMQConf: "loopback_users.admin = true"})
	assert.ErrorContains(t, err, "sets loopback_users.admin")
}

// sampleRenderedValues stands in for the rabbitmq.conf settings that Warren renders. The made-up key
// brand.new represents a rendered key that has no entry in reservations, the table of keys that users may
// not set.
var sampleRenderedValues = map[string]string{
	"heartbeat": "60", "log.console": "true", "queue_leader_locator": "balanced", "brand.new": "0",
}

// samplePortsInUse stands in for the ports that are in use inside a node's container.
var samplePortsInUse = map[int]string{4369: "epmd", 5672: "AMQP", 15672: "the management interface"}

// confProblemsText returns all problems with the given lines as one string.
func confProblemsText(lines string) string {
	return fmt.Sprint(confProblems(lines, sampleRenderedValues, samplePortsInUse))
}

// refusedLines lists invalid values of rabbitmqConf, each with a part of the expected message.
var refusedLines = []struct{ lines, want string }{
	{"management.path_prefix = /x", "moves the management API"},
	{"management.tcp.port = 1", "set warren:ports"},
	{"management.ssl.port = 15671", "moves the management API"},
	{"management.listener.port = 1", "moves the management API"},
	{"management.load_definitions = /x", "rabbitmqctl import_definitions"},
	{"management.disable_stats = true", "disables the statistics"},
	{"deprecated_features.permit.management_metrics_collection = false", "disables the statistics"},
	{"listeners.tcp.default = 5673", "expect them on port 5672"},
	{"listeners.tcp = none", "expect them on port 5672"},
	{"listeners.ssl.1 = 5671", "moves or adds AMQP listeners"},
	{"tcp_listen_options.port = 1", "moves or adds AMQP listeners"},
	{"proxy_protocol = true", "PROXY protocol"},
	{"prometheus.path = /m", "changes the metrics"},
	{"prometheus.tcp.port = 1", "changes the metrics"},
	{"prometheus.return_per_object_metrics =1", "changes the metrics"},
	{"load_definitions = /x", "replaces the definitions"},
	{"definitions.import_backend = http", "replaces the definitions"},
	{"default_user = x", "set warren:username and warren:adminPassword"},
	{"default_pass = x", "set warren:username and warren:adminPassword"},
	{"default_user_tags.administrator = true", "set warren:username and warren:adminPassword"},
	{"default_users.a.password = x", "set warren:username and warren:adminPassword"},
	{"cluster_formation.node_cleanup = 1", "set warren:nodes"},
	{"cluster_name = x", "which is derived from the stack name"},
	{"cluster_partition_handling = ignore", "set warren:partitionHandling"},
	{"vm_memory_high_watermark.absolute = 1", "set warren:memoryHighWatermark"},
	{"vm_memory_high_watermark.relative = 0.1", "set warren:memoryHighWatermark"},
	{"total_memory_available_override_value=1", "set warren:memoryLimit"},
	{"disk_free_limit.relative = 1.0", "set warren:diskFreeLimit"},
	{"heartbeat = 1", "set warren:heartbeatSeconds"},
	{"max_connections = 1", "set warren:connectionMax"},
	{"connection_max = 1", "set warren:connectionMax"},
	{"log.console = false", "which Warren sets itself"},
	{"log.console.level = debug", "set warren:logLevel"},
	{"net_ticktime = 5", "set warren:failureDetection"},
	{"raft.adaptive_failure_detector.poll_interval = 1", "set warren:failureDetection"},
	{"distribution.listener.port_range.min = 1", "moves the port that nodes"},
	{"raft.data_dir = /tmp", "out of the node's volume"},
	{"prevent_startup_if_node_was_reset = true", "whose volume was replaced"},
	{"quorum_queue.continuous_membership_reconciliation.enabled = true", "lets RabbitMQ move replicas"},
	{"management.restrictions.quorum_queue_replica_operations.disabled=1", "from managing the replicas"},
	{"mqtt.listeners.tcp.1 = 127.0.0.1:5672", "conflicts with the port of AMQP"},
	{"web_mqtt.tcp.port = 15672", "conflicts with the port of the management interface"},
	{"management.listeners.tcp.1 = 5672", "conflicts with the port of AMQP"},
	{"stream.listeners.tcp.1 = 4369", "conflicts with the port of epmd"},

	{"  \tListeners.TCP.default\t=\t1 # mine", "expect them on port 5672"},
	{`listeners\.tcp.default = 1`, "expect them on port 5672"},
	{"# fine\n\n#\nheartbeat = 1", "sets heartbeat on line 4"},
	{"channel_max = 1\nchannel_max = 2", "sets channel_max on line 2 and also on line 1"},
	{"channel_max = 1\nChannel_Max = 2", "remove one of the lines"},
	{"default_queue_type = 'quorum\nheartbeat = 1'", "sets heartbeat on line 2"},
	{"default_queue_type = 'quorum\n'", "does not end with a closing quote on the same line"},
	{"message = '''x'''", "does not end with a closing quote on the same line"},
	{"message = 'x' y", "does not end with a closing quote on the same line"},
	{"include /tmp/other.conf", "includes a file"},
	{"channel_max = ", "has no value"},
	{"channel_max = # 5", "has no value"},
	{"channel_max", "is not a setting"},
	{"= 5", "is not a setting"},
	{"a..b = 5", "is not a setting"},
	{"#\n\u00a0heartbeat = 1", "is not a setting"},
	{"channel_max = 5\vheartbeat = 1", "contains a control character"},
	{"channel_max = 5\rheartbeat = 1", "contains a control character"},
	{"channel_max = \xff", "is not valid UTF-8"},
	{"vm_memory_high_watermark.relative = 0.4 ## override", "set warren:memoryHighWatermark"},
}

func TestReservedAndMalformedLinesAreRefused(t *testing.T) {
	for _, r := range refusedLines {
		assert.Contains(t, confProblemsText(r.lines), r.want, "%q", r.lines)
	}
	for _, r := range reservations {
		for _, key := range r.confKeys {
			assert.Contains(t, confProblemsText(key+" = x"), r.effect, key)
		}
	}
}

// A key that the templates render is protected automatically, without an entry in reservations.
func TestRenderedKeysAreRefused(t *testing.T) {
	want := topology.Problems{
		{Key: "rabbitmqConf", Description: "sets brand.new on line 1, which Warren sets itself",
			Remedy: "remove it"},
	}
	assert.Equal(t, want, confProblems("brand.new = 1", sampleRenderedValues, samplePortsInUse))
	assert.Empty(t, confProblems("brand.newer = 1", sampleRenderedValues, samplePortsInUse))
}

// Errors must not quote values, because a line may contain a password and errors end up in logs.
func TestRefusalsShowNoValue(t *testing.T) {
	for lines, want := range map[string]string{
		"auth_ldap.password = 's3cret": "on line 1 for auth_ldap.password: the line has a quoted value",
		"ssl_options.password s3cret":  "on line 1: the line is not a setting",
		"default_pass = s3cret":        "sets default_pass on line 1",
		"password = s3cret\vs3cret":    "on line 1 for password: the line contains",
	} {
		assert.Contains(t, confProblemsText(lines), want)
		assert.NotContains(t, confProblemsText(lines), "s3cret")
	}
}

func TestOtherLinesAreAccepted(t *testing.T) {
	const lines = `
# Comments, = and
	 # spaces.
channel_max = 1024
default_queue_type=quorum   # a comment

consumer_timeout	=	3600000
queue_leader_locator = client-local
tcp_listen_options.backlog = 4096
log.syslog = true
log.syslog.port = 5672
mqtt.listeners.tcp.default = 1883
management.rates_mode = none
vm_memory_high_watermark_paging_ratio = 0.7
default_policies.operator.all\.queues.queue_pattern = '^a#b$'
management.oauth_enabled = true
handshake_timeout = 30000
log.console = true
heartbeat = 60
loopback_users.guest = false
management.tcp.idle_timeout = 120000
auth_backends.1 = ldap
`
	assert.Empty(t, confProblems(lines, sampleRenderedValues, samplePortsInUse))

	settings, problems := parseConf(lines)
	assert.Empty(t, problems)
	// The fields are the line number, the key as it was written, the normalized key and the value.
	assert.Contains(t, settings, confSetting{5, "default_queue_type", "default_queue_type", "quorum"})
	assert.Contains(t, settings, confSetting{15, `default_policies.operator.all\.queues.queue_pattern`,
		"default_policies.operator.all.queues.queue_pattern", "^a#b$"})
}
