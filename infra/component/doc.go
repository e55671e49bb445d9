// Package component is Warren's Pulumi component: a RabbitMQ cluster with its load balancer, its users and
// its queues, on one Docker engine or on several.
//
//	cluster, err := component.NewCluster(ctx, "messages", &component.ClusterArgs{
//		Settings: topology.Config{Application: []string{"app.yaml"}},
//	})
//	if err != nil {
//		return err
//	}
//	ctx.Export("amqpUrl", cluster.AMQPURL)
//
// Package topology says what a cluster is, this package which resources make it. The resources are those of
// Pulumi's Docker provider. The component is complete when the cluster works: each node is a running member
// with all its replicas online, HAProxy serves, and the application's definitions exist.
//
// On the first deployment all nodes start at once. Later changes roll: see docs/architecture.md.
package component

// The type tokens of the components in a cluster, whose own is [topology.ClusterType].
const (
	NodeType         = "warren:index:Node"
	LoadBalancerType = "warren:index:LoadBalancer"
	MonitoringType   = "warren:index:Monitoring"
)
