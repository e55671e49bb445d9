// Package example contains a Pulumi program, and a test that deploys, verifies and destroys it.
package example

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/topology"
)

// Program declares an unprotected cluster of three nodes, on ports that other stacks are unlikely to use. The
// environment variable CLUSTER_ARGS can override the cluster's arguments with JSON.
func Program(ctx *pulumi.Context) error {
	args := &component.ClusterArgs{Settings: topology.Config{
		Protect: new(false),
		Ports: topology.PortsConfig{
			AMQP: 29010, Management: 29020, LoadBalancerAMQP: 29000, LoadBalancerManagement: 29001, Stats: 29002,
		},
	}}
	if overrides := os.Getenv("CLUSTER_ARGS"); overrides != "" {
		if err := json.Unmarshal([]byte(overrides), args); err != nil {
			return fmt.Errorf("reading CLUSTER_ARGS: %w", err)
		}
	}
	cluster, err := component.NewCluster(ctx, "rabbitmq", args)
	if err != nil {
		return err
	}
	for name, output := range cluster.Outputs {
		ctx.Export(name, output)
	}
	return nil
}
