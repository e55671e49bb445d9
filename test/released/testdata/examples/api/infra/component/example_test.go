package component_test

import (
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/topology"
)

// This Pulumi program deploys five nodes with TLS and a quorum queue. Run it with `pulumi up`.
func ExampleNewCluster() {
	pulumi.Run(func(ctx *pulumi.Context) error {
		cluster, err := component.NewCluster(ctx, "messages", &component.ClusterArgs{
			Settings:    topology.Config{Nodes: topology.NodesConfig{Count: 5}, TLS: topology.TLSRequired},
			Definitions: "queues: [{name: orders, type: quorum}]",
		})
		if err != nil {
			return err
		}
		ctx.Export("amqpUrl", cluster.AMQPURL)
		ctx.Export("caCertificate", cluster.CACertificate)
		return nil
	})
}
