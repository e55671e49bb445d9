package component

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/topology"
)

// newImage declares the image of the containers with a role, and returns its ID. The image is pulled if the
// engine does not have it, and kept when the stack is destroyed.
//
// The state keeps the ID that the reference had when it was first deployed. A tag that has moved since then,
// perhaps for another stack, is reported, and is followed only if topology.UpgradeVariable says so.
func (at *dockerHost) newImage(
	ctx *pulumi.Context, name, reference, role string, opts ...pulumi.ResourceOption,
) (pulumi.StringInput, error) {
	opts = slices.Clip(opts)
	remote := &docker.RemoteImageArgs{Name: pulumi.String(reference), KeepLocally: pulumi.Bool(true)}
	renew := pulumi.IgnoreChanges([]string{"triggers"})
	if renewal := at.Found.ImageRenewal(at.host, reference); renewal != "" {
		remote.Triggers, renew = pulumi.StringMap{"renewed": pulumi.String(renewal)}, pulumi.Composite()
	}
	image, err := docker.NewRemoteImage(ctx, name, remote, append(opts, renew)...)
	if err != nil {
		return nil, err
	}
	var tagged pulumi.StringInput = image.ImageId
	if id := at.Found.Image(at.host, reference); id != "" {
		tagged = pulumi.String(id)
	}
	follow := pulumi.IgnoreChanges([]string{"input"})
	if os.Getenv(topology.UpgradeVariable) == "1" {
		follow = pulumi.ReplaceOnChanges([]string{"input"})
	}
	pin, err := pulumi.NewStash(ctx, pinName(name, reference), &pulumi.StashArgs{Input: tagged},
		append(opts, follow, pulumi.DependsOn([]pulumi.Resource{image}))...)
	if err != nil {
		return nil, err
	}
	return pulumi.All(pin.Output, tagged).ApplyT(func(ids []any) (string, error) {
		pinned, _ := ids[0].(string)
		if at.unreachable {
			return pinned, nil
		}
		news, err := at.compareImages(ctx.Context(), reference, role, pinned, ids[1].(string))
		if err != nil {
			return "", at.fail(ctx, image, err)
		}
		if news != "" {
			err = ctx.Log.Warn(news, &pulumi.LogArgs{Resource: image})
		}
		return pinned, err
	}).(pulumi.StringOutput), nil
}

// pinName returns the name of the stash that keeps the ID of an image.
func pinName(image, reference string) string { return image + "@" + reference }

// nodeImageName returns the name of the resource that is the RabbitMQ image of a host.
func (d *deployment) nodeImageName(host string) string { return d.name(onHost("rabbitmq-image", host)) }

// pinnedImages returns the IDs that the state keeps for the nodes' image reference, by host.
func (d *deployment) pinnedImages(ctx *pulumi.Context) (map[string]string, error) {
	hosts := map[string]string{}
	for _, host := range d.Topology.HostNames() {
		hosts[pinName(d.nodeImageName(host), d.Topology.Image)] = host
	}
	stashes, err := preflight.ReadStashes(ctx, func(name string) bool {
		_, isPin := hosts[name]
		return isPin
	})
	if err != nil {
		return nil, err
	}
	pinned := map[string]string{}
	for name, id := range stashes {
		pinned[hosts[name]] = id
	}
	return pinned, nil
}

// compareImages says how the image that is deployed, pinned, differs from the one that has its tag, or from
// the one that containers of its role have. It fails if the image is gone.
func (at *dockerHost) compareImages(
	ctx context.Context, reference, role, pinned, tagged string,
) (string, error) {
	upgrade := fmt.Sprintf("`warren up --stack %s --upgrade`, or `%s=1 pulumi up`", at.Topology.Stack,
		topology.UpgradeVariable)
	if pinned != tagged {
		now := at.engine.DescribeImage(ctx, tagged)
		if _, err := at.engine.ImageInspect(ctx, pinned); err != nil {
			return "", fmt.Errorf("the engine%s does not have the image that the stack was deployed with (%w). %s is "+
				"now %s. Load the old one again, or take that one by %s", preflight.OnHost(at.host), err, reference, now,
				upgrade)
		}
		return fmt.Sprintf("%s%s is now %s. The stack stays at %s. To upgrade, run %s", reference,
			preflight.OnHost(at.host), now, at.engine.DescribeImage(ctx, pinned), upgrade), nil
	}
	host, running := at.Found.ImageOf(role, at.host)
	if running == "" || running == pinned {
		return "", nil
	}
	text := fmt.Sprintf("upgrade%s: from %s to %s, which is %s", preflight.OnHost(at.host),
		at.Engine.On(host).DescribeImage(ctx, running), reference, at.engine.DescribeImage(ctx, pinned))
	series, _ := topology.ParseSeries(at.Found.Last.Series)
	if role == topology.RoleNode && series.HasBackups() {
		text += fmt.Sprintf(". The only way back is a backup from before. To take one, answer no, and run "+
			"`warren backup before-upgrade.warren --stack %s`", at.Topology.Stack)
	}
	return text, nil
}
