package component

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/agentbinary"
	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Cluster is a RabbitMQ cluster on a network of its own, with a load balancer in front of it.
type Cluster struct {
	pulumi.ResourceState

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
	// Monitoring watches the cluster; nil if the topology has none.
	Monitoring *Monitoring

	// Formed has a value once the cluster is complete. It is the ID of the reconcile job's container.
	Formed pulumi.StringOutput

	// AMQPURL is the load-balanced endpoint for clients outside the network, with the administrator's
	// credentials. It is secret. Like the other URLs, it has a value once the cluster is formed, so that
	// what uses it waits for that.
	AMQPURL pulumi.StringOutput `pulumi:"amqpUrl"`
	// AMQPURLs are the nodes' own endpoints, in the order of the topology. They are secret.
	AMQPURLs pulumi.StringArrayOutput `pulumi:"amqpUrls"`
	// InternalAMQPURL is the load-balanced endpoint for containers on the cluster's network. It is secret.
	InternalAMQPURL pulumi.StringOutput `pulumi:"internalAmqpUrl"`
	// ManagementURL is the load-balanced management interface, without credentials.
	ManagementURL pulumi.StringOutput `pulumi:"managementUrl"`
	// CACertificate is the certificate of the authority, in PEM, by which clients recognise the cluster; empty
	// without TLS.
	CACertificate pulumi.StringOutput `pulumi:"caCertificate"`
}

// ClusterArgs are the arguments of NewCluster. The zero value describes a cluster of three nodes with
// Warren's defaults.
type ClusterArgs struct {
	// Topology describes the cluster: its name, nodes, ports and settings. stackconfig.New makes one. The name
	// is in the names and labels of everything on the Docker engine, so it must be unique there. The
	// default is a cluster with Warren's default settings, which is named after the project, the stack and
	// the component. It has the default ports, so that a second cluster on the same machine needs a topology
	// with other Ports.
	Topology *topology.Cluster `pulumi:"topology"`
	// Secrets are the cluster's secrets. The default is to keep some in the stack's state: see KeepSecrets.
	Secrets *SecretsArgs `pulumi:"secrets"`
	// TLS are the certificates, if the topology has TLS. The default is to keep an authority in the stack's
	// state: see KeepTLS.
	TLS *TLSArgs
	// AlertReceivers are who is told of alerts, if the topology has monitoring: receivers and a route as
	// Alertmanager takes them. They are secret. The default is nobody.
	AlertReceivers pulumi.StringInput `pulumi:"alertReceivers"`
	// Owner identifies the stack's state, in the labels of everything that the cluster consists of. The default
	// is to keep one in the stack's state.
	Owner pulumi.StringInput `pulumi:"owner"`
	// Engine is the Docker engine that the cluster runs on. It is asked what is there of the cluster, to decide
	// what has to be made again and whether a change has to roll, and why a node did not come up. The default is
	// the engine that docker:host or DOCKER_HOST names. Give it if the cluster gets a Docker provider of another
	// engine, by its options or from its parent. NewCluster fails if Pulumi works on another engine than this.
	// For a topology with hosts, it is what Connect returns.
	Engine engine.Group
	// PlainNames names the resources in the component "rabbit1" instead of "<component>-rabbit1". A program
	// with one cluster can do that; with two, the names would clash.
	PlainNames bool `pulumi:"plainNames"`
	// Found is what is there of the cluster. The default is to look.
	Found *preflight.LiveState
	// Agents are what runs in the containers of each host, by its name. The name is empty for a topology without
	// hosts. The default is to build them in the project's folder.
	Agents map[string]*agentbinary.Binary

	// granted is how many open files the engines of hosts grant, as far as they were asked.
	granted map[string]int
}

