package component

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/agent/node"
	"warren/infra/preflight"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/render"
)

// Node is one node of a cluster: the volume with its data, the container that runs it, and its join job.
type Node struct {
	pulumi.ResourceState

	// Volume has the node's data. It outlives the container.
	Volume *docker.Volume
	// Container runs the node.
	Container *docker.Container
	// TLSVolume is how the node gets its certificate; nil without TLS.
	TLSVolume *docker.Volume
	// JoinJob has made the node a running member of the cluster.
	JoinJob *docker.Container

	// ready is fulfilled when the node is a member, with its replicas.
	ready pulumi.ResourceArrayOutput
}

// nodeArgs say what is special about a node. The rest is the same for the whole cluster.
type nodeArgs struct {
	*dockerHost
	node topology.Node
	// group is the node's in the planner's order. turn is what has to be done before anything happens to the
	// node. Unlike the resource option, it applies to what is in the component.
	group preflight.Group
	turn  []pulumi.ResourceArrayOutput
	// hadData says that the stack had data when the node's container was created, so that the node never founds
	// a cluster.
	hadData bool
}

// newNode declares a node. The node is complete when it is a running member of the cluster.
func newNode(ctx *pulumi.Context, name string, args nodeArgs, opts ...pulumi.ResourceOption) (*Node, error) {
	n := &Node{}
	if err := ctx.RegisterComponentResource(NodeType, name, n, opts...); err != nil {
		return nil, err
	}
	inside := pulumi.Parent(n)
	var replaced atomic.Bool
	takeOut := sync.OnceValue(func() error {
		replaced.Store(true)
		return args.takeOut(ctx.Context(), ctx)
	})
	turn := append(slices.Clip(args.turn), created(args.trial))
	if args.Found.Moves(args.Topology, args.node) {
		// Pulumi deletes the old volume first, and so the old container, before it calls a hook.
		before := []any{args.trial.ID()}
		for _, t := range turn {
			before = append(before, t)
		}
		turn = append(turn, pulumi.All(before...).ApplyT(func([]any) ([]pulumi.Resource, error) {
			return nil, takeOut()
		}).(pulumi.ResourceArrayOutput))
	}
	dependsOn := after(turn...)
	var err error
	// Volumes wait for their turn as well. A node with a volume counts as a member, and the container is
	// replaced together with its volume.
	n.Volume, err = args.newVolume(ctx, name+topology.VolumeSuffix, args.Topology.VolumeName(args.node),
		topology.RoleNode, labels{topology.LabelNode: pulumi.String(args.node.Name)}, inside, dependsOn)
	if err != nil {
		return nil, err
	}
	if n.TLSVolume, err = newTLSVolume(ctx, name+"-tls", args, inside, dependsOn); err != nil {
		return nil, err
	}
	if n.Container, err = newNodeContainer(ctx, name, args, n, takeOut, inside, dependsOn); err != nil {
		return nil, err
	}
	if n.JoinJob, err = newJoinJob(ctx, name+topology.JoinJobSuffix, args, n, inside); err != nil {
		return nil, err
	}
	n.ready = args.await(ctx, n.JoinJob, goal{
		container: args.Topology.JoinJobName(args.node), job: true,
		subject: args.Topology.ContainerName(args.node),
		failure: args.node.Name + " did not become a running member of the cluster.",
		rerun:   replaced.Load, // `pulumi up --target` replaces the node without its job
	})
	return n, ctx.RegisterResourceOutputs(n, pulumi.Map{
		"nodeName":  pulumi.String(args.node.NodeName()),
		"container": n.Container.Name,
	})
}

