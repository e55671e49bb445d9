package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
)

// observeTimeout bounds the cluster's own answer. It takes a look at every queue.
const observeTimeout = 2 * time.Minute

// LiveState is what the engines have of a stack before a deployment, and what its cluster says of itself. The
// planner decides by that.
type LiveState struct {
	// Observed is the cluster, with the stack's nodes that are not there yet.
	Observed plan.State
	// Containers are the stack's containers.
	Containers map[Place]Container
	// Last is what the stack's own state says of its last deployment.
	Last LastDeployment
	// Unreachable are the hosts whose engines don't answer. What they have is not among what was found.
	Unreachable []string
	// lost reports that somebody has confirmed that all of the cluster is lost.
	lost bool
	// resources are the stack's containers, volumes and networks with who made them.
	resources []resource
	inventory
	// data describes the nodes' data directories after this deployment, by the node's name.
	data map[string]DataDirectory
}

// Container is a container of the stack.
type Container struct {
	ID string
	// Generation is the value of its label LabelGeneration.
	Generation string
	// Running reports that it runs, is paused or is being restarted.
	Running bool
	// Lost reports that it does not do its work any more and will not by itself: it was stopped or taken off
	// its network, or is a sidecar whose health check has failed.
	Lost bool
	// HasRun reports that RabbitMQ has run in the container of a node.
	HasRun bool
	// HadData reports that the stack had data when the container of a node was created.
	HadData bool
	// OpenFiles is the limit on open files that a node's container was given; 0 if that is not known.
	OpenFiles int
	// Role is the value of its label LabelRole, and Image the ID of its image.
	Role, Image string
	// Created is when it was made, in seconds since 1970 by its engine's clock.
	Created int64
	// Succeeded reports that it has ended with status 0.
	Succeeded bool
	// Volumes are the names of the volumes that it mounts.
	Volumes []string
	// DataDirectory is the value of its label LabelDataDirectory.
	DataDirectory string
}

// Desired returns what a deployment desires. The Erlang cookie and the owner are empty if they are not known
// yet.
func Desired(cluster *topology.Cluster, cookie, owner string) plan.Desired {
	d := plan.Desired{
		Scope: plan.ScopeDeployment, Stack: cluster.Stack, Nodes: Nodes(cluster.Nodes), Series: cluster.Series,
		Owner: owner, Distribution: cluster.Distribution(),
	}
	if cookie != "" {
		d.Cookie = topology.Secrets{ErlangCookie: cookie}.CookieFingerprint(cluster.Stack)
	}
	return d
}

// Nodes returns a cluster's nodes as the planner takes them.
func Nodes(nodes []topology.Node) []plan.DesiredNode {
	desired := make([]plan.DesiredNode, len(nodes))
	for i, n := range nodes {
		desired[i] = plan.DesiredNode{Name: plan.NodeName(n.NodeName()), Type: n.Type, Seed: i < topology.SeedCount}
	}
	return desired
}

// Observe finds out what is there of a cluster. It changes nothing.
//
// docker stands for the engines that answer. What is on hosts that are unreachable stays unknown, but for
// what their peers say.
func Observe(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, last LastDeployment,
	unreachable ...string,
) (*LiveState, error) {
	return observeFrom(ctx, docker, cluster, "", last, unreachable)
}

// observeFrom is Observe that asks the agents of a node first. They see which peers that node's host can
// reach.
func observeFrom(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, node string, last LastDeployment,
	unreachable []string,
) (*LiveState, error) {
	found := &LiveState{
		Containers: map[Place]Container{}, Last: last, Unreachable: unreachable,
		inventory: newInventory(time.Now()),
		lost:      os.Getenv(topology.LostVariable) == "1",
	}
	var containers []container.Summary
	var volumes []volume.Volume
	engines := map[string]*engine.Client{} // by the IDs of containers
	for _, host := range docker {
		of, err := list(ctx, host, cluster.Stack, cluster.Images()...)
		if err != nil {
			return nil, fmt.Errorf("%w%s", err, OnHost(host.Host))
		}
		found.add(host.Host, of)
		containers, volumes = append(containers, of.containers...), append(volumes, of.volumes...)
		for _, c := range of.containers {
			engines[c.ID] = host
		}
	}
	adoptable, err := found.adoptableVolumes(ctx, docker, cluster)
	if err != nil {
		return nil, err
	}
	volumes = append(volumes, adoptable...)
	found.Observed = askAgents(ctx, engines, cluster, containers, node)
	complete(&found.Observed, cluster, containers, volumes, unreachable)
	for i := range found.Observed.Nodes {
		n := &found.Observed.Nodes[i]
		n.Deployed = plan.Known(slices.Contains(last.Nodes, n.Name.Host()))
	}
	return found, nil
}

func nameOf(c container.Summary) string {
	if len(c.Names) == 0 {
		return c.ID
	}
	return strings.TrimPrefix(c.Names[0], "/")
}

