// Command component is somebody else's Pulumi program: a shop that puts Warren's RabbitMQ cluster beside
// resources of its own.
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

// orders is the program of the shop's service.
//
//go:embed orders.escript
var orders string

// Files in the service's container.
const (
	ordersPath    = "/usr/local/bin/orders"
	urlPath       = "/run/amqp-url"
	confirmedPath = "/run/confirmed"
)

func main() { pulumi.Run(shop) }

// definitions are the shop's user and queue.
const definitions = `
users: [{name: shop}]
permissions: [{user: shop, configure: ^orders$, write: .*, read: ^orders$}]
queues: [{name: orders, type: quorum}]
`

// shop declares the shop: the cluster and a service that publishes orders to it.
func shop(ctx *pulumi.Context) error {
	// An example is there to be destroyed. Leave Protect out of a cluster that has messages to lose.
	settings := topology.Config{MemoryLimit: "512MiB", Protect: new(false)}
	own := config.New(ctx, "")
	settings.Image, settings.HAProxyImage = own.Get("image"), own.Get("haproxyImage")
	if err := own.GetObject("ports", &settings.Ports); err != nil {
		return err
	}
	cluster, err := component.NewCluster(ctx, "messages", &component.ClusterArgs{
		Name: "shop-" + ctx.Stack(), Settings: settings, Definitions: definitions,
	})
	if err != nil {
		return err
	}
	service, err := newOrders(ctx, cluster, cmp.Or(settings.Image, topology.OfficialImage))
	if err != nil {
		return err
	}
	ctx.Export("orders", service.Name)
	ctx.Export("amqpUrl", cluster.AMQPURL)
	ctx.Export("managementUrl", cluster.ManagementURL)
	return nil
}

// newOrders declares the service. Its container is on the cluster's network and starts once the cluster is
// formed, because it uses the cluster's URL. `pulumi up` succeeds when the cluster has confirmed the first
// order.
func newOrders(ctx *pulumi.Context, cluster *component.Cluster, reference string) (*docker.Container, error) {
	// The RabbitMQ image has Erlang and RabbitMQ's client. Its plugins are here in the official image, and
	// there in Debian's package.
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
			docker.ContainerUploadArgs{File: pulumi.String(ordersPath), Content: pulumi.String(orders)},
			// A secret goes into a file: the environment of a container is shown by `docker inspect`.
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
		// The provider kills at once what has no grace, whatever it is about to do.
		DestroyGraceSeconds: pulumi.Int(10),
	}, pulumi.DeleteBeforeReplace(true),
		// The provider takes the defaults of the engine for changes.
		pulumi.IgnoreChanges([]string{"logOpts", "ulimits"}))
}
