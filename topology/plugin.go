package topology

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"

	"warren/internal/english"
)

// PluginDirs lists the directories in which third-party plugins are installed. The first is for images
// based on the Debian package, and the second is for the official images. RabbitMQ ignores whichever does
// not apply.
var PluginDirs = []string{"/usr/lib/rabbitmq/plugins", "/opt/rabbitmq/plugins"}

// firstZipYear is the earliest year that a ZIP archive can represent. Package zip reports an earlier year
// for an entry that has no date.
const firstZipYear = 1980

var (
	// pluginFilePattern matches the name of a plugin archive, which consists of the plugin's name and version.
	pluginFilePattern = regexp.MustCompile(`^([a-z][a-z0-9_]*)(-.*)?\.ez$`)
	// applicationPattern matches the .app file in an archive, from which RabbitMQ takes the plugin's name.
	applicationPattern = regexp.MustCompile(`^[^/]+/ebin/([^/]+)\.app$`)
)

// PluginName returns the name of the plugin in an archive, based on the file name. For example, it returns
// "rabbitmq_x" for "plugins/rabbitmq_x-4.3.0.ez". It returns an empty string if the file is not named like
// a plugin archive.
func PluginName(file string) string {
	if match := pluginFilePattern.FindStringSubmatch(path.Base(file)); match != nil {
		return match[1]
	}
	return ""
}

// CheckPlugin returns an error unless content is a valid archive of the plugin that the file is named
// after. The error text has no subject, as in "is not a plugin archive", so the caller must put the file
// name in front of it.
func CheckPlugin(file string, content []byte) error {
	archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return errors.New("is not a plugin archive")
	}
	var plugins []string
	for _, entry := range archive.File {
		if entry.Modified.Year() < firstZipYear {
			return errors.New("contains a file without a date, which RabbitMQ cannot unpack: recreate the archive " +
				"with `zip`")
		}
		if match := applicationPattern.FindStringSubmatch(entry.Name); match != nil {
			plugins = append(plugins, match[1])
		}
	}
	switch {
	case len(plugins) == 0:
		return errors.New("is an archive without a plugin")
	case !slices.Contains(plugins, PluginName(file)):
		return fmt.Errorf("contains the plugin %s, but is not named after it", english.List(plugins))
	}
	return nil
}

// ShippedPlugins maps each plugin that ships with RabbitMQ to the first release series, such as 4.1, that
// includes it. The zero Series means that all series include it.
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
