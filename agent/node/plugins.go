package node

import (
	"os"
	"path/filepath"
	"strings"

	"warren/topology"
)

// pluginsVariable tells RabbitMQ in which folders to look for plugins.
const pluginsVariable = "RABBITMQ_PLUGINS_DIR"

// shippedPlugins is where Debian's package has the plugins that come with RabbitMQ.
const shippedPlugins = "/usr/lib/rabbitmq/lib/rabbitmq_server-*/plugins"

// pluginsEnvironment is what RabbitMQ must be told to find plugins that an operator has brought. Debian's own
// package looks only among those that it ships. Empty if there is nothing to tell.
func pluginsEnvironment(root string) []string {
	if os.Getenv(pluginsVariable) != "" {
		return nil
	}
	brought := filepath.Join(root, topology.PluginFolders[0])
	shipped, err := filepath.Glob(filepath.Join(root, shippedPlugins))
	if err != nil || len(shipped) == 0 {
		return nil
	}
	if _, err := os.Stat(brought); err != nil {
		return nil
	}
	folders := append([]string{brought}, shipped...)
	return []string{pluginsVariable + "=" + strings.Join(folders, string(os.PathListSeparator))}
}
