package component

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/infra/rollout"
	"warren/internal/agentbinary"
	"warren/internal/engine"
	"warren/internal/tempnode"
	"warren/topology"
)

// Cluster is a RabbitMQ cluster on its own Docker network, with a load balancer in front of it.
type Cluster struct {
	pulumi.ResourceState

	// Network is the cluster's Docker network. Containers that are attached to it can use InternalAMQPURL. If
	// the cluster spans several hosts, this is the network on the host of the first load balancer.
	Network *docker.Network
	// Nodes lists the cluster's nodes in the order in which they are updated.
	Nodes []*Node
	// LoadBalancer is the HAProxy in front of the nodes. If there are several, it is the first.
	LoadBalancer *LoadBalancer
	// LoadBalancers lists all load balancers.
	LoadBalancers []*LoadBalancer
	// ReconcileJob is the job that makes the cluster's membership match Nodes.
	ReconcileJob *docker.Container
	// Monitoring has an element for each host that runs Prometheus.
	Monitoring []*Monitoring

	// Formed resolves once the cluster is ready. Its value is the ID of the reconcile job's container.
	Formed pulumi.StringOutput

	// AMQPURL is the load-balanced endpoint for clients outside the network. It contains the credentials of
	// the application's first user with permissions, or of "warren-app" if there is no such user, and is
	// therefore a secret. Like the other URLs, it only resolves once the cluster is ready, so resources that
	// use it wait for the cluster.
	AMQPURL pulumi.StringOutput
	// AMQPURLs lists the endpoints of the individual nodes, in the order of the topology. It is a secret.
	AMQPURLs pulumi.StringArrayOutput
	// InternalAMQPURL is the load-balanced endpoint for containers on the cluster's network. It is a secret.
	InternalAMQPURL pulumi.StringOutput
	// ManagementURL is the load-balanced address of the management UI, without credentials.
	ManagementURL pulumi.StringOutput
	// CACertificate is the PEM-encoded CA certificate that clients use to verify the cluster. It is empty if
	// TLS is off.
	CACertificate pulumi.StringOutput

	// Outputs contains the fields of [topology.Outputs] under their JSON names, such as "password" and
	// "users". These outputs can resolve before the cluster is ready. For an output that resolves only once
	// the cluster is ready, use [Cluster.Output].
	Outputs pulumi.Map
}

// NewCluster declares a cluster and the application's definitions. args may be nil.
//
// NewCluster first inspects the existing resources. If the deployment would fail halfway or lose data, it
// returns an error and changes nothing.
func NewCluster(
	ctx *pulumi.Context, name string, args *ClusterArgs, opts ...pulumi.ResourceOption,
) (*Cluster, error) {
	d := &deployment{
		componentName: name, opts: opts,
		connect: engine.ConnectAll, getAgentBinary: agentbinary.Get, testImage: tempnode.SelfTest,
	}
	if args != nil {
		d.args = *args
	}
	return d.run(ctx)
}

// Output returns the named element of Outputs. The result resolves once the cluster is ready.
func (c *Cluster) Output(name string) pulumi.AnyOutput {
	return resolveAfter(c.Formed, c.Outputs[name])
}

// resolveAfter returns an output that resolves to value once dependency has resolved.
func resolveAfter(dependency, value pulumi.Input) pulumi.AnyOutput {
	return pulumi.All(value, dependency).ApplyT(func(both []any) any { return both[0] }).(pulumi.AnyOutput)
}

