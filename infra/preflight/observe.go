package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/topology"
)

// ObserveTimeout limits the time that the agents may take to observe the cluster, which involves examining
// every queue.
const ObserveTimeout = 2 * time.Minute

// readTimeout limits the time for reading a small file from a node's volume, whose disk may hang.
const readTimeout = 30 * time.Second

// LiveState describes a stack before a deployment. It combines the objects on the Docker engines with the
// state that the cluster reports, and is the input for the planner.
type LiveState struct {
	// Observed is the state of the cluster. It includes the stack's nodes that do not exist yet.
	Observed plan.State
	// Containers contains the stack's containers.
	Containers map[ObjectKey]Container
	// Last is the last deployment, as recorded in the Pulumi state.
	Last LastDeployment
	// Unreachable lists the hosts whose engines do not respond. Their objects are missing from the other
	// fields.
	Unreachable []string
	// lossConfirmed is true if the operator has confirmed that any data that cannot be found is lost, by
	// setting the environment variable [topology.LostVariable].
	lossConfirmed bool
	// resources lists the stack's containers, volumes and networks with their labels.
	resources []resource
	inventory
	// dataDirectories maps node names to the data directories that the nodes will have after this deployment.
	dataDirectories map[string]DataDirectory
	// adoptable contains the nodes, by host and name, that have lost their volume but not their data directory.
	adoptable map[ObjectKey]bool
	// sites lists the engines of this deployment and of the last deployment. LocateData sets it.
	sites []*site
	// unusedPlugins contains, as its keys, the lists of plugins that CheckPlugins has found to be unused.
	unusedPlugins sync.Map
}

// Container describes one of the stack's containers.
type Container struct {
	ID string
	// Generation is the value of the label [topology.LabelGeneration], which Warren changes in order to make
	// Pulumi replace the container.
	Generation string
	// Running is true if the container is running, paused or being restarted.
	Running bool
	// Lost is true if the container no longer works and will not recover by itself. That is the case if it is
	// stopped or disconnected from its network. A container other than a node or a load balancer is also lost
	// if it fails its health check or keeps restarting.
	Lost bool
	// HasRun is true if this is a node's container in which RabbitMQ has evidently run. See hasRun.
	HasRun bool
	// HadData is true if the stack already had data when the node's container was created.
	HadData bool
	// OpenFiles is the open file limit of a node's container, or 0 if it is not known.
	OpenFiles int
	// Role is the value of the label [topology.LabelRole]. Image is the ID of the container's image.
	Role, Image string
	// Created is the creation time in Unix seconds, according to the engine's clock.
	Created int64
	// Succeeded is true if the container has exited with status 0.
	Succeeded bool
	// Volumes lists the names of the volumes that the container mounts.
	Volumes []string
	// DataDirectory is the value of the label [topology.LabelDataDirectory].
	DataDirectory string
}

// Desired returns the desired state of a deployment. cookie is the Erlang cookie, and owner identifies the
// Pulumi state that manages the stack. Either may be empty if it is not known yet.
func Desired(cluster *topology.Cluster, cookie, owner string) plan.Desired {
	d := plan.Desired{
		Scope: plan.ScopeDeployment, Stack: cluster.QualifiedStack(), Nodes: Nodes(cluster),
		Series: cluster.Series, Owner: owner, Distribution: cluster.Distribution(),
	}
	if cookie != "" {
		d.Cookie = topology.Secrets{ErlangCookie: cookie}.CookieFingerprint(cluster.Stack)
	}
	return d
}

// Nodes converts a cluster's nodes to the planner's type.
func Nodes(cluster *topology.Cluster) []plan.DesiredNode {
	desired := make([]plan.DesiredNode, len(cluster.Nodes))
	for i, n := range cluster.Nodes {
		desired[i] = plan.DesiredNode{
			Name: plan.NodeName(n.NodeName()), Type: n.Type, Seed: i < topology.SeedCount,
			Zone: cluster.Host(n.Host).Zone,
		}
	}
	return desired
}

