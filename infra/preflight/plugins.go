package preflight

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	cerrdefs "github.com/containerd/errdefs"

	"warren/internal/engine"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
	"warren/topology/render"
)

// CheckPlugins returns an error if replacing the container of node n would take away a plugin that something
// in the cluster uses. The new container only has the plugins in the stack's settings, so it loses both those
// that were removed from the settings and those that someone has enabled with rabbitmq-plugins. oldEngine is
// the engine that has the node's current container.
//
// If the check cannot run and the node is not serving, CheckPlugins only calls warn, because the deployment
// may be what brings the node back.
func (s *LiveState) CheckPlugins(
	ctx context.Context, docker engine.Group, oldEngine *engine.Client, cluster *topology.Cluster,
	n topology.Node, warn progress.Func,
) error {
	uses, err := s.usesOfLostPlugins(ctx, docker, oldEngine, cluster, n)
	switch {
	case err == nil:
		return pluginsInUse(n, uses)
	case s.Node(n).Serves():
		return fmt.Errorf("%s was not restarted, because it may lose a plugin that is in use: %w. Try again. If "+
			"that fails too, add the plugin to warren:plugins, or run `rabbitmq-plugins disable` on every node",
			n.Name, err)
	default:
		warn.Printf("%s", notRunMessage("whether "+n.Name+" loses a plugin that is in use", err))
		return nil
	}
}

// pluginUse describes the objects of one kind that need a plugin. See warren_plugins.erl.
type pluginUse struct {
	Plugin, Kind string
	Count        int
	// Examples contains the first few objects. The name of a connection is the name of its user.
	Examples []struct{ VHost, Name string }
	// node is the node that has reported the use.
	node string
}

// connectionKind is the only kind of pluginUse that differs between nodes.
const connectionKind = "connection"

// usesOfLostPlugins asks the serving nodes, one after another, what uses the plugins that n would lose. It
// stops at the first node that finds anything. It asks no node if n keeps all its plugins, or loses the same
// ones as an earlier node.
func (s *LiveState) usesOfLostPlugins(
	ctx context.Context, docker engine.Group, oldEngine *engine.Client, cluster *topology.Cluster,
	n topology.Node,
) ([]pluginUse, error) {
	ctx, cancel := context.WithTimeout(ctx, ObserveTimeout)
	defer cancel()
	file, err := oldEngine.ReadFile(ctx, cluster.ContainerName(n), topology.EnabledPluginsPath)
	if cerrdefs.IsNotFound(err) {
		return nil, nil // The node has no container yet.
	}
	if err != nil {
		return nil, fmt.Errorf("reading its enabled plugins: %w", err)
	}
	remaining := pluginsIn(render.EnabledPlugins(cluster))
	removed := slices.DeleteFunc(pluginsIn(string(file)), func(plugin string) bool {
		return slices.Contains(remaining, plugin)
	})
	names := english.List(removed)
	if _, checked := s.unusedPlugins.Load(names); checked || len(removed) == 0 {
		return nil, nil
	}

	serving := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(other topology.Node) bool {
		_, moves := s.MovesFrom(other)
		return !s.Node(other).Serves() || s.IsUnreachable(other.Host) || moves && other != n
	})
	if len(serving) == 0 {
		return nil, fmt.Errorf("no node is running that could tell what uses %s", names)
	}
	call := erlang.Plugins("uses", map[string][]string{"removed": removed, "remaining": remaining})
	for _, other := range serving {
		host := docker.On(other.Host)
		if other == n {
			host = oldEngine
		}
		var uses []pluginUse
		if err := call.Run(ctx, host.Evaluator(cluster.ContainerName(other)), &uses); err != nil {
			return nil, fmt.Errorf("asking %s what uses %s: %w", other.Name, names, err)
		}
		for i := range uses {
			uses[i].node = other.Name
		}
		if len(uses) > 0 {
			return uses, nil
		}
	}
	s.unusedPlugins.Store(names, true)
	return nil, nil
}

