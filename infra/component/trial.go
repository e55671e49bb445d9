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

// newTrial declares the trial of a host: a container like that of its first node, but alone, without a
// network and without data. It is nil if the host has no node. Pulumi replaces it whenever that node's
// settings change, and it is not started before a node is about to be.
func (at *dockerHost) newTrial(ctx *pulumi.Context, name string) (*docker.Container, error) {
	i := slices.IndexFunc(at.Topology.Nodes, func(n topology.Node) bool { return n.Host == at.host })
	if i < 0 {
		return nil, nil
	}
	alone, node := *at.Topology, at.Topology.Nodes[i]
	node.Type = topology.Disc
	alone.Nodes = []topology.Node{node}
	container := nodeArgs{dockerHost: at, node: node}.container(&alone)
	container.Name = pulumi.String(alone.TrialContainerName())
	container.Entrypoints = pulumi.ToStringArray([]string{topology.AgentPath, "trial"})
	container.NetworkMode = pulumi.String("none")
	container.Hosts = docker.ContainerHostArray{
		docker.ContainerHostArgs{Host: pulumi.String(node.Name), Ip: pulumi.String("127.0.0.1")},
	}
	tmpfs := pulumi.StringMap{topology.DataPath: pulumi.String("exec")} // plugins are unpacked there
	if alone.HasTLS() {
		tmpfs[topology.TLSPath] = pulumi.String("rw")
		container.Uploads = append(container.Uploads.(docker.ContainerUploadArray),
			at.TLS.tlsFiles(&alone, node)...)
	}
	container.Tmpfs = tmpfs
	container.Labels = at.containerLabels(topology.RoleTrial,
		at.Found.TrialGeneration(at.Topology, at.host), nil)
	return at.newStoppedContainer(ctx, name, container, nil, at.resource...)
}

// try runs the trial of the node's host, unless its settings have run before, and lets it judge the
// definitions. Once is enough for a deployment. A new cluster without settings of the operator's needs none.
func (a nodeArgs) try(ctx context.Context, program *pulumi.Context) error {
	c := a.Topology
	own := len(c.RabbitMQConf)+len(c.AdvancedConfig)+len(c.Plugins)+len(c.PluginFiles)+len(c.Files) > 0
	if !own && a.group.Action.MayFound.Is(true) || os.Getenv(topology.SkipTrialVariable) == "1" {
		return nil
	}
	a.tried.Do(func() {
		trial, err := a.engine.Inspect(ctx, c.TrialContainerName())
		if err == nil && !a.Found.HasRun(c, a.host, trial.ID) {
			_ = program.Log.Info("booting the new settings once, before any node gets them",
				&pulumi.LogArgs{Resource: a.trial, Ephemeral: true})
			err = runToEnd(ctx, a.engine, c.TrialContainerName())
		}
		if err != nil {
			a.trialErr = a.fail(program, a.trial, fmt.Errorf("no node was changed, because one does not "+
				"work with these settings.\n%s\nCorrect them, and deploy again. If a node needs the network to boot "+
				"with them, set %s=1", stackconfig.Blame(c, err.Error()), topology.SkipTrialVariable))
			return
		}
		judge := live.Trial{Engines: engine.Group{a.engine}, Stack: c.Stack}
		if err := judge.Judge(ctx, a.untried, a.known...); err != nil {
			a.trialErr = a.fail(program, a.trial, err)
		}
	})
	return a.trialErr
}