// Observe determines the current state of a cluster, without changing anything.
//
// docker contains the engines that are reachable. Nothing is known about unreachable hosts, apart from what
// the other nodes report about the nodes on them.
func Observe(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, last LastDeployment,
	unreachable ...string,
) (*LiveState, error) {
	return ObserveFrom(ctx, docker, cluster, "", last, unreachable)
}

// ObserveFrom is like Observe, but queries the agent of the given node first, because only that agent can
// show which peers are reachable from the node's host. If the node's name is empty, no agent is preferred.
func ObserveFrom(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, preferredNode string,
	last LastDeployment,
	unreachable []string,
) (*LiveState, error) {
	live := &LiveState{
		Containers: map[ObjectKey]Container{}, Last: last, Unreachable: unreachable,
		inventory:     newInventory(time.Now()),
		lossConfirmed: os.Getenv(topology.LostVariable) == "1",
	}
	objectsByHost, err := parallel.Map(docker, func(host *engine.Client) (stackObjects, error) {
		objects, err := listObjects(ctx, host, cluster.Stack, cluster.Images()...)
		if err != nil {
			return objects, fmt.Errorf("%w%s", err, OnHost(host.Host))
		}
		return objects, nil
	})
	if err != nil {
		return nil, err
	}

	var containers []container.Summary
	var volumes []volume.Volume
	engines := map[string]*engine.Client{} // The keys are container IDs.
	for i, host := range docker {
		objects := objectsByHost[i]
		live.addObjects(host.Host, objects)
		containers = append(containers, objects.containers...)
		volumes = append(volumes, objects.volumes...)
		for _, c := range objects.containers {
			engines[c.ID] = host
		}
	}
	adoptable, err := live.adoptableVolumes(ctx, docker, cluster)
	if err != nil {
		return nil, err
	}
	volumes = append(volumes, adoptable...)

	live.Observed = queryAgents(ctx, engines, cluster, containers, preferredNode)
	addEngineFacts(&live.Observed, cluster, containers, volumes, unreachable)
	for i := range live.Observed.Nodes {
		n := &live.Observed.Nodes[i]
		n.Deployed = plan.Known(slices.Contains(last.Nodes, n.Name.Host()))
		_, stays := NodeNamed(cluster, n.Name.Host())
		if _, known := n.ClusterID.Get(); !known && !stays {
			n.ClusterID = recordedClusterID(ctx, engines, containers, n.Name)
		}
	}
	return live, nil
}

