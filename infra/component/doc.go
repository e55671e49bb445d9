// Package component is Warren's Pulumi component. It deploys a RabbitMQ cluster with its load balancer, users
// and queues, on one or more Docker engines.
//
//	cluster, err := component.NewCluster(ctx, "messages", &component.ClusterArgs{
//		Settings: topology.Config{Application: []string{"app.yaml"}},
//	})
//	if err != nil {
//		return err
//	}
//	ctx.Export("amqpUrl", cluster.AMQPURL)
//
// Package topology describes a cluster, and this package turns that description into resources of Pulumi's
// Docker provider. The component is only ready when the cluster works. At that point every node is a running
// member with all its replicas online, HAProxy is serving clients, and the declared users and queues exist.
//
// The method declare in cluster.go puts the resources together. Each kind has its own file: network.go,
// volume.go, node.go, join.go, loadbalancer.go and monitoring.go.
//
// In the first deployment, all nodes start at once. Later changes are applied with a rolling restart, as
// described in docs/day-two.md.
//
// Apart from [ParseArgs], this package is part of Warren's supported API (see docs/compatibility.md).
package component
