package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/progress"
	"warren/topology"
)

// PullImages pulls the missing images on all engines concurrently, and reports progress every few seconds.
// The error is an *Error, with a problem for each image that an engine cannot pull, and for each engine
// that Warren does not support.
func PullImages(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, report progress.Func,
) error {
	// Neither of the following steps returns an error. They return a list of problems for each host.
	problems, _ := parallel.Map(docker, func(host *engine.Client) ([]string, error) {
		if problem := unsupportedEngine(ctx, host); problem != "" {
			return []string{problem}, nil
		}
		return nil, nil
	})
	if unsupported := mergeProblems(docker, problems); len(unsupported) > 0 {
		return &Error{unsupported}
	}

	problems, _ = parallel.Map(docker, func(host *engine.Client) ([]string, error) {
		return pullOnHost(ctx, host, cluster, report), nil
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	pullProblems := mergeProblems(docker, problems)
	if len(pullProblems) == 0 {
		return nil
	}
	// Also run the checks that need no image, so that further problems are reported at once. The checks that
	// need an image run in the next attempt.
	machines, _, _ := inspectHosts(ctx, docker)
	otherProblems, _, _ := machineProblems(ctx, machines, cluster, &LiveState{})
	return &Error{append(pullProblems, otherProblems...)}
}

func pullOnHost(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, report progress.Func,
) (problems []string) {
	for _, image := range imagesOn(cluster, docker.Host) {
		err := docker.Pull(ctx, image.reference, report)
		switch {
		case err == nil:
		case topology.IsOwnImage(image.reference): // No registry has an image of this name.
			if err := tagOfficialImage(ctx, docker, cluster, image.reference, report); err != nil {
				problems = append(problems, err.Error())
			}
		default:
			problems = append(problems, fmt.Sprintf("%s: %v%s", image.setting, err, localImageAdvice(image)))
		}
	}
	return problems
}

// NewestLocalImage returns the newest of Warren's RabbitMQ images that the engines have; see
// [topology.NewestLocalImage]. An engine that does not respond is ignored.
func NewestLocalImage(ctx context.Context, docker engine.Group) string {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	return topology.NewestLocalImage(func(image string) bool {
		isMissing, _ := parallel.Map(docker, func(host *engine.Client) (bool, error) {
			_, err := host.ImageInspect(ctx, image)
			return cerrdefs.IsNotFound(err), nil
		})
		return !slices.Contains(isMissing, true)
	})
}

// localImageAdvice returns a line that names the substitute for one of the default images, and an empty
// string for any other image.
func localImageAdvice(image configuredImage) string {
	local, isDefault := map[string]string{
		topology.OfficialImage:             topology.LocalImage,
		topology.OfficialHAProxyImage:      topology.LocalHAProxyImage,
		topology.OfficialPrometheusImage:   topology.LocalPrometheusImage,
		topology.OfficialAlertmanagerImage: topology.LocalAlertmanagerImage,
	}[image.reference]
	if !isDefault {
		return ""
	}
	return fmt.Sprintf("\n    For a new stack without a registry, set %s to %s", image.setting, local)
}

// tagOfficialImage provides one of Warren's own images in the way that images/build tries first: it pulls
// the equivalent official image, and tags it. If that is not possible, the error says how to build the image.
func tagOfficialImage(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, image string, report progress.Func,
) error {
	missing := fmt.Sprintf("the image %s is missing: run `make images STACK=%s` in a clone of Warren, or "+
		"run `warren images --stack %[2]s`", image, cluster.QualifiedStack())
	official := topology.OfficialEquivalent(image)
	// Hosts get copies of one image. Otherwise, a new host could run the official image next to hosts with a
	// local build, which has another version of Erlang.
	if official == "" || cluster.HasHosts() {
		return errors.New(missing)
	}
	if err := docker.Pull(ctx, official, report); err != nil {
		return fmt.Errorf("%s. These commands also work without a registry.\n    The official image was tried "+
			"first, but %w", missing, err)
	}
	if _, err := docker.ImageTag(ctx, client.ImageTagOptions{Source: official, Target: image}); err != nil {
		return fmt.Errorf("tagging the image %s as %s: %w", official, image, err)
	}
	return nil
}

// mergeProblems combines the problems of all hosts into one list. A problem that several hosts share is
// listed once, preceded by the names of those hosts. In a stack without hosts, the only engine has an empty
// host name, and the problems get no prefix.
func mergeProblems(docker engine.Group, byHost [][]string) []string {
	var distinct []string
	hostsByProblem := map[string][]string{}
	for i, problems := range byHost {
		for _, problem := range problems {
			if len(hostsByProblem[problem]) == 0 {
				distinct = append(distinct, problem)
			}
			hostsByProblem[problem] = append(hostsByProblem[problem], docker[i].Host)
		}
	}
	for i, problem := range distinct {
		if names := hostsByProblem[problem]; names[0] != "" {
			distinct[i] = "host " + strings.Join(names, ", host ") + ": " + problem
		}
	}
	return distinct
}

// unsupportedEngine returns a problem if the engine is Podman or rootless Docker, and otherwise an empty
// string. If the engine does not respond, the next request to it reports that.
func unsupportedEngine(ctx context.Context, docker *engine.Client) string {
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	version, err := docker.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil {
		return ""
	}
	for _, component := range version.Components {
		if strings.HasPrefix(component.Name, "Podman") {
			return fmt.Sprintf("the engine at %s is Podman %s, which Warren does not support: use Docker Engine",
				docker.DaemonHost(), component.Version)
		}
		if component.Name == "rootlesskit" {
			return fmt.Sprintf("the engine at %s is rootless Docker, which Warren does not support: use an engine "+
				"that runs as root. Warren itself only needs access to its socket", docker.DaemonHost())
		}
	}
	return ""
}

// configuredImage is an image reference together with the setting that selects it. The setting is empty if
// the image cannot be configured.
type configuredImage struct{ setting, reference string }

// imagesOn returns the images that a host needs.
func imagesOn(cluster *topology.Cluster, host string) []configuredImage {
	images := []configuredImage{{"warren:image", cluster.Image}}
	if slices.Contains(cluster.LoadBalancerHosts, host) {
		images = append(images, configuredImage{"warren:haproxyImage", cluster.HAProxyImage})
		if cluster.VirtualAddress != "" {
			images = append(images, configuredImage{"", topology.KeepalivedImage})
		}
	}
	if monitor, found := cluster.MonitorOn(host); found {
		m := cluster.Monitoring
		images = append(images, configuredImage{"prometheusImage of warren:monitoring", m.PrometheusImage},
			configuredImage{"alertmanagerImage of warren:monitoring", m.AlertmanagerImage})
		if monitor.HasGrafana() {
			images = append(images, configuredImage{"grafanaImage of warren:monitoring", m.GrafanaImage})
		}
	}
	return images
}
