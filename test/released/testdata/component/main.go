// Command component is an example of a Pulumi program that uses Warren as a library. It deploys a RabbitMQ
// cluster together with a shop's own resources.
package main

import (
	"cmp"
	_ "embed"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/config"

	"warren/infra/component"
	"warren/topology"
)

// ordersScript is the Erlang script that the shop's service runs.
//
//go:embed orders.escript
var ordersScript string

// These are the paths of files in the service's container.
const (
	// ordersPath is the location of ordersScript.
	ordersPath = "/usr/local/bin/orders"
	// urlPath contains the cluster's AMQP URL.
	urlPath = "/run/amqp-url"
	// confirmedPath is created when the cluster has confirmed the first order. The health check tests for it.
	confirmedPath = "/run/confirmed"
)

func main() { pulumi.Run(shop) }

// definitions declares the shop's RabbitMQ user and queue.
const definitions = `
users: [{name: shop}]
permissions: [{user: shop, configure: ^orders$, write: .*, read: ^orders$}]
queues: [{name: orders, type: quorum}]
`

// shop declares a cluster and a service that publishes orders to it.
func shop(ctx *pulumi.Context) error {
	// Protection is off so that the example is easy to destroy. Omit Protect for a cluster whose messages
	// matter.
	settings := topology.Config{MemoryLimit: "512MiB", Protect: new(false)}
	stackConfig := config.New(ctx, "")
	settings.Image = stackConfig.Get("image")
	settings.HAProxyImage = stackConfig.Get("haproxyImage")
	if err := stackConfig.GetObject("ports", &settings.Ports); err != nil {
		return err
	}
	cluster, err := component.NewCluster(ctx, "messages", &component.ClusterArgs{
		Name: "shop-" + ctx.Stack(), Settings: settings, Definitions: definitions,
	})
	if err != nil {
		return err
	}
	service, err := newOrdersService(ctx, cluster, cmp.Or(settings.Image, topology.OfficialImage))
	if err != nil {
		return err
	}
	ctx.Export("orders", service.Name)
	ctx.Export("amqpUrl", cluster.AMQPURL)
	ctx.Export("managementUrl", cluster.ManagementURL)
	return nil
}

// newOrdersService declares the service that publishes orders. reference is the name of the RabbitMQ image
// that the service runs in. The service's container is attached to the cluster's network. Because the
// container uses the cluster's URL, it only starts once the cluster is ready. `pulumi up` succeeds when the
// cluster has confirmed the first order.
func newOrdersService(
	ctx *pulumi.Context, cluster *component.Cluster, reference string,
) (*docker.Container, error) {
	// The RabbitMQ image includes Erlang and RabbitMQ's Erlang client. The first path is the location of the
	// client in the official image, and the second is its location in Debian's package.
	const libraries = "ERL_LIBS=/opt/rabbitmq/plugins:$(echo /usr/lib/rabbitmq/lib/rabbitmq_server-*/plugins)"
	image, err := docker.NewRemoteImage(ctx, "orders-image", &docker.RemoteImageArgs{
		Name:        pulumi.String(reference),
		KeepLocally: pulumi.Bool(true),
	})
	if err != nil {
		return nil, err
	}
	return docker.NewContainer(ctx, "orders", &docker.ContainerArgs{
		Name:  pulumi.String("shop-" + ctx.Stack() + "-orders"),
		Image: image.ImageId,
		Entrypoints: pulumi.ToStringArray([]string{
			"sh", "-c", libraries + " exec escript " + ordersPath + " " + urlPath + " " + confirmedPath,
		}),
		Uploads: docker.ContainerUploadArray{
			docker.ContainerUploadArgs{File: pulumi.String(ordersPath), Content: pulumi.String(ordersScript)},
			// Pass secrets in files, because `docker inspect` shows a container's environment.
			docker.ContainerUploadArgs{
				File:        pulumi.String(urlPath),
				Content:     cluster.InternalAMQPURL.ToStringPtrOutput(),
				Permissions: pulumi.String("0400"),
			},
		},
		NetworksAdvanced: docker.ContainerNetworksAdvancedArray{
			docker.ContainerNetworksAdvancedArgs{Name: cluster.Network.Name},
		},
		Healthcheck: &docker.ContainerHealthcheckArgs{
			Tests:    pulumi.ToStringArray([]string{"CMD", "test", "-e", confirmedPath}),
			Interval: pulumi.String("1s"),
		},
		Wait:        pulumi.Bool(true),
		WaitTimeout: pulumi.Int(120),
		Restart:     pulumi.String("unless-stopped"),
		// Without a grace period, the provider kills the container immediately.
		DestroyGraceSeconds: pulumi.Int(10),
	}, pulumi.DeleteBeforeReplace(true),
		// The provider mistakes the engine's default values for changes.
		pulumi.IgnoreChanges([]string{"logOpts", "ulimits"}))
}
