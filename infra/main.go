// Command infra is Warren's Pulumi program. It turns the settings in Pulumi.<stack>.yaml into a RabbitMQ
// cluster behind HAProxy. The resources are declared in these files:
//
//	component/cluster.go       the cluster, and the order of its parts
//	component/network.go       the Docker network
//	component/volume.go        the volumes that keep the nodes' data
//	component/node.go          the RabbitMQ containers
//	component/join.go          the jobs that join the nodes to the cluster
//	component/loadbalancer.go  HAProxy
//	component/application.go   the queues, users and policies
//
// The templates of haproxy.cfg and rabbitmq.conf are in ../topology/render/templates.
package main

import (
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/infra/program"
)

func main() {
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		settings, err := program.ReadSettings(ctx)
		if err != nil {
			return err
		}

		cluster, err := component.NewCluster(ctx, ctx.Stack(), settings)
		if err != nil {
			return program.Report(ctx, err)
		}

		// The outputs include amqpUrl, managementUrl and nodes. topology.Outputs describes all of them.
		for name, value := range cluster.Outputs {
			ctx.Export(name, value)
		}
		return nil
	})
	program.ExitOnError(err)
}
