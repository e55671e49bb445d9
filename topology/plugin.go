package topology

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// PluginFolders are where an operator's plugins go: the first for images with Debian's package, the second
// for official images. RabbitMQ ignores the other one.
var PluginFolders = []string{"/usr/lib/rabbitmq/plugins", "/opt/rabbitmq/plugins"}

// firstYear is the first that an archive can have. A file without a date is from before.
const firstYear = 1980

var (
	// pluginFilePattern is the name of a plugin's file: that of the plugin and its version.
	pluginFilePattern = regexp.MustCompile(`^([a-z][a-z0-9_]*)(-.*)?\.ez$`)
	// applicationPattern is the file in an archive by which RabbitMQ knows the name of the plugin.
	applicationPattern = regexp.MustCompile(`^[^/]+/ebin/([^/]+)\.app$`)
)

// PluginName is the name of the plugin that a file brings, such as "rabbitmq_x" for
// "plugins/rabbitmq_x-4.3.0.ez". It is empty if the file is not called like one.
func PluginName(file string) string {
	if found := pluginFilePattern.FindStringSubmatch(path.Base(file)); found != nil {
		return found[1]
	}
	return ""
}

// CheckPlugin tells what keeps the content of a file from being the plugin that the file is called after.
func CheckPlugin(file string, content []byte) error {
	archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return errors.New("is no archive of a plugin")
	}
	var brought []string
	for _, entry := range archive.File {
		if entry.Modified.Year() < firstYear {
			return errors.New("has a file without a date, which RabbitMQ can't unpack: pack it again with `zip`")
		}
		if found := applicationPattern.FindStringSubmatch(entry.Name); found != nil {
			brought = append(brought, found[1])
		}
	}
	switch {
	case len(brought) == 0:
		return errors.New("is an archive without a plugin")
	case !slices.Contains(brought, PluginName(file)):
		return fmt.Errorf("brings the plugin %s, and is not called after it", strings.Join(brought, " and "))
	}
	return nil
}

// ShippedPlugins are the plugins that come with RabbitMQ, with the first series that has each, or zero for
// all.
var ShippedPlugins = map[string]Series{
	"rabbitmq_amqp1_0":                        {},
	"rabbitmq_auth_backend_cache":             {},
	"rabbitmq_auth_backend_http":              {},
	"rabbitmq_auth_backend_internal_loopback": {4, 1},
	"rabbitmq_auth_backend_ldap":              {},
	"rabbitmq_auth_backend_oauth2":            {},
	"rabbitmq_auth_mechanism_ssl":             {},
	"rabbitmq_consistent_hash_exchange":       {},
	"rabbitmq_event_exchange":                 {},
	"rabbitmq_exchange_federation":            {4, 2},
	"rabbitmq_federation":                     {},
	"rabbitmq_federation_management":          {},
	"rabbitmq_federation_prometheus":          {4, 0},
	"rabbitmq_jms_topic_exchange":             {},
	"rabbitmq_management":                     {},
	"rabbitmq_management_agent":               {},
	"rabbitmq_mqtt":                           {},
	"rabbitmq_peer_discovery_aws":             {},
	"rabbitmq_peer_discovery_common":          {},
	"rabbitmq_peer_discovery_consul":          {},
	"rabbitmq_peer_discovery_etcd":            {},
	"rabbitmq_peer_discovery_k8s":             {},
	"rabbitmq_prometheus":                     {},
	"rabbitmq_queue_federation":               {4, 2},
	"rabbitmq_random_exchange":                {},
	"rabbitmq_recent_history_exchange":        {},
	"rabbitmq_sharding":                       {},
	"rabbitmq_shovel":                         {},
	"rabbitmq_shovel_management":              {},
	"rabbitmq_shovel_prometheus":              {4, 0},
	"rabbitmq_stomp":                          {},
	"rabbitmq_stream":                         {},
	"rabbitmq_stream_management":              {},
	"rabbitmq_top":                            {},
	"rabbitmq_tracing":                        {},
	"rabbitmq_trust_store":                    {},
	"rabbitmq_web_dispatch":                   {},
	"rabbitmq_web_mqtt":                       {},
	"rabbitmq_web_mqtt_examples":              {},
	"rabbitmq_web_stomp":                      {},
	"rabbitmq_web_stomp_examples":             {},
}
