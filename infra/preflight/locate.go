package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/volume"

	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/topology"
)

// site describes what the stack has on one Docker engine that responds.
type site struct {
	// host says how the engine is reached. Its name is empty for the engine of a stack without hosts.
	host topology.Host
	// current is true if the new settings use the engine under this name, and previous is true if the last
	// deployment did. Both are true unless the settings of the host have changed.
	current, previous bool
	// hasStack is true if the engine has any Docker object of the stack. Only then does a missing volume prove
	// that someone has deleted it. An engine without any such object may simply be the wrong engine.
	hasStack bool
	// networkID is the ID of the stack's network on the engine, if it has one.
	networkID string
	// data lists the nodes' data on the engine.
	data []nodeData
}

// nodeData is the data of one node on one engine.
type nodeData struct {
	node string
	host topology.Host
	// description names the place, such as "the volume warren-dev-rabbit1-data".
	description string
	// fingerprint distinguishes volumes that have the same name on different engines.
	fingerprint string
	// inPlace is true if the node finds this data with the new settings.
	inPlace bool
	// plugins lists the node's enabled plugins, unless inPlace is true.
	plugins []string
}

func (d nodeData) String() string {
	switch {
	case d.host.Name != "":
		return fmt.Sprintf("%s on host %s (%s)", d.description, d.host.Name, d.host.Engine)
	case d.host.Engine != "":
		return fmt.Sprintf("%s on the engine at %s", d.description, d.host.Engine)
	}
	return d.description + " on this machine's engine"
}

// LocateData finds the nodes' data, both on the engines of the new settings and on the engines of the last
// deployment. docker contains the engines that were passed to [Observe]. engineAddress is the configured
// address of the engine of a stack without hosts, and is empty if the environment selects the engine.
func (s *LiveState) LocateData(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, engineAddress string,
) error {
	current := hostsOrEngine(cluster.Hosts, engineAddress)
	previous := s.Last.Engines()

	var sites []site
	for _, host := range current {
		if !s.IsUnreachable(host.Name) {
			sites = append(sites, site{host: host, current: true, previous: containsEngine(previous, host)})
		}
	}
	for _, host := range previous {
		if !containsEngine(current, host) {
			sites = append(sites, site{host: host, previous: true})
		}
	}

	inspected, err := parallel.Map(sites, func(at site) (*site, error) {
		if at.current {
			return s.inspectSite(ctx, docker.On(at.host.Name), cluster, at, s.objects[at.host.Name])
		}
		return s.inspectPreviousSite(ctx, cluster, at)
	})
	if err != nil {
		return err
	}
	s.sites = slices.DeleteFunc(inspected, func(at *site) bool { return at == nil })

	// Without a running cluster that lists its members, the planner would not know of a node on a removed host.
	for _, data := range s.allData() {
		name := plan.NodeName(topology.Node{Name: data.node}.NodeName())
		if _, known := s.Observed.Node(name); !known && s.Observed.ClusterID == "" {
			s.Observed.Nodes = append(s.Observed.Nodes, plan.Node{Name: name})
		}
	}
	return nil
}

// hostsOrEngine returns the hosts of a stack or, if it has none, an unnamed host for its only engine.
func hostsOrEngine(hosts []topology.Host, engineAddress string) []topology.Host {
	if len(hosts) > 0 {
		return hosts
	}
	return []topology.Host{{Engine: engineAddress}}
}

// containsEngine reports whether one of the hosts has the name of host, and is reached in the same way. The
// SSH options are compared because they can select another machine.
func containsEngine(hosts []topology.Host, host topology.Host) bool {
	return slices.ContainsFunc(hosts, func(h topology.Host) bool {
		return h.Name == host.Name && h.Engine == host.Engine && slices.Equal(h.SSHOptions, host.SSHOptions)
	})
}

// inspectPreviousSite inspects an engine that only the last deployment used. It returns nil if the engine
// does not respond.
func (s *LiveState) inspectPreviousSite(
	ctx context.Context, cluster *topology.Cluster, at site,
) (*site, error) {
	docker, err := ConnectIfReachable(ctx, at.host)
	if err != nil {
		return nil, ctx.Err()
	}
	defer docker.Close()
	objects, err := listObjects(ctx, docker, cluster.Stack)
	if err != nil {
		return nil, fmt.Errorf("%w%s", err, OnHost(at.host.Name))
	}
	return s.inspectSite(ctx, docker, cluster, at, objects)
}

