package component

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/definitions/live"
	"warren/internal/engine"
	"warren/topology"
	"warren/topology/stackconfig"
)

// newTrial declares the trial node of a host, or returns nil if the host has no node. The trial node tests
// new settings before they reach the cluster. Its container is configured like the host's first node, but
// has no peers, network or data. Pulumi replaces the container whenever the settings of that first node
// change. The container is created stopped, and is only started when a real node is about to be replaced.
func (h *dockerHost) newTrial(ctx *pulumi.Context, name string) (*docker.Container, error) {
	i := slices.IndexFunc(h.Topology.Nodes, func(n topology.Node) bool { return n.Host == h.host })
	if i < 0 {
		return nil, nil
	}
	node := h.Topology.Nodes[i]
	node.Type = topology.Disc
	singleNode := *h.Topology
	singleNode.Nodes = []topology.Node{node}
	container := nodeArgs{dockerHost: h, node: node}.baseContainerArgs(&singleNode)
	container.Name = pulumi.String(singleNode.TrialContainerName())
	container.Entrypoints = pulumi.ToStringArray([]string{topology.AgentPath, "trial"})
	container.NetworkMode = pulumi.String("none")
	container.Hosts = docker.ContainerHostArray{
		docker.ContainerHostArgs{Host: pulumi.String(node.Name), Ip: pulumi.String("127.0.0.1")},
	}
	// The tmpfs must allow execution, because plugins are unpacked in the data directory.
	tmpfs := pulumi.StringMap{topology.DataPath: pulumi.String("exec")}
	if singleNode.HasTLS() {
		tmpfs[topology.TLSPath] = pulumi.String("rw")
		container.Uploads = append(container.Uploads.(docker.ContainerUploadArray),
			h.TLS.tlsFiles(&singleNode, node)...)
	}
	container.Tmpfs = tmpfs
	container.Labels = h.containerLabels(topology.RoleTrial,
		h.Live.TrialGeneration(h.Topology, h.host), nil)
	return h.newStoppedContainer(ctx, name, container, nil, h.resourceOpts...)
}

// runTrial boots the trial node on the host of a.node, unless some node has already booted with the same
// settings. It then validates the definitions on a temporary node. It does this at most once per
// deployment. A new cluster without custom settings needs no trial.
func (a nodeArgs) runTrial(ctx context.Context, pulumiCtx *pulumi.Context) error {
	c := a.Topology
	hasCustomSettings := len(c.RabbitMQConf) > 0 || len(c.AdvancedConfig) > 0 || len(c.Plugins) > 0 ||
		len(c.PluginFiles) > 0 || len(c.Files) > 0
	isNewCluster := a.group.Action.MayBootstrap.Is(true)
	if isNewCluster && !hasCustomSettings || os.Getenv(topology.SkipTrialVariable) == "1" {
		return nil
	}
	a.trialOnce.Do(func() {
		trialContainer, err := a.engine.Inspect(ctx, c.TrialContainerName())
		if err == nil && !a.Live.SettingsHaveRun(c, a.host, trialContainer.ID) {
			_ = pulumiCtx.Log.Info("testing the new settings on a trial node before any node is changed",
				&pulumi.LogArgs{Resource: a.trial, Ephemeral: true})
			err = runToCompletion(ctx, a.engine, c.TrialContainerName())
		}
		if err != nil {
			a.trialErr = a.fail(pulumiCtx, a.trial, fmt.Errorf("no node was changed, because a trial node does not "+
				"work with these settings.\n%s\nCorrect the settings and deploy again. If a node needs the network to "+
				"boot with them, set %s=1", stackconfig.AnnotateConfError(c, err.Error()), topology.SkipTrialVariable))
			return
		}
		validator := live.Trial{Engines: engine.Group{a.engine}, Stack: c.Stack}
		if err := validator.Validate(ctx, a.trialItems, a.trialContext...); err != nil {
			a.trialErr = a.fail(pulumiCtx, a.trial, err)
		}
	})
	return a.trialErr
}
