package component

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/agent/node"
	"warren/infra/preflight"
	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/render"
)

// Node is one node of a cluster. It consists of a data volume, the container that runs RabbitMQ, and a join
// job.
type Node struct {
	pulumi.ResourceState

	// Volume contains the node's data. It outlives the container.
	Volume *docker.Volume
	// Container runs the node.
	Container *docker.Container
	// TLSVolume passes the certificate from the join job to the node. It is nil if TLS is off.
	TLSVolume *docker.Volume
	// JoinJob is the job that makes the node a running member of the cluster.
	JoinJob *docker.Container

	// ready resolves when the node is a member of the cluster and its replicas are online.
	ready pulumi.ResourceArrayOutput
}

// nodeArgs contains the arguments that are specific to one node.
type nodeArgs struct {
	*dockerHost
	node topology.Node
	// group contains this node and the nodes that the planner changes at the same time. Groups are changed one
	// after another.
	group preflight.Group
	// dependsOn must resolve before any of the node's resources is changed. It is applied to each of those
	// resources, because Pulumi's DependsOn option on the Node component would not make the component's
	// children wait.
	dependsOn []pulumi.ResourceArrayOutput
	// hadData is true if the stack already had data when the node's container was created. Such a node never
	// forms a new cluster.
	hadData bool
}