// recordedClusterID reads from a node's volume which cluster its data belongs to, which also works if the
// node is stopped or partitioned. The result is unknown if the record cannot be read, so that a node whose
// disk has failed can still be removed. engines maps each container ID to the engine that has the container.
func recordedClusterID(
	ctx context.Context, engines map[string]*engine.Client, containers []container.Summary, node plan.NodeName,
) plan.Maybe[string] {
	i := slices.IndexFunc(containers, func(c container.Summary) bool {
		return c.Labels[topology.LabelRole] == topology.RoleNode && nodeOf(c) == node
	})
	if i < 0 {
		return plan.Maybe[string]{}
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	id := containers[i].ID
	text, err := engines[id].ReadFile(ctx, id, path.Join(topology.DataPath, topology.IdentityFile))
	if err != nil {
		return plan.Maybe[string]{}
	}
	var origin topology.Origin
	if err := json.Unmarshal(text, &origin); err != nil {
		return plan.Maybe[string]{}
	}
	return plan.Known(origin.ClusterID)
}

func containerName(c container.Summary) string {
	if len(c.Names) == 0 {
		return c.ID
	}
	return strings.TrimPrefix(c.Names[0], "/")
}

// parseContainer converts an entry in the engine's container list to a Container.
func parseContainer(c container.Summary) Container {
	role := c.Labels[topology.LabelRole]
	isAuxiliary := role != topology.RoleNode && role != topology.RoleLoadBalancer
	running := c.State == container.StateRunning || c.State == container.StateRestarting ||
		c.State == container.StatePaused
	openFiles, _ := strconv.Atoi(c.Labels[topology.LabelOpenFiles]) // A missing label counts as 0.
	var volumes []string
	for _, m := range c.Mounts {
		volumes = append(volumes, m.Name)
	}
	failed := strings.Contains(c.Status, "(unhealthy)") || c.State == container.StateRestarting
	disconnected := c.NetworkSettings != nil && len(c.NetworkSettings.Networks) == 0
	return Container{
		ID:            c.ID,
		Generation:    c.Labels[topology.LabelGeneration],
		Running:       running,
		Lost:          !running || disconnected || isAuxiliary && failed,
		HasRun:        hasRun(c),
		HadData:       c.Labels[topology.LabelHadData] == "true",
		OpenFiles:     openFiles,
		Role:          role,
		Image:         c.ImageID,
		Created:       c.Created,
		Succeeded:     succeeded(c),
		Volumes:       volumes,
		DataDirectory: c.Labels[topology.LabelDataDirectory],
	}
}

// queryAgents asks the nodes' agents to observe the cluster, including the stack's nodes that are not
// members of it. It starts with the agent of preferredNode. An agent may be cut off from the others, so
// agents are queried until one of them sees every node whose container is running. Of the views received,
// the one with the most running nodes is returned. If no agent responds, the result is empty. engines maps
// each container ID to the engine that has the container.
func queryAgents(
	ctx context.Context, engines map[string]*engine.Client, cluster *topology.Cluster,
	containers []container.Summary, preferredNode string,
) (best plan.State) {
	ctx, cancel := context.WithTimeout(ctx, ObserveTimeout)
	defer cancel()
	nodes := Nodes(cluster)
	for _, c := range containers {
		name := nodeOf(c)
		known := func(n plan.DesiredNode) bool { return n.Name == name }
		if c.Labels[topology.LabelRole] == topology.RoleNode && !slices.ContainsFunc(nodes, known) {
			nodes = append(nodes, plan.DesiredNode{Name: name})
		}
	}
	desired, err := json.Marshal(plan.Desired{Nodes: nodes})
	if err != nil {
		return plan.State{}
	}

	mostRunning := -1
	for _, c := range runningNodeContainers(containers, preferredNode) {
		result, err := engines[c.ID].ExecWith(ctx, c.ID, client.ExecCreateOptions{
			User: "rabbitmq",
			Env:  []string{"HOME=" + topology.DataPath, topology.DesiredVariable + "=" + string(desired)},
			Cmd:  []string{topology.AgentPath, "look"},
		})
		if err != nil || result.ExitCode != 0 {
			continue
		}
		var view plan.State
		if err := json.Unmarshal([]byte(result.Stdout), &view); err != nil {
			continue
		}
		running := 0
		for _, n := range view.Nodes {
			if n.Running() {
				running++
			}
		}
		if running > mostRunning {
			best = view
			mostRunning = running
		}
		// An agent may not know the address of a node that has moved to another host, so keep going until an
		// agent sees every node whose container is running.
		if !slices.ContainsFunc(containers, func(c container.Summary) bool { return missesRunningNode(view, c) }) {
			break
		}
	}
	return best
}

// nodeOf returns the node that a container belongs to.
func nodeOf(c container.Summary) plan.NodeName {
	return plan.NodeName(topology.Node{Name: c.Labels[topology.LabelNode]}.NodeName())
}

// missesRunningNode reports whether c is the running container of a node, although the view omits that node
// or shows its state as down or unknown.
func missesRunningNode(view plan.State, c container.Summary) bool {
	if c.Labels[topology.LabelRole] != topology.RoleNode || c.State != container.StateRunning {
		return false
	}
	n, known := view.Node(nodeOf(c))
	return !known || n.State == plan.Down || n.State == plan.StateUnknown
}

// runningNodeContainers returns the containers of the running nodes, starting with the container of
// preferredNode.
func runningNodeContainers(containers []container.Summary, preferredNode string) []container.Summary {
	var preferred, others []container.Summary
	for _, c := range containers {
		if c.State != container.StateRunning || c.Labels[topology.LabelRole] != topology.RoleNode {
			continue
		}
		if c.Labels[topology.LabelNode] == preferredNode {
			preferred = append(preferred, c)
		} else {
			others = append(others, c)
		}
	}
	return append(preferred, others...)
}

// addEngineFacts adds the information from the Docker engines to the view that an agent has reported.
func addEngineFacts(
	view *plan.State, cluster *topology.Cluster, containers []container.Summary, volumes []volume.Volume,
	unreachable []string,
) {
	names := make([]string, 0, len(cluster.Nodes))
	for _, n := range cluster.Nodes {
		names = append(names, n.Name)
	}
	for _, c := range containers {
		names = append(names, c.Labels[topology.LabelNode])
	}
	for _, v := range volumes {
		names = append(names, v.Labels[topology.LabelNode])
	}
	agentResponded := len(view.Nodes) > 0
	for _, name := range names {
		node := plan.NodeName(topology.Node{Name: name}.NodeName())
		known := func(n plan.Node) bool { return n.Name == node }
		if name != "" && !slices.ContainsFunc(view.Nodes, known) {
			view.Nodes = append(view.Nodes, plan.Node{Name: node})
		}
	}
	for i := range view.Nodes {
		n := &view.Nodes[i]
		if slices.ContainsFunc(cluster.Nodes, func(node topology.Node) bool {
			return node.NodeName() == string(n.Name) && slices.Contains(unreachable, node.Host)
		}) {
			continue // The node's engine is unreachable.
		}
		addEngineFactsToNode(n, containers, volumes, agentResponded)
	}
}

// addEngineFactsToNode is addEngineFacts for a single node. agentResponded is true if an agent has observed
// the cluster.
func addEngineFactsToNode(
	n *plan.Node, containers []container.Summary, volumes []volume.Volume, agentResponded bool,
) {
	nodeName := n.Name.Host()
	c := slices.IndexFunc(containers, func(c container.Summary) bool {
		return c.Labels[topology.LabelRole] == topology.RoleNode && c.Labels[topology.LabelNode] == nodeName
	})
	n.HasContainer = plan.Known(c >= 0)
	switch {
	case c < 0 || containers[c].State != container.StateRunning:
		if !n.Running() {
			n.State = plan.Down
		}
	case !agentResponded && n.State == plan.StateUnknown &&
		strings.Contains(containers[c].Status, "(healthy)"):
		// No agent has responded, so fall back on the container's health check.
		n.State = plan.Serving
	}
	if c >= 0 {
		labels := containers[c].Labels
		n.StackHadData = plan.Known(labels[topology.LabelHadData] == "true")
		if cookie := labels[topology.LabelCookie]; cookie != "" {
			n.Cookie = plan.Known(cookie)
		}
		if distribution := labels[topology.LabelDistribution]; distribution != "" {
			n.Distribution = plan.Known(distribution)
		}
		if _, known := n.Version.Get(); !known && hasRun(containers[c]) && labels[topology.LabelSeries] != "" {
			n.Version = plan.Known(labels[topology.LabelSeries])
		}
	}
	v := slices.IndexFunc(volumes, func(v volume.Volume) bool {
		return v.Labels[topology.LabelRole] == topology.RoleNode && v.Labels[topology.LabelNode] == nodeName
	})
	// A node without a volume has no data, unless it is running. A running node may have its volume on a host
	// that is being removed from the stack, and the volumes of such a host are not listed.
	if v < 0 && !n.Running() {
		n.HasData = plan.Known(false)
		n.ClusterID = plan.Known("")
	}
}

// hasRun reports whether RabbitMQ has evidently run in a container. If it has, the container's label
// [topology.LabelSeries] shows which release series wrote the data. The label of a container that keeps
// exiting proves nothing, because the node may be rejecting data that another version wrote. In that case
// the agent determines the version of the data, and checks that version before it starts RabbitMQ.
func hasRun(c container.Summary) bool {
	return strings.Contains(c.Status, "(healthy)") || succeeded(c)
}

// succeeded reports whether a container has exited with status 0.
func succeeded(c container.Summary) bool {
	return c.State == container.StateExited && strings.HasPrefix(c.Status, "Exited (0)")
}