// takeOut is what happens before a node gets another container: the new settings are tried, the planner
// allows it, and the node hands over and stops. A preview only asks the planner.
func (a nodeArgs) takeOut(ctx context.Context, program *pulumi.Context) error {
	cluster, old := a.Topology, a.engine
	if err := a.Found.CheckReplace(cluster, a.node); err != nil || program.DryRun() {
		return err
	}
	if err := a.try(ctx, program); err != nil {
		return err
	}
	if a.Found.Moves(cluster, a.node) {
		docker, err := engine.Connect(a.Found.Last.HostOf(a.node))
		if err != nil {
			return err
		}
		defer docker.Close()
		old = docker
	}
	if _, err := old.Inspect(ctx, cluster.ContainerName(a.node)); !cerrdefs.IsNotFound(err) {
		if err := a.Found.AwaitTurn(ctx, a.Engine, cluster, a.group, a.node); err != nil {
			return err
		}
	}
	job := cluster.JoinJobName(a.node) // which must not act on the node meanwhile
	if _, err := stopContainer(ctx, old, job, a.Topology.Stack, a.Owner); err != nil {
		return err
	}
	if err := removeContainer(ctx, old, cluster.ContainerName(a.node), a.Topology.Stack, a.Owner); err != nil {
		return err
	}
	left := a.Found.Last.Data[a.node.Name].Path
	if left == "" || !a.Found.Moves(cluster, a.node) {
		return nil
	}
	// The node is about to vote on another host, so it must never return to these data.
	return datadir.Host{Docker: old, Image: cluster.Image, Owner: a.Owner}.Retire(ctx, left)
}

// container has what the container of the node in a cluster has in common with its trial.
func (a nodeArgs) container(cluster *topology.Cluster) *docker.ContainerArgs {
	openFiles := a.openFiles(a.node)
	return &docker.ContainerArgs{
		Image:    a.image,
		Hostname: pulumi.String(a.node.Name),
		User:     pulumi.String("root"), // the agent drops to user rabbitmq once that user can read the files
		Envs: desiredEnvironment(cluster, startOf(cluster, a.node, a.hadData),
			append(render.ToolEnvironment(cluster),
				topology.ErlangArgsVariable, render.ErlangArgs(cluster),
				topology.ModulesVariable, render.ErlangModules(cluster, a.selfTest))...),
		Uploads: append(slices.Concat(interNodeOptions(cluster), pluginFiles(cluster), ownFiles(cluster)),
			serverFile(topology.RabbitMQConfPath, render.RabbitMQConf(cluster, a.node)),
			serverFile(topology.AdvancedConfigPath, render.AdvancedConfig(cluster, a.node)),
			file(topology.EnabledPluginsPath, render.EnabledPlugins(cluster)),
			secretFile(topology.CookiePath, a.Secrets.ErlangCookie),
			secretFile(topology.UploadedDefinitionsPath, a.bootDefinitions),
			a.agentFile(),
		),
		Ulimits: docker.ContainerUlimitArray{docker.ContainerUlimitArgs{
			Name: pulumi.String("nofile"), Soft: pulumi.Int(openFiles), Hard: pulumi.Int(openFiles),
		}},
		Memory:       mebibytes(cluster.MemoryLimit.Bytes()),
		MemorySwap:   mebibytes(cluster.MemoryLimit.Bytes()), // the same: a broker that swaps fails slowly
		Capabilities: serverCapabilities(),
	}
}

func newNodeContainer(
	ctx *pulumi.Context, name string, args nodeArgs, n *Node, takeOut func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	c := args.container(cluster)
	c.Name = pulumi.String(cluster.ContainerName(args.node))
	c.Entrypoints = pulumi.ToStringArray([]string{topology.AgentPath, "run"})
	directory := cluster.DataDirectoryOf(args.node)
	c.Volumes = append(dataMounts(n.Volume, directory), tlsMount(n.TLSVolume)...)
	c.Ports = append(publishAll(cluster, args.node.Host, cluster.ClientPorts(args.node)),
		publishToHosts(cluster, args.node.Host)...)
	c.NetworksAdvanced = attach(args.network.Name, args.node.Name)
	c.Hosts = foreignNames(cluster, args.node.Host)
	c.Healthcheck = &docker.ContainerHealthcheckArgs{
		Tests: pulumi.ToStringArray([]string{"CMD", "bash", "-c", acceptsAMQP}),
		// A check makes the engine start a process, and nothing waits for this one: the join job and the
		// load balancers notice changes first.
		Interval:    duration(10 * time.Second),
		Timeout:     duration(5 * time.Second),
		StartPeriod: duration(time.Minute),
		Retries:     pulumi.Int(3),
	}
	c.Restart, c.StopTimeout = pulumi.String("unless-stopped"), seconds(node.StopTimeout)
	nodeLabels := labels{
		topology.LabelNode:         pulumi.String(args.node.Name),
		topology.LabelSeries:       pulumi.String(cluster.Series.String()),
		topology.LabelHadData:      pulumi.String(strconv.FormatBool(args.hadData)),
		topology.LabelDistribution: pulumi.String(cluster.Distribution()),
		topology.LabelOpenFiles:    pulumi.String(strconv.Itoa(args.report.OpenFiles[args.node.Host])),
		topology.LabelCookie:       pulumi.String(args.Secrets.CookieFingerprint(cluster.Stack)),
	}
	if directory != "" {
		nodeLabels[topology.LabelDataDirectory] = pulumi.String(directory)
	}
	c.Labels = args.containerLabels(topology.RoleNode,
		args.Found.Generation(args.node.Host, cluster.ContainerName(args.node)), nodeLabels)
	return args.newContainer(ctx, name, c, func() error {
		if err := takeOut(); err != nil {
			return err
		}
		return args.placeData(ctx, n)
	}, opts...)
}