// declare declares all child resources of the component.
func (d *deployment) declare(ctx *pulumi.Context) error {
	c := d.cluster
	order, err := d.Live.Order(d.Topology)
	if err != nil {
		return err
	}
	d.prepareLock()
	hosts, err := d.declareHosts(ctx)
	if err != nil {
		return err
	}
	c.Network = hosts[d.Topology.LoadBalancerHosts[0]].network
	ready, err := d.declareNodes(ctx, order, hosts)
	if err != nil {
		return err
	}
	afterAllNodesJoin := after(ready...)

	// If all nodes start together, the load balancers start at the same time, because HAProxy waits for the
	// nodes by itself. In a rolling restart, the load balancers are updated after the nodes.
	var balancerDependencies []pulumi.ResourceArrayOutput
	for _, n := range c.Nodes {
		balancerDependencies = append(balancerDependencies, created(n.Container))
	}
	// order has more than one group of nodes in a rolling restart.
	if len(order) > 1 {
		balancerDependencies = append(balancerDependencies, ready...)
	}
	for _, balancer := range d.Topology.Balancers() {
		host := hosts[balancer.Host]
		lb, err := newLoadBalancer(ctx, d.name(balancer.Name()),
			loadBalancerArgs{dockerHost: host, balancer: balancer, dependsOn: balancerDependencies},
			host.componentOpts...)
		if err != nil {
			return err
		}
		c.LoadBalancers = append(c.LoadBalancers, lb)
		// Load balancers are replaced one at a time, so that clients can always reach one.
		balancerDependencies = slices.Concat(balancerDependencies, lb.ready)
		ready = append(ready, lb.ready...)
	}
	c.LoadBalancer = c.LoadBalancers[0]

	reconcileHost := hosts[d.Topology.ReconcileJobHostName()]
	// While a host is unreachable, the existing reconcile job is kept. A new job would wait for the nodes on
	// that host.
	hasUnreachableHost := len(d.Live.Unreachable) > 0
	c.ReconcileJob, err = reconcileHost.newReconcileJob(ctx, d.name(topology.ReconcileJobHost),
		append(ignoreChangesIf(hasUnreachableHost, slices.Clip(reconcileHost.resourceOpts)), afterAllNodesJoin)...)
	if err != nil {
		return err
	}
	formed := created(c.ReconcileJob)
	if !hasUnreachableHost {
		formed = reconcileHost.await(ctx, c.ReconcileJob, goal{
			container: d.Topology.ReconcileJobName(), isJob: true,
			failure: "The cluster's members do not match the stack's nodes.",
		})
	}
	formed = d.unlockAfter(formed)
	canDelete := runAfter(ctx, func() error { return d.checkLeavingNodes(ctx) }, formed)
	ready = append(ready, formed, canDelete, d.awaitLoadBalancers(ctx, ready))

	monitorDependencies := []pulumi.ResourceArrayOutput{formed}
	for _, monitor := range d.Topology.Monitors() {
		m, err := newMonitoring(ctx, hosts[monitor.Host], monitor, after(monitorDependencies...))
		if err != nil {
			return err
		}
		c.Monitoring = append(c.Monitoring, m)
		ready = append(ready, m.ready...)
		// Monitors are replaced one at a time, so that one of them can always send alerts.
		monitorDependencies = slices.Concat(monitorDependencies, m.ready)
	}

	// The protect resource is a stash, a Pulumi resource that only stores a value in the state. It depends on
	// all the resources above, so Pulumi would have to delete it before any of them. As long as the stash is
	// protected, Pulumi therefore deletes nothing. The stash also makes any resource that depends on the
	// component wait until the cluster is ready.
	protect, err := pulumi.NewStash(ctx, d.name(topology.ProtectResource),
		&pulumi.StashArgs{Input: pulumi.Bool(true)},
		pulumi.Parent(c), pulumi.Protect(d.Topology.Protected), after(ready...),
		pulumi.DependsOn(d.protectedResources(hosts)))
	if err != nil {
		return err
	}
	d.reconciled = protect.ID()
	// The definitions come after the protection, so that the cluster is protected even if applying them fails.
	application, err := d.declareApplication(ctx, protect)
	if err != nil {
		return err
	}
	c.Formed = pulumi.All(application.ID(), c.ReconcileJob.ID()).ApplyT(func(ids []any) string {
		return string(ids[1].(pulumi.ID))
	}).(pulumi.StringOutput)
	return d.declareFinalCheck(ctx, application)
}

// declareFinalCheck makes the deployment fail if the cluster is not whole after its last step. The check runs
// in every deployment, even if no resource changes. No output depends on it, so a broken queue does not keep
// the outputs from being recorded.
func (d *deployment) declareFinalCheck(ctx *pulumi.Context, lastStep *pulumi.Stash) error {
	checked := runAfter(ctx, func() error {
		if ctx.DryRun() || ctx.RunningWithMocks() || os.Getenv(topology.RestoringVariable) == "1" {
			return nil
		}
		err := rollout.AwaitWhole(d.waitCtx, d.Live, d.Engines, d.Topology, d.showWarning(ctx))
		if err == nil {
			return nil
		}
		file := os.Getenv(topology.DamageVariable)
		if file != "" && d.waitCtx.Err() == nil && os.WriteFile(file, []byte(err.Error()), 0o600) == nil {
			return nil
		}
		return d.fail(ctx, d.cluster, fmt.Errorf("%w\nThen run `pulumi up` again. Until it succeeds, any "+
			"deletions are pending, such as those of a removed node's container and volume", err))
	}, lastStep.ID())
	// Pulumi only notices a failed dependency if a resource is waiting for it.
	_, err := pulumi.NewStash(ctx, d.name("final-check"), &pulumi.StashArgs{Input: pulumi.Bool(true)},
		pulumi.Parent(d.cluster), after(checked))
	return err
}

// checkLeavingNodes fails the deployment unless the cluster demonstrably no longer needs the nodes that have
// left the stack. Pulumi then does not delete their volumes. The success of the reconcile job is no proof,
// because `pulumi up --target` can skip that job.
func (d *deployment) checkLeavingNodes(ctx *pulumi.Context) error {
	leaving := d.Live.LeavingNodes(d.Topology)
	if len(leaving) == 0 || ctx.DryRun() {
		return nil
	}
	if err := rollout.AwaitDisposable(d.waitCtx, d.Live, d.Engines, d.Topology, leaving...); err != nil {
		return d.fail(ctx, d.cluster, fmt.Errorf("%w. Deploy again, without --target or --exclude", err))
	}
	return nil
}

