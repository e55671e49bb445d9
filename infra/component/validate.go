package component

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/definitions/live"
	"warren/internal/engine"
	"warren/internal/progress"
	"warren/internal/tempnode"
	"warren/topology"
	"warren/topology/stackconfig"
)

// newTemplate declares the node template of a host, or returns nil if the host has no node. The template is a
// container that is never started. It is configured like the host's first node, but has no peers, network or
// data, and Pulumi replaces it whenever the settings of that node change. [tempnode.Validate] copies it to
// boot a temporary node, both here and in commands that only know the stack's outputs.
func (h *dockerHost) newTemplate(ctx *pulumi.Context, name string) (*docker.Container, error) {
	i := slices.IndexFunc(h.Topology.Nodes, func(n topology.Node) bool { return n.Host == h.host })
	if i < 0 {
		return nil, nil
	}
	node := h.Topology.Nodes[i]
	node.Type = topology.Disc
	singleNode := *h.Topology
	singleNode.Nodes = []topology.Node{node}
	container := nodeArgs{dockerHost: h, node: node}.baseContainerArgs(&singleNode)
	container.Name = pulumi.String(singleNode.TemplateName())
	container.Entrypoints = pulumi.ToStringArray([]string{"true"}) // Starting the template does nothing.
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
	container.Labels = h.containerLabels(topology.RoleTemplate,
		h.Live.TemplateGeneration(h.Topology, h.host), nil)
	return h.newStoppedContainer(ctx, name, container, func() error {
		h.hasNewSettings.Store(true)
		return nil
	}, h.resourceOpts...)
}

// validate boots a temporary node with the new settings on the host of a.node, unless some node has already
// booted with them. It then validates the definitions. It does this at most once per deployment. A new
// cluster without custom settings needs no validation.
func (a nodeArgs) validate(ctx context.Context, pulumiCtx *pulumi.Context) error {
	c := a.Topology
	hasCustomSettings := len(c.RabbitMQConf) > 0 || len(c.AdvancedConfig) > 0 || len(c.Plugins) > 0 ||
		len(c.PluginFiles) > 0 || len(c.Files) > 0
	isNewCluster := a.group.Action.MayBootstrap.Is(true)
	if isNewCluster && !hasCustomSettings || os.Getenv(topology.SkipValidationVariable) == "1" {
		return nil
	}
	a.validationOnce.Do(func() {
		if err := a.validateSettings(ctx, pulumiCtx); err != nil {
			a.validationErr = a.fail(pulumiCtx, a.template, fmt.Errorf("no node was changed, because a temporary "+
				"node does not work with these settings.\n%s\nCorrect the settings and deploy again. If a node "+
				"needs the network to boot with them, set %s=1",
				stackconfig.AnnotateConfError(c, err.Error()), topology.SkipValidationVariable))
			return
		}
		validator := live.Validator{Engines: engine.Group{a.engine}, Stack: c.QualifiedStack()}
		if err := validator.Validate(ctx, a.itemsToValidate, a.knownDefinitions...); err != nil {
			a.validationErr = a.fail(pulumiCtx, a.template, err)
		}
	})
	return a.validationErr
}

// validateSettings boots a temporary node if the settings are new. The error can quote secret settings.
func (a nodeArgs) validateSettings(ctx context.Context, pulumiCtx *pulumi.Context) error {
	template, err := a.engine.Inspect(ctx, a.Topology.TemplateName())
	if err != nil {
		return err
	}
	if a.Live.SettingsHaveRun(a.Topology, a.host, template.ID) {
		return nil
	}
	_ = pulumiCtx.Log.Info("Testing the new settings on a temporary node before any node is changed.",
		&pulumi.LogArgs{Resource: a.template, Ephemeral: true})
	_, err = tempnode.Validate(ctx, a.engine, template.ID)
	if settingsErr, ok := errors.AsType[*tempnode.SettingsError](err); ok {
		return errors.New("From the end of its log:\n    " + strings.Join(relevantLines(settingsErr.Log), "\n    "))
	}
	return err
}

// validateApplication has RabbitMQ validate the changed definitions during a preview. It leaves that to the
// deployment if the nodes get new settings, such as a plugin, because no container has these yet.
func (d *deployment) validateApplication(ctx context.Context, report progress.Func) error {
	if d.liveDefinitions == nil || d.hasNewSettings.Load() {
		return nil
	}
	validator := live.Validator{
		Engines: d.Engines, Stack: d.Topology.QualifiedStack(),
		OnStart: func() { report.Printf("Validating the definitions on a temporary node.") },
	}
	return d.liveDefinitions.Validate(ctx, validator, d.itemsToValidate, d.knownDefinitions...)
}