// inspectSite completes a site from the stack's objects on its engine.
func (s *LiveState) inspectSite(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, at site, objects stackObjects,
) (*site, error) {
	at.hasStack = len(objects.containers)+len(objects.volumes)+len(objects.networks) > 0
	for _, network := range objects.networks {
		if network.Name == cluster.NetworkName() {
			at.networkID = network.ID
		}
	}

	// The owner of a volume is ignored here, because Pulumi deletes a volume by its name.
	for _, v := range objects.volumes {
		name := v.Labels[topology.LabelNode]
		if v.Name != cluster.VolumeName(topology.Node{Name: name}) {
			continue
		}
		node, inStack := NodeNamed(cluster, name)
		at.data = append(at.data, nodeData{
			node: name, host: at.host, description: "the volume " + v.Name, fingerprint: objects.fingerprint(v),
			inPlace: at.current && inStack && node.Host == at.host.Name,
		})
	}

	// A node's volume records where its data directory is, and so stands for that directory. If the volume is
	// lost, only the last deployment knows the directory.
	for _, name := range s.Last.Nodes {
		last, hadDirectory := s.Last.Data[name]
		hasVolume := slices.ContainsFunc(at.data, func(d nodeData) bool { return d.node == name })
		if !hadDirectory || hasVolume || s.Last.NodeHosts[name] != at.host.Name {
			continue
		}
		data := nodeData{
			node: name, host: at.host, description: "the directory " + last.Path, fingerprint: last.Token,
			inPlace: at.current && s.adoptable[ObjectKey{at.host.Name, name}],
		}
		if !data.inPlace {
			host := datadir.Host{Docker: docker, Image: cluster.Image, Owner: s.Last.Owner}
			exists, err := host.HasData(ctx, last.Path, last.Token)
			if err != nil {
				return nil, fmt.Errorf("looking for %s: %w", data, err)
			}
			if !exists {
				continue
			}
		}
		at.data = append(at.data, data)
	}

	for i, data := range at.data {
		if data.inPlace {
			continue
		}
		plugins, err := enabledPlugins(ctx, docker, cluster, data.node)
		if err != nil {
			return nil, fmt.Errorf("reading the plugins of %s%s: %w", data.node, OnHost(at.host.Name), err)
		}
		at.data[i].plugins = plugins
	}
	return &at, nil
}

// fingerprint returns a value that is equal for two volumes only if they are the same volume. A clone of a
// machine has the same volumes as the original, but a container gets a new network endpoint whenever it
// starts.
func (o stackObjects) fingerprint(v volume.Volume) string {
	parts := []string{v.CreatedAt, v.Mountpoint}
	for _, c := range o.containers {
		if containerName(c)+topology.VolumeSuffix != v.Name || c.NetworkSettings == nil {
			continue
		}
		for _, endpoint := range c.NetworkSettings.Networks {
			parts = append(parts, endpoint.EndpointID)
		}
	}
	slices.Sort(parts)
	return strings.Join(parts, " ")
}

// NodeNamed returns the cluster's node with the given name, and whether there is such a node.
func NodeNamed(cluster *topology.Cluster, name string) (topology.Node, bool) {
	i := slices.IndexFunc(cluster.Nodes, func(n topology.Node) bool { return n.Name == name })
	if i < 0 {
		return topology.Node{}, false
	}
	return cluster.Nodes[i], true
}

// allData returns the data on all engines. A host whose engine has a new address is inspected at both
// addresses, but its data is returned only once.
func (s *LiveState) allData() []nodeData {
	var all []nodeData
	for _, at := range s.sites { // The current sites come first.
		for _, data := range at.data {
			isSame := func(other nodeData) bool {
				return other.node == data.node && other.host.Name == data.host.Name &&
					other.fingerprint == data.fingerprint
			}
			if !slices.ContainsFunc(all, isSame) {
				all = append(all, data)
			}
		}
	}
	return all
}

// dataOf returns every place that has data of the named node.
func (s *LiveState) dataOf(node string) []nodeData {
	return slices.DeleteFunc(s.allData(), func(d nodeData) bool { return d.node != node })
}

// previousSite returns the engine that the named host had in the last deployment, or nil if that engine does
// not respond.
func (s *LiveState) previousSite(host string) *site {
	i := slices.IndexFunc(s.sites, func(at *site) bool { return at.previous && at.host.Name == host })
	if i < 0 {
		return nil
	}
	return s.sites[i]
}

// MovesFrom returns the host that a node still has to leave, which is any host other than its own that has
// its data. The boolean is false if the node stays, or if an unfinished deployment has already moved it.
func (s *LiveState) MovesFrom(n topology.Node) (topology.Host, bool) {
	for _, data := range s.dataOf(n.Name) {
		if data.host.Name != n.Host {
			return data.host, true
		}
	}
	return topology.Host{}, false
}
