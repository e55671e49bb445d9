package stackconfig

import (
	"maps"
	"slices"

	"warren/internal/suggest"
	"warren/topology"
)

func validatePlugins(problems *problemList, c Config, series topology.Series) {
	var brought []string
	for _, file := range c.PluginFiles {
		name := topology.PluginName(file)
		if name == "" {
			problems.add("pluginFiles", "names "+quoted(file),
				"write the path of a plugin's file, such as plugins/rabbitmq_delayed_message_exchange-4.3.0.ez")
		}
		brought = append(brought, name)
	}
	for _, name := range c.Plugins {
		shipped, known := topology.ShippedPlugins[name]
		switch {
		case name != "" && slices.Contains(brought, name):
		case !known:
			problems.add("plugins", "names the unknown plugin "+quoted(name),
				"name plugins that come with RabbitMQ, or that warren:pluginFiles brings"+
					suggest.DidYouMean(name, append(slices.Sorted(maps.Keys(topology.ShippedPlugins)), brought...)))
		case series != topology.Series{} && !shipped.Includes(series):
			problems.add("plugins",
				"names "+quoted(name)+", which RabbitMQ "+series.String()+" does not come with",
				"leave it out or use another series")
		}
	}
}