// protectedResources returns the resources that the protect resource depends on. A component stands for its
// children. The dependencies must be direct, because a chain of dependencies breaks when a refresh removes
// one of its links from the state.
func (d *deployment) protectedResources(hosts map[string]*dockerHost) []pulumi.Resource {
	resources := slices.Concat(d.stashes, d.pins)
	for _, h := range hosts {
		resources = append(resources, h.network)
	}
	for _, n := range d.cluster.Nodes {
		resources = append(resources, n)
	}
	for _, lb := range d.cluster.LoadBalancers {
		resources = append(resources, lb)
	}
	for _, m := range d.cluster.Monitoring {
		resources = append(resources, m)
	}
	return resources
}

// declareNodes declares the nodes in the order that the planner has chosen. order divides the nodes into
// groups, and the nodes of one group are changed together. declareNodes returns dependencies that resolve
// when all nodes are members of the cluster. In the diagram, "join" is the job that waits until a node is a
// running member, and "reconcile" is the reconcile job.
//
//	together:  node 1 ─ join 1      node 2 ─ join 2      node 3 ─ join 3  ─▶ reconcile
//
//	rolling:   node 1 ─ join 1 ─▶ node 2 ─ join 2 ─▶ node 3 ─ join 3 ─▶ reconcile
//
// A group is only changed after all nodes of the previous group have rejoined the cluster. If they fail to
// rejoin, the later group is not changed. A cluster that is serving clients is changed one node at a time.
// Nodes that are missing or down may need each other in order to start, so they form a single group.
func (d *deployment) declareNodes(
	ctx *pulumi.Context, order []preflight.Group, hosts map[string]*dockerHost,
) (all []pulumi.ResourceArrayOutput, err error) {
	var previousGroup []pulumi.ResourceArrayOutput
	for _, group := range order {
		var ready []pulumi.ResourceArrayOutput
		for _, n := range group.Nodes {
			node, err := newNode(ctx, d.name(n.Name), nodeArgs{
				dockerHost: hosts[n.Host], node: n, group: group, dependsOn: previousGroup,
				hadData: d.Live.HadData(d.Topology, n, group),
			}, hosts[n.Host].componentOpts...)
			if err != nil {
				return nil, err
			}
			d.cluster.Nodes = append(d.cluster.Nodes, node)
			ready = append(ready, node.ready)
		}
		previousGroup = ready
		all = append(all, ready...)
	}
	return all, nil
}

// SecretOutputs lists the names of the outputs that contain a secret.
var SecretOutputs = []string{
	"amqpUrl", "balancedAmqpUrls", "amqpUrls", "internalAmqpUrl", "password", "statsPassword", "users",
}

// exportOutputs sets the cluster's outputs and records them in the state, where the warren command and the
// next deployment read them. The outputs depend only on the arguments, so they describe the stack even if the
// deployment fails halfway.
//
// If nodes or hosts are being removed, or nodes are moving, the outputs are only recorded once the
// reconcile job has succeeded. The job may still refuse the change, and in that case the old outputs remain
// correct. [preflight.LastDeployment.CheckAccess] makes sure that commands can still log in with them.
func (d *deployment) exportOutputs(ctx *pulumi.Context) error {
	c := d.cluster
	currentUser := firstUser(d.Topology, d.app)
	out := d.outputs.AsUser(currentUser)
	previousUser := d.Live.Last.AMQPUser
	if previousUser != "" && previousUser != currentUser {
		warning := fmt.Sprintf("the output amqpUrl changes from user %s to user %s, because it always uses the "+
			"first user in the definitions files who is no administrator, or %s if there is none", previousUser,
			currentUser, topology.DefaultUsername)
		if err := ctx.Log.Warn(warning, &pulumi.LogArgs{Resource: c}); err != nil {
			return err
		}
	}
	if err := writeForWarren(topology.AddressesVariable, out.Redacted()); err != nil {
		return err
	}

	text, err := json.Marshal(out)
	if err != nil {
		return err
	}
	// Make sure that the output caCertificate exists even if the JSON omits it because TLS is off.
	values := map[string]any{"caCertificate": ""}
	if err := json.Unmarshal(text, &values); err != nil {
		return err
	}
	c.Outputs = pulumi.Map{}
	for name, value := range values {
		c.Outputs[name] = pulumi.Any(value)
		if slices.Contains(SecretOutputs, name) {
			c.Outputs[name] = pulumi.ToSecret(value)
		}
		if d.Live.Last.RemovesOrMoves(d.Topology) {
			c.Outputs[name] = resolveAfter(d.reconciled, c.Outputs[name])
		}
	}
	c.AMQPURL = c.Output("amqpUrl").AsStringOutput()
	c.AMQPURLs = c.Output("amqpUrls").AsStringArrayOutput()
	c.InternalAMQPURL = c.Output("internalAmqpUrl").AsStringOutput()
	c.ManagementURL = c.Output("managementUrl").AsStringOutput()
	c.CACertificate = pulumi.String(out.CACertificate).ToStringOutput()
	return ctx.RegisterResourceOutputs(c, c.Outputs)
}

// writeForWarren passes a value to the warren command as JSON, if that command has named a file for it in the
// environment variable.
func writeForWarren(variable string, value any) error {
	file := os.Getenv(variable)
	if file == "" {
		return nil
	}
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}