func containerOf(c container.Summary) Container {
	role := c.Labels[topology.LabelRole]
	sidecar := role != topology.RoleNode && role != topology.RoleLoadBalancer
	starts := c.State == container.StateRunning || c.State == container.StateRestarting ||
		c.State == container.StatePaused
	openFiles, _ := strconv.Atoi(c.Labels[topology.LabelOpenFiles]) // none is 0
	var volumes []string
	for _, m := range c.Mounts {
		volumes = append(volumes, m.Name)
	}
	failed := strings.Contains(c.Status, "(unhealthy)") || c.State == container.StateRestarting
	disconnected := c.NetworkSettings != nil && len(c.NetworkSettings.Networks) == 0
	return Container{
		OpenFiles: openFiles, ID: c.ID, Generation: c.Labels[topology.LabelGeneration],
		HadData: c.Labels[topology.LabelHadData] == "true", DataDirectory: c.Labels[topology.LabelDataDirectory],
		Role: role, Image: c.ImageID, Created: c.Created, Succeeded: succeeded(c), Volumes: volumes,
		HasRun: hasRun(c), Running: starts, Lost: !starts || disconnected || sidecar && failed,
	}
}

// askAgents asks agents to look at the cluster and at the stack's other nodes. An agent may be cut off from
// the others, so more are asked until one sees every node whose container runs. If none does, the view with
// the most running nodes counts. If none answers, nothing is known.
func askAgents(
	ctx context.Context, engines map[string]*engine.Client, cluster *topology.Cluster,
	containers []container.Summary, first string,
) (best plan.State) {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	nodes := Nodes(cluster.Nodes)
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
	most := -1
	for _, c := range withAgent(containers, first) {
		ended, err := engines[c.ID].ExecWith(ctx, c.ID, client.ExecCreateOptions{
			User: "rabbitmq",
			Env:  []string{"HOME=" + topology.DataPath, topology.DesiredVariable + "=" + string(desired)},
			Cmd:  []string{topology.AgentPath, "look"},
		})
		var view plan.State
		if err != nil || ended.ExitCode != 0 || json.Unmarshal([]byte(ended.Stdout), &view) != nil {
			continue
		}
		running := 0
		for _, n := range view.Nodes {
			if n.Running() {
				running++
			}
		}
		if running > most {
			best, most = view, running
		}
		// An agent may not know the address of a node that moved to another host.
		// So all are asked until one sees every node whose container runs.
		if !slices.ContainsFunc(containers, func(c container.Summary) bool { return misses(view, c) }) {
			break
		}
	}
	return best
}

// nodeOf returns the node that a container belongs to.
func nodeOf(c container.Summary) plan.NodeName {
	return plan.NodeName(topology.Node{Name: c.Labels[topology.LabelNode]}.NodeName())
}

// misses reports whether a view lacks the node that runs in a container.
func misses(view plan.State, in container.Summary) bool {
	if in.Labels[topology.LabelRole] != topology.RoleNode || in.State != container.StateRunning {
		return false
	}
	n, known := view.Node(nodeOf(in))
	return !known || n.State == plan.Down || n.State == plan.StateUnknown
}

// withAgent returns the running containers of nodes, with that of one node first.
func withAgent(containers []container.Summary, first string) []container.Summary {
	var own, others []container.Summary
	for _, c := range containers {
		switch {
		case c.State != container.StateRunning || c.Labels[topology.LabelRole] != topology.RoleNode:
		case c.Labels[topology.LabelNode] == first:
			own = append(own, c)
		default:
			others = append(others, c)
		}
	}
	return append(own, others...)
}

// complete adds what the engine knows to what the cluster says.
func complete(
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
	asked := len(view.Nodes) > 0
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
			continue // no engine knows of it
		}
		completeNode(n, containers, volumes, asked)
	}
}

// completeNode does so for one node. asked reports that an agent has observed the cluster.
func completeNode(n *plan.Node, containers []container.Summary, volumes []volume.Volume, asked bool) {
	host := n.Name.Host()
	c := slices.IndexFunc(containers, func(c container.Summary) bool {
		return c.Labels[topology.LabelRole] == topology.RoleNode && c.Labels[topology.LabelNode] == host
	})
	n.Container = plan.Known(c >= 0)
	switch {
	case c < 0 || containers[c].State != container.StateRunning:
		if !n.Running() {
			n.State = plan.Down
		}
	case !asked && n.State == plan.StateUnknown &&
		strings.Contains(containers[c].Status, "(healthy)"):
		// No agent answers. The engine's own check of the node is left.
		n.State = plan.Serving
	}
	if c >= 0 {
		labels := containers[c].Labels
		n.HadData = plan.Known(labels[topology.LabelHadData] == "true")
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
		return v.Labels[topology.LabelRole] == topology.RoleNode && v.Labels[topology.LabelNode] == host
	})
	if v < 0 && !n.Running() { // one that runs may be on a host that the stack is to leave
		n.Data, n.ClusterID = plan.Known(false), plan.Known("")
	}
}

// hasRun reports whether RabbitMQ has run in a container, as far as can be seen. If so, the container's label
// tells which version wrote the data. A container that keeps ending may refuse data that another version
// wrote; its agent knows which, and checks before it starts.
func hasRun(c container.Summary) bool {
	return strings.Contains(c.Status, "(healthy)") || succeeded(c)
}

func succeeded(c container.Summary) bool {
	return c.State == container.StateExited && strings.HasPrefix(c.Status, "Exited (0)")
}