// newNode declares a node. The node is ready when it is a running member of the cluster.
func newNode(ctx *pulumi.Context, name string, args nodeArgs, opts ...pulumi.ResourceOption) (*Node, error) {
	n := &Node{}
	if err := ctx.RegisterComponentResource(topology.NodeComponentType, name, n, opts...); err != nil {
		return nil, err
	}
	parent := pulumi.Parent(n)
	var replaced atomic.Bool
	removeOld := sync.OnceValue(func() error {
		replaced.Store(true)
		err := args.removeOldContainer(ctx.Context(), ctx)
		if err != nil {
			args.lock.Release() // The deployment has failed, but the process that runs it may live on.
		}
		return err
	})
	// The node also waits until its host's node template has been created.
	dependencies := append(slices.Clip(args.dependsOn), created(args.template))
	if _, moves := args.Live.MovesFrom(args.node); moves {
		// When a node moves to another host, Pulumi deletes the old volume, and with it the old container, before
		// it calls any hook. A hook would be too late to stop the node gracefully, so removeOld runs as a
		// dependency of the node's resources instead.
		inputs := []pulumi.Output{args.template.ID()}
		for _, dependency := range dependencies {
			inputs = append(inputs, dependency)
		}
		dependencies = append(dependencies, runAfter(ctx, removeOld, inputs...))
	}
	dependsOn := after(dependencies...)

	// Like the container, the volumes wait for the previous group of nodes. There are two reasons: a node with
	// a volume counts as a member of the cluster, and replacing a volume also replaces the container that
	// mounts it.
	var err error
	n.Volume, err = args.newVolume(ctx, name+topology.VolumeSuffix, args.Topology.VolumeName(args.node),
		topology.RoleNode, labels{topology.LabelNode: pulumi.String(args.node.Name)}, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	n.TLSVolume, err = newTLSVolume(ctx, name+"-tls", args, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	n.Container, err = newNodeContainer(ctx, name, args, n, removeOld, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	n.JoinJob, err = newJoinJob(ctx, name+topology.JoinJobSuffix, args, n, parent)
	if err != nil {
		return nil, err
	}

	n.ready = args.await(ctx, n.JoinJob, goal{
		container: args.Topology.JoinJobName(args.node), isJob: true,
		subject: args.Topology.ContainerName(args.node),
		failure: args.node.Name + " did not become a running member of the cluster.",
		// Rerun the job for a replaced node, as `pulumi up --target` may not replace the job.
		needsRerun: replaced.Load,
	})
	n.ready.ApplyT(func([]pulumi.Resource) bool {
		count := args.readyNodes.Add(1)
		if replaced.Load() && !ctx.DryRun() {
			showProgress(ctx).Printf("%s is ready (%d of %s).", args.node.Name, count,
				english.Plural(len(args.Topology.Nodes), "node"))
		}
		return true
	})
	return n, ctx.RegisterResourceOutputs(n, pulumi.Map{
		"nodeName":  pulumi.String(args.node.NodeName()),
		"container": n.Container.Name,
	})
}

// newNodeContainer declares the container that runs a node. Pulumi calls removeOld before it creates the
// container.
func newNodeContainer(
	ctx *pulumi.Context, name string, args nodeArgs, n *Node, removeOld func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	c := args.baseContainerArgs(cluster)
	c.Name = pulumi.String(cluster.ContainerName(args.node))
	c.Entrypoints = pulumi.ToStringArray([]string{topology.AgentPath, "run"})
	directory := cluster.DataDirectoryOf(args.node)
	c.Volumes = append(dataMounts(n.Volume, directory), tlsMount(n.TLSVolume)...)
	c.Ports = append(publishPorts(cluster, args.node.Host, cluster.ClientPorts(args.node)),
		publishToHosts(cluster, args.node.Host)...)
	c.NetworksAdvanced = attachToNetwork(args.network.Name, args.node.Name)
	c.Hosts = extraHosts(cluster, args.node.Host)
	c.Healthcheck = &docker.ContainerHealthcheckArgs{
		Tests: pulumi.ToStringArray([]string{"CMD", "bash", "-c", acceptsAMQP}),
		// The interval is long, because each check makes the engine start a process, and nothing waits for the
		// result. The join job and the load balancers notice changes sooner.
		Interval:    duration(10 * time.Second),
		Timeout:     duration(5 * time.Second),
		StartPeriod: duration(time.Minute),
		Retries:     pulumi.Int(3),
	}
	c.Restart = pulumi.String("unless-stopped")
	c.StopTimeout = seconds(node.StopTimeout)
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
		args.Live.NodeGeneration(cluster, args.node, args.group), nodeLabels)
	return args.newContainer(ctx, name, c, func() error {
		if err := removeOld(); err != nil {
			return err
		}
		return args.placeData(ctx, n)
	}, opts...)
}

// baseContainerArgs returns the container arguments that a node and the node template share.
func (a nodeArgs) baseContainerArgs(cluster *topology.Cluster) *docker.ContainerArgs {
	openFiles := a.openFiles(a.node)
	return &docker.ContainerArgs{
		Image:    a.image,
		Hostname: pulumi.String(a.node.Name),
		// The agent switches to the rabbitmq user after it has made the files readable for that user.
		User: pulumi.String("root"),
		Envs: agentEnvironment(cluster, desiredAtStart(cluster, a.node, a.hadData),
			topology.AutoRepairVariable, strconv.FormatBool(cluster.AutoRepair),
			topology.ToolArgsVariable, render.ToolArgs(cluster),
			topology.ErlangArgsVariable, render.ErlangArgs(cluster),
			topology.ModulesVariable, render.ErlangModules(cluster, a.selfTest),
			topology.DisabledModulesVariable, render.DisabledModules(a.selfTest)),
		Uploads: append(slices.Concat(interNodeOptions(cluster), pluginFiles(cluster), customFiles(cluster)),
			readableSecretFile(topology.RabbitMQConfPath, render.RabbitMQConf(cluster, a.node)),
			readableSecretFile(topology.AdvancedConfigPath, render.AdvancedConfig(cluster, a.node, a.selfTest)),
			publicFile(topology.EnabledPluginsPath, render.EnabledPlugins(cluster)),
			secretFile(topology.CookiePath, a.Secrets.ErlangCookie),
			secretFile(topology.UploadedDefinitionsPath, a.bootDefinitions),
			a.agentFile(),
		),
		Ulimits: docker.ContainerUlimitArray{docker.ContainerUlimitArgs{
			Name: pulumi.String("nofile"), Soft: pulumi.Int(openFiles), Hard: pulumi.Int(openFiles),
		}},
		Memory:       mebibytes(cluster.MemoryLimit.Bytes()),
		Sysctls:      pulumi.ToStringMap(cluster.NodeSysctls()),
		Capabilities: serverCapabilities(),
	}
}

// desiredAtStart returns the desired state for the agent that runs a node. It only lists the node itself
// and the seeds, which are the nodes that new nodes contact to find the cluster. Adding or removing other
// nodes therefore does not replace the node's container.
func desiredAtStart(cluster *topology.Cluster, node topology.Node, hadData bool) plan.Desired {
	desired := plan.Desired{
		Scope: plan.ScopeStart, Self: plan.NodeName(node.NodeName()), Series: cluster.Series, StackHadData: hadData,
		// With RabbitMQ's default ("stock") failure detection, the agent does not transfer leaders before a stop.
		DrainOnly: cluster.FailureDetection == topology.DetectStock,
	}
	desired.VirtualAddress = cluster.VirtualAMQP()
	if cluster.HasTLS() {
		desired.LoadBalancers = cluster.BalancerAddressesFrom(node.Host)
	}
	for _, n := range nodesFor(cluster, node) {
		if n.Seed || n.Name == desired.Self {
			n.Zone = "" // A starting node places no replicas, and need not restart when another zone changes.
			desired.Nodes = append(desired.Nodes, n)
		}
	}
	return desired
}

// nodesFor returns the cluster's nodes for the agent of one node. All other nodes are listed as disc nodes.
// The agent does not need their real types, and changing the type of one node would otherwise replace the
// containers of the other nodes.
func nodesFor(cluster *topology.Cluster, node topology.Node) []plan.DesiredNode {
	nodes := preflight.Nodes(cluster)
	for i, n := range nodes {
		if string(n.Name) != node.NodeName() {
			nodes[i].Type = topology.Disc
		}
	}
	return nodes
}

// acceptsAMQP is a shell command that succeeds if the node accepts connections on the AMQP port. Unlike
// rabbitmq-diagnostics, it does not start an Erlang VM, which would cost several seconds of CPU time per
// minute.
var acceptsAMQP = fmt.Sprintf("exec 3<>/dev/tcp/127.0.0.1/%d", topology.AMQPPort)
