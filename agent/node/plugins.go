package node

import (
	"os"
	"path/filepath"
	"strings"

	"warren/topology"
)

// pluginsVariable is the environment variable that lists the directories in which RabbitMQ looks for
// plugins.
const pluginsVariable = "RABBITMQ_PLUGINS_DIR"

// shippedPluginsGlob matches the directory in which Debian's package installs RabbitMQ's own plugins.
const shippedPluginsGlob = "/usr/lib/rabbitmq/lib/rabbitmq_server-*/plugins"

// pluginsEnvironment returns the environment variables that RabbitMQ needs to find third-party plugins, or
// nil if it needs none. They are needed with Debian's package, which by default only finds the plugins that
// it ships. root is the root of the file system, which is "/" except in tests.
func pluginsEnvironment(root string) []string {
	if os.Getenv(pluginsVariable) != "" {
		return nil
	}
	custom := filepath.Join(root, topology.PluginDirs[0])
	shipped, err := filepath.Glob(filepath.Join(root, shippedPluginsGlob))
	if err != nil || len(shipped) == 0 {
		return nil
	}
	if _, err := os.Stat(custom); err != nil {
		return nil
	}
	directories := append([]string{custom}, shipped...)
	return []string{pluginsVariable + "=" + strings.Join(directories, string(os.PathListSeparator))}
}