// pluginNamePattern matches the name of a plugin in enabled_plugins, which is a list of Erlang atoms.
var pluginNamePattern = regexp.MustCompile(`\w+`)

func pluginsIn(file string) []string { return pluginNamePattern.FindAllString(file, -1) }

// pluginsInUse returns the error that refuses to replace the node n, or nil if there are no uses.
func pluginsInUse(n topology.Node, uses []pluginUse) error {
	if len(uses) == 0 {
		return nil
	}
	lines := []string{n.Name + " was not restarted, because it would lose plugins that are in use:"}
	var plugins []string
	for _, use := range uses {
		lines = append(lines, "  - "+use.String())
		plugins = append(plugins, use.Plugin)
	}
	plugins = slices.Compact(plugins)
	lines = append(lines, fmt.Sprintf("A new container only has the plugins in warren:plugins, so add %s "+
		"there. To remove a plugin, first delete or disconnect what uses it. To remove it regardless, first run "+
		"`rabbitmq-plugins disable %s` on every node", english.List(plugins), strings.Join(plugins, " ")))
	return errors.New(strings.Join(lines, "\n"))
}

// String describes the use, for example: rabbitmq_shovel is used by 1 parameter: "orders" in "/".
func (u pluginUse) String() string {
	objects := english.Plural(u.Count, u.Kind)
	format := "%q in virtual host %q"
	if u.Kind == connectionKind {
		objects += " to " + u.node
		format = "user " + format
	}
	var examples []string
	for _, example := range u.Examples {
		examples = append(examples, fmt.Sprintf(format, example.Name, example.VHost))
	}
	if u.Count > len(examples) {
		examples = append(examples, fmt.Sprintf("%d more", u.Count-len(examples)))
	}
	return fmt.Sprintf("%s is used by %s: %s", u.Plugin, objects, english.List(examples))
}

// enabledPlugins returns the plugins that are enabled in a node's container, which may be stopped. If the
// node has no container, it returns the plugins in the stack's settings.
func enabledPlugins(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, node string,
) ([]string, error) {
	container := cluster.ContainerName(topology.Node{Name: node})
	file, err := docker.ReadFile(ctx, container, topology.EnabledPluginsPath)
	if cerrdefs.IsNotFound(err) {
		return cluster.Plugins, nil
	}
	return pluginsIn(string(file)), err
}

// localMessages names the messages that plugins keep outside any queue, on the node that has received them.
var localMessages = map[string]string{
	"rabbitmq_mqtt":                     "retained MQTT messages",
	"rabbitmq_web_mqtt":                 "retained MQTT messages",
	"rabbitmq_delayed_message_exchange": "delayed messages",
}

// CheckLocalMessages returns an *Error if the deployment would delete the data of a node on which a plugin
// may keep messages. It must be called after [LiveState.LocateData]. The messages are not counted, because
// one can arrive at any moment while the plugin is enabled. The operator gives them up by disabling it.
func (s *LiveState) CheckLocalMessages(cluster *topology.Cluster) error {
	var problems []string
	for _, data := range s.allData() {
		node := topology.Node{Name: data.node}
		var plugins, messages []string
		for _, plugin := range slices.Sorted(slices.Values(data.plugins)) {
			if kind, keepsMessages := localMessages[plugin]; keepsMessages {
				plugins = append(plugins, plugin)
				messages = append(messages, kind)
			}
		}
		if len(plugins) == 0 || s.Node(node).HasData.Is(false) {
			continue
		}
		problems = append(problems, fmt.Sprintf("this deployment deletes the data of %s, including any %s, "+
			"which no other node has. See docs/day-two.md#messages-outside-queues. To give them up, run "+
			"`docker exec %s rabbitmq-plugins disable %s`%s, and deploy again. If the node cannot be "+
			"started, remove its containers and %s instead",
			data.node, english.List(slices.Compact(messages)), cluster.ContainerName(node),
			strings.Join(plugins, " "), OnHost(data.host.Name), data.description))
	}
	if len(problems) > 0 {
		return &Error{problems}
	}
	return nil
}
