package component

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/agentbinary"
	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/tempnode"
	"warren/topology"
)

// Cluster is a RabbitMQ cluster on a network of its own, with a load balancer in front of it.
type Cluster struct {
	pulumi.ResourceState

	// Addresses are the outputs without their secrets, as they are once the deployment has succeeded.
	Addresses topology.Outputs
	// Network is the cluster's network. Containers that are attached to it can use InternalAMQPURL. Of a
	// cluster on several hosts, it is that of the first load balancer's host.
	Network *docker.Network
	// Nodes are the cluster's nodes, in the order in which they are changed.
	Nodes []*Node
	// LoadBalancer is the HAProxy in front of the nodes, the first if there are several.
	LoadBalancer *LoadBalancer
	// LoadBalancers are all load balancers.
	LoadBalancers []*LoadBalancer
	// ReconcileJob has made the cluster consist of these nodes and no others.
	ReconcileJob *docker.Container
	// Monitoring watches the cluster. It has an element for each host with a Prometheus.
	Monitoring []*Monitoring

	// Formed has a value once the cluster is complete. It is the ID of the reconcile job's container.
	Formed pulumi.StringOutput

	// AMQPURL is the load-balanced endpoint for clients outside the network. It logs in as the first user of the
	// application who has permissions, or as the administrator if there is none. It is secret. Like the other
	// URLs, it has a value once the cluster is complete, so that what uses it waits for that.
	AMQPURL pulumi.StringOutput
	// AMQPURLs are the nodes' own endpoints, in the order of the topology. They are secret.
	AMQPURLs pulumi.StringArrayOutput
	// InternalAMQPURL is the load-balanced endpoint for containers on the cluster's network. It is secret.
	InternalAMQPURL pulumi.StringOutput
	// ManagementURL is the load-balanced management interface, without credentials.
	ManagementURL pulumi.StringOutput
	// CACertificate is the certificate of the authority, in PEM, by which clients recognise the cluster; empty
	// without TLS.
	CACertificate pulumi.StringOutput

	// Outputs are the fields of [topology.Outputs] by their names in JSON, such as "password" and "users". They
	// do not wait until the cluster is complete: see [Cluster.Output].
	Outputs pulumi.Map
}

// NewCluster declares a cluster with its application. args may be nil.
//
// It looks at what is there first. What would make the deployment fail halfway or lose data is an error, and
// nothing is changed then.
func NewCluster(
	ctx *pulumi.Context, name string, args *ClusterArgs, opts ...pulumi.ResourceOption,
) (*Cluster, error) {
	d := &deployment{
		component: name, opts: opts,
		connect: engine.ConnectAll, agent: agentbinary.Get, testImage: tempnode.SelfTest,
	}
	if args != nil {
		d.args = *args
	}
	return d.run(ctx)
}

// Output returns one of Outputs, with a value once the cluster is complete.
func (c *Cluster) Output(name string) pulumi.AnyOutput { return once(c.Formed, c.Outputs[name]) }

// once returns a value when another one is known.
func once(known, value pulumi.Input) pulumi.AnyOutput {
	return pulumi.All(value, known).ApplyT(func(both []any) any { return both[0] }).(pulumi.AnyOutput)
}

// declare declares what is in the component.
func (d *deployment) declare(ctx *pulumi.Context) error {
	c := d.cluster
	order, err := d.Found.Order(d.Topology)
	if err != nil {
		return err
	}
	places, err := d.declareHosts(ctx)
	if err != nil {
		return err
	}
	c.Network = places[d.Topology.LoadBalancerHosts[0]].network
	ready, err := d.declareNodes(ctx, order, places)
	if err != nil {
		return err
	}
	joined := after(ready...)
	// Nodes that start together do so beside the load balancer, which waits for them by itself.
	var before []pulumi.ResourceArrayOutput
	for _, n := range c.Nodes {
		before = append(before, created(n.Container))
	}
	if len(order) > 1 {
		before = append(before, ready...)
	}
	for _, balancer := range d.Topology.Balancers() {
		at := places[balancer.Host]
		lb, err := newLoadBalancer(ctx, d.name(balancer.Name()),
			loadBalancerArgs{dockerHost: at, balancer: balancer, dependsOn: before}, at.component...)
		if err != nil {
			return err
		}
		c.LoadBalancers = append(c.LoadBalancers, lb)
		before = slices.Concat(before, lb.ready) // one after the other, so that clients always have one
		ready = append(ready, lb.ready...)
	}
	c.LoadBalancer = c.LoadBalancers[0]
	at, partial := places[d.Topology.ReconcileJobHostName()], len(d.Found.Unreachable) > 0
	// Another reconcile job would wait for nodes that are unreachable.
	c.ReconcileJob, err = at.newReconcileJob(ctx, d.name(topology.ReconcileJobHost),
		append(ignoreChangesIf(partial, slices.Clip(at.resource)), joined)...)
	if err != nil {
		return err
	}
	formed := created(c.ReconcileJob)
	if !partial {
		formed = at.await(ctx, c.ReconcileJob, goal{
			container: d.Topology.ReconcileJobName(), job: true,
			failure: "The cluster's members do not match the stack's nodes.",
		})
	}
	ready = append(ready, formed, d.served(ctx, ready))
	turn := []pulumi.ResourceArrayOutput{formed}
	for _, monitor := range d.Topology.Monitors() {
		m, err := newMonitoring(ctx, places[monitor.Host], monitor, after(turn...))
		if err != nil {
			return err
		}
		c.Monitoring, ready = append(c.Monitoring, m), append(ready, m.ready...)
		turn = slices.Concat(turn, m.ready) // They are replaced one after the other, so that one always alerts.
	}

	// This depends on all the rest. So Pulumi deletes nothing as long as it is protected, and whatever depends
	// on the component waits until the cluster is complete.
	protect, err := pulumi.NewStash(ctx, d.name(topology.ProtectResource),
		&pulumi.StashArgs{Input: pulumi.Bool(true)},
		pulumi.Parent(c), pulumi.Protect(d.Topology.Protected), after(ready...))
	if err != nil {
		return err
	}
	d.reconciled = protect.ID()
	// A cluster is protected also if its application can't be declared.
	application, err := d.declareApplication(ctx, protect)
	if err != nil {
		return err
	}
	c.Formed = pulumi.All(application.ID(), c.ReconcileJob.ID()).ApplyT(func(ids []any) string {
		return string(ids[1].(pulumi.ID))
	}).(pulumi.StringOutput)
	return nil
}

