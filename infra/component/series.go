package component

import (
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/topology"
	"warren/topology/stackconfig"
)

// chooseImage returns the RabbitMQ image that the nodes will run. If the settings leave the series open, a
// deployed stack keeps its series, and a new stack on Warren's own images gets the newest one on its engines.
func (d *deployment) chooseImage(ctx *pulumi.Context) string {
	settings := d.args.Settings
	image := topology.ImageFor(settings, d.last.Release())
	if settings.Image != topology.LocalImage || settings.Series != "" || d.last.Deployed {
		return image
	}
	// The following steps of the deployment report invalid settings and engines.
	cluster, err := stackconfig.New(d.args.Name, settings)
	if err != nil {
		return image
	}
	engines, err := d.connect(cluster, d.providerSettings(ctx))
	if err != nil {
		return image
	}
	defer engines.Close()
	return preflight.NewestLocalImage(ctx.Context(), engines)
}

// checkSeriesIsKept returns an error if the cluster would move to a series that the user has not named. That
// could happen if a Go program passes [topology.OfficialImage], which changes with Warren, or if an
// unfinished deployment has left the state and the nodes with different series.
func (d *deployment) checkSeriesIsKept() error {
	settings := d.args.Settings
	mayBeConstant := settings.Image == topology.OfficialImage && !d.args.isParsed
	if settings.Series != "" || !mayBeConstant && !topology.LeavesSeriesOpen(settings.Image) {
		return nil
	}
	releases := []string{d.last.Release()}
	for _, n := range d.Live.Observed.Nodes {
		releases = append(releases, n.Version.Or(""))
	}
	for _, release := range releases {
		if series, isKnown := topology.SeriesOfTag(release); isKnown && series != d.Topology.Series {
			return topology.Problems{{
				Key: "image",
				Description: fmt.Sprintf("is Warren's choice, %s, but the cluster has run RabbitMQ %s, and a change "+
					"of the series cannot be undone", d.Topology.Image, series),
				Remedy: fmt.Sprintf("to stay, set it to %s. To change the series, set warren:series to %q",
					imageToStayOn(settings, release), d.Topology.Series),
			}}
		}
	}
	return nil
}

// imageToStayOn returns the image of a release, from the same source as the image in the settings.
func imageToStayOn(settings topology.Config, release string) string {
	if settings.Image == topology.OfficialImage {
		settings.Image = ""
	}
	return topology.ImageFor(settings, release)
}