// dataMounts gives a node its volume, and its data directory if it has one.
func dataMounts(volume *docker.Volume, directory string) docker.ContainerVolumeArray {
	if directory == "" {
		return docker.ContainerVolumeArray{
			docker.ContainerVolumeArgs{VolumeName: volume.Name, ContainerPath: pulumi.String(topology.DataPath)},
		}
	}
	// With this kind of bind mount, the container starts even if the disk is not mounted. The agent then exits,
	// and the engine keeps restarting it. A container that fails to start would not be tried again.
	return docker.ContainerVolumeArray{
		docker.ContainerVolumeArgs{
			HostPath: pulumi.String(directory), ContainerPath: pulumi.String(topology.DataPath),
		},
		docker.ContainerVolumeArgs{VolumeName: volume.Name, ContainerPath: pulumi.String(topology.NodeVolumePath)},
	}
}

// placeData creates the node's data directory, or moves its data, while the node has no container.
func (a nodeArgs) placeData(ctx *pulumi.Context, n *Node) error {
	request, needed := a.Found.DataRequest(a.Topology, a.node)
	if !needed || ctx.DryRun() {
		return nil
	}
	host := datadir.Host{Docker: a.engine, Image: a.Topology.Image, Owner: a.Owner}
	err := host.Place(ctx.Context(), request, func(text string) {
		_ = ctx.Log.Info(text, &pulumi.LogArgs{Resource: n}) // The deployment does not depend on it.
	})
	if err != nil {
		return fmt.Errorf("%s is stopped, and no data are lost: %w. Fix the cause or restore the old "+
			"dataDirectory, and deploy again", a.node.Name, err)
	}
	return nil
}

// startOf is what a node's agent has to know. Nodes that come or go behind the seeds change nothing of it.
func startOf(cluster *topology.Cluster, node topology.Node, hadData bool) plan.Desired {
	desired := plan.Desired{
		Scope: plan.ScopeStart, Self: plan.NodeName(node.NodeName()), Series: cluster.Series, HadData: hadData,
		DrainOnly: cluster.FailureDetection == topology.DetectStock,
	}
	desired.VirtualAddress = cluster.VirtualAMQP()
	if cluster.HasTLS() {
		desired.Balancers = cluster.BalancersFrom(node.Host)
	}
	for _, n := range nodesFor(cluster, node) {
		if n.Seed || n.Name == desired.Self {
			desired.Nodes = append(desired.Nodes, n)
		}
	}
	return desired
}

// nodesFor are the cluster's nodes for an agent that looks after one of them. Of the others it need not
// know the types, whose change would replace its container.
func nodesFor(cluster *topology.Cluster, node topology.Node) []plan.DesiredNode {
	nodes := preflight.Nodes(cluster.Nodes)
	for i, n := range nodes {
		if string(n.Name) != node.NodeName() {
			nodes[i].Type = topology.Disc
		}
	}
	return nodes
}

// acceptsAMQP is a shell command that succeeds if the node in its container accepts connections. It does
// not start an Erlang VM as rabbitmq-diagnostics does, which would cost seconds of CPU time a minute.
var acceptsAMQP = fmt.Sprintf("exec 3<>/dev/tcp/127.0.0.1/%d", topology.AMQPPort)