// declareNodes declares the nodes in the planner's order, and returns what is fulfilled when all are members.
//
//	together:  node 1 ─ join 1      node 2 ─ join 2      node 3 ─ join 3  ─▶ reconcile
//
//	rolling:   node 1 ─ join 1 ─▶ node 2 ─ join 2 ─▶ node 3 ─ join 3 ─▶ reconcile
//
// Whatever happens to a group waits until all nodes of the one before are members again, and does not happen
// if that fails. A cluster that serves is changed node by node. Nodes that are not there, or are down, may
// need each other to start, so they are a group.
func (d *deployment) declareNodes(
	ctx *pulumi.Context, order []preflight.Group, places map[string]*dockerHost,
) (all []pulumi.ResourceArrayOutput, err error) {
	var turn []pulumi.ResourceArrayOutput
	for _, group := range order {
		var ready []pulumi.ResourceArrayOutput
		for _, n := range group.Nodes {
			node, err := newNode(ctx, d.name(n.Name), nodeArgs{
				dockerHost: places[n.Host], node: n, group: group, turn: turn,
				hadData: d.Found.HadData(d.Topology, n, group),
			}, places[n.Host].component...)
			if err != nil {
				return nil, err
			}
			d.cluster.Nodes, ready = append(d.cluster.Nodes, node), append(ready, node.ready)
		}
		turn, all = ready, append(all, ready...)
	}
	return all, nil
}

// SecretOutputs are the outputs that hold a secret.
var SecretOutputs = []string{
	"amqpUrl", "balancedAmqpUrls", "amqpUrls", "internalAmqpUrl", "password", "statsPassword", "users",
}

// export sets the outputs, and records them in the state, where the command line and the next deployment read
// them. They follow from the arguments alone, so that they say where things are also when the deployment
// fails halfway. If nodes or hosts leave, or nodes move, they wait for the reconcile job. It may still refuse
// that, and then the old outputs are right.
func (d *deployment) export(ctx *pulumi.Context) error {
	c, out := d.cluster, d.outputs
	user := firstUser(d.Topology, d.app)
	if user != "" {
		out = out.AsUser(user)
	}
	if was, is := d.Found.Last.AMQPUser, cmp.Or(user, out.Username); was != "" && was != is {
		if err := ctx.Log.Warn(fmt.Sprintf("the output amqpUrl changes from user %s to user %s. It is that of the "+
			"first user in the application's files", was, is), &pulumi.LogArgs{Resource: c}); err != nil {
			return err
		}
	}
	c.Addresses = out.Redacted()
	values := map[string]any{"caCertificate": ""}
	text, err := json.Marshal(out)
	if err := errors.Join(err, json.Unmarshal(text, &values)); err != nil {
		return err
	}
	c.Outputs = pulumi.Map{}
	for name, value := range values {
		c.Outputs[name] = pulumi.Any(value)
		if slices.Contains(SecretOutputs, name) {
			c.Outputs[name] = pulumi.ToSecret(value)
		}
		if d.Found.Last.RemovesOrMoves(d.Topology) {
			c.Outputs[name] = once(d.reconciled, c.Outputs[name])
		}
	}
	c.AMQPURL, c.AMQPURLs = c.Output("amqpUrl").AsStringOutput(), c.Output("amqpUrls").AsStringArrayOutput()
	c.InternalAMQPURL = c.Output("internalAmqpUrl").AsStringOutput()
	c.ManagementURL = c.Output("managementUrl").AsStringOutput()
	c.CACertificate = pulumi.String(out.CACertificate).ToStringOutput()
	return ctx.RegisterResourceOutputs(c, c.Outputs)
}