// NewCluster declares a cluster. The cluster is complete when every node is a running member of it. args
// may be nil.
//
// Call preflight.Check first: it reports at once what would make the deployment fail halfway, and refuses
// an upgrade that RabbitMQ does not support.
func NewCluster(
	ctx *pulumi.Context, name string, args *ClusterArgs, opts ...pulumi.ResourceOption,
) (*Cluster, error) {
	resolved, err := args.withDefaults(ctx, name)
	if err != nil {
		return nil, err
	}
	c := &Cluster{}
	if err := ctx.RegisterComponentResource(ClusterType, name, c, opts...); err != nil {
		return nil, err
	}
	if err := resolved.keep(ctx, resolved.namer(name), pulumi.Parent(c)); err != nil {
		return nil, err
	}
	if resolved.Topology.HasTLS() && resolved.TLS == nil {
		resolved.TLS, err = KeepTLS(ctx, resolved.namer(name), resolved.Topology, time.Now(), pulumi.Parent(c))
		if err != nil {
			return nil, err
		}
	}
	if err := c.declare(ctx, resolved, resolved.namer(name)); err != nil {
		return nil, err
	}
	c.setOutputs(resolved)
	return c, ctx.RegisterResourceOutputs(c, pulumi.Map{
		"network":         c.Network.Name,
		"amqpUrl":         c.AMQPURL,
		"amqpUrls":        c.AMQPURLs,
		"internalAmqpUrl": c.InternalAMQPURL,
		"managementUrl":   c.ManagementURL,
		"caCertificate":   c.CACertificate,
	})
}

// withDefaults returns the arguments with nothing left out.
func (a *ClusterArgs) withDefaults(ctx *pulumi.Context, name string) (*ClusterArgs, error) {
	var resolved ClusterArgs
	var err error
	if a != nil {
		resolved = *a
	}
	if resolved.Topology == nil {
		unique := fmt.Sprintf("%s-%s-%s", ctx.Project(), ctx.Stack(), name)
		if resolved.Topology, err = stackconfig.New(unique, topology.Config{}); err != nil {
			return nil, err
		}
	}
	if resolved.Topology.HasTLS() && resolved.TLS != nil {
		if err = resolved.TLS.check(resolved.Topology); err != nil {
			return nil, err
		}
	}
	if resolved.Engine == nil {
		provider := func(setting string) string {
			value, _ := ctx.GetConfig("docker:" + setting)
			return value
		}
		if resolved.Engine, err = Connect(resolved.Topology, provider); err != nil {
			return nil, err
		}
	}
	if resolved.Found == nil {
		last, err := preflight.ReadLastDeployment(ctx)
		if err != nil {
			return nil, err
		}
		resolved.Found, err = preflight.Observe(ctx.Context(), resolved.Engine, resolved.Topology, last)
		if err != nil {
			return nil, err
		}
	}
	return &resolved, resolved.checkHosts()
}

// openFiles is the limit on open files of a node: what is wanted, or as many as the node's container has got
// already, or fewer if the engine grants no more. What can't be tried out, because the image is not there
// yet, is wanted: engines that grant less are rare.
func (a *ClusterArgs) openFiles(ctx context.Context, n topology.Node) int {
	wanted := a.Topology.WantedOpenFiles()
	if has := a.Found.OpenFiles(a.Topology, n.Host); has >= a.Topology.OpenFiles() && has <= wanted {
		return has
	}
	if a.granted == nil {
		a.granted = map[string]int{}
	}
	if a.granted[n.Host] == 0 {
		granted, err := a.Engine.On(n.Host).OpenFiles(ctx, a.Topology.Image, wanted)
		if err != nil || granted < a.Topology.OpenFiles() {
			granted = wanted
		}
		a.granted[n.Host] = granted
	}
	return a.granted[n.Host]
}

// namer returns how the resources in a component are named.
func (a *ClusterArgs) namer(component string) func(string) string {
	if a.PlainNames {
		return func(part string) string { return part }
	}
	return func(part string) string { return component + "-" + part }
}

// declare declares what is in the component.
func (c *Cluster) declare(ctx *pulumi.Context, args *ClusterArgs, name func(part string) string) error {
	order, err := args.Found.Order(args.Topology)
	if err != nil {
		return err
	}
	places, err := c.declareHosts(ctx, args, name)
	if err != nil {
		return err
	}
	c.Network = places[args.Topology.LoadBalancerHosts[0]].network
	ready, err := c.declareNodes(ctx, args, name, order, places)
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
	for _, balancer := range args.Topology.Balancers() {
		at := places[balancer.Host]
		lb, err := newLoadBalancer(ctx, name(balancer.Name()),
			loadBalancerArgs{dockerHost: at, balancer: balancer, dependsOn: before}, at.component...)
		if err != nil {
			return err
		}
		c.LoadBalancers = append(c.LoadBalancers, lb)
		before = slices.Concat(before, lb.ready) // one after the other, so that clients always have one
		ready = append(ready, lb.ready...)
	}
	c.LoadBalancer = c.LoadBalancers[0]
	at, partial := places[args.Topology.ReconcileJobHostName()], len(args.Found.Unreachable) > 0
	// Another reconcile job would wait for nodes that are unreachable.
	c.ReconcileJob, err = at.newReconcileJob(ctx, name(topology.ReconcileJobHost),
		append(ignoreChangesIf(partial, slices.Clip(at.resource)), joined)...)
	if err != nil {
		return err
	}
	formed := created(c.ReconcileJob)
	if !partial {
		formed = at.await(ctx, c.ReconcileJob, goal{
			container: args.Topology.ReconcileJobName(), job: true,
			failure: "The cluster's members do not match the stack's nodes.",
		})
	}
	ready = append(ready, formed)
	if args.Topology.HasPrometheus() {
		c.Monitoring, err = newMonitoring(ctx, name, places[args.Topology.MonitoringHost()], after(formed))
		if err != nil {
			return err
		}
		ready = append(ready, c.Monitoring.ready...)
	}
	// This depends on all the rest. So Pulumi deletes nothing as long as it is protected, and whatever depends
	// on the component waits until the cluster is complete.
	last, err := pulumi.NewStash(ctx, name(topology.ProtectResource),
		&pulumi.StashArgs{Input: pulumi.Bool(true)},
		pulumi.Parent(c), pulumi.Protect(args.Topology.Protected), after(ready...))
	if err != nil {
		return err
	}
	c.Formed = pulumi.All(last.ID(), c.ReconcileJob.ID()).ApplyT(func(ids []any) string {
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
func (c *Cluster) declareNodes(
	ctx *pulumi.Context, args *ClusterArgs, name func(part string) string, order []preflight.Group,
	places map[string]*dockerHost,
) (all []pulumi.ResourceArrayOutput, err error) {
	var turn []pulumi.ResourceArrayOutput
	for _, group := range order {
		var ready []pulumi.ResourceArrayOutput
		for _, n := range group.Nodes {
			node, err := newNode(ctx, name(n.Name), nodeArgs{
				dockerHost: places[n.Host], node: n, group: group, turn: turn,
				hadData: args.Found.HadData(args.Topology, n, group),
			}, places[n.Host].component...)
			if err != nil {
				return nil, err
			}
			c.Nodes, ready = append(c.Nodes, node), append(ready, node.ready)
		}
		turn, all = ready, append(all, ready...)
	}
	return all, nil
}

// setOutputs sets the outputs. They follow from the arguments, and have a value once the cluster is formed.
func (c *Cluster) setOutputs(args *ClusterArgs) {
	url := func(of func(topology.Secrets) string) pulumi.StringOutput {
		return args.Secrets.render(func(s topology.Secrets) (string, error) { return of(s), nil }, c.Formed)
	}
	c.AMQPURL = url(func(s topology.Secrets) string { return args.Topology.Outputs(s).AMQPURL })
	c.InternalAMQPURL = url(args.Topology.InternalAMQPURL)
	var nodes pulumi.StringArray
	for i := range args.Topology.Nodes {
		nodes = append(nodes, url(func(s topology.Secrets) string { return args.Topology.Outputs(s).AMQPURLs[i] }))
	}
	c.AMQPURLs = nodes.ToStringArrayOutput()
	management := args.Topology.Outputs(topology.Secrets{}).ManagementURL // it has no credentials
	c.ManagementURL = c.Formed.ApplyT(func(string) string { return management }).(pulumi.StringOutput)
	c.CACertificate = pulumi.String("").ToStringOutput()
	if args.Topology.HasTLS() {
		c.CACertificate = args.TLS.Authority.ToStringOutput()
	}
}
