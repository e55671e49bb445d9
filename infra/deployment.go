package main

import (
	"errors"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/definitions"
	"warren/infra/agentbinary"
	"warren/infra/component"
	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/topology"
	"warren/topology/stackconfig"
)

// deployment is one run of the program. Each step adds what it finds out.
type deployment struct {
	settings settings
	connect  connector
	build    builder

	// What the configuration says.
	configuration
	app *definitions.Application

	// What is there.
	last        preflight.LastDeployment
	docker      engine.Group
	unreachable []string
	live        *preflight.LiveState

	// What the stack's state keeps, and what follows from it.
	identity identity
	users    map[string]topology.UserOutput

	// What the containers get.
	agents    map[string]*agentbinary.Binary
	tls       *component.TLSArgs
	authority string

	// What is declared.
	declared *component.Cluster
}

// read reads the configuration and the files that it names.
func (d *deployment) read(ctx *pulumi.Context) (err error) {
	if d.last, err = preflight.ReadLastDeployment(ctx); err != nil {
		return err
	}
	d.last.Known = true // this program has outputs once it was deployed
	if d.configuration, err = d.settings.resolve(ctx.Stack()); err != nil {
		return err
	}
	project, err := projectFolder(ctx.RootDirectory())
	if err != nil {
		return err
	}
	d.app, err = readApplication(project, d.cluster)
	if err := joinMistakes(err, readPlugins(project, d.cluster)); err != nil {
		return err
	}
	for _, warning := range stackconfig.Warnings(d.cluster) {
		if err := ctx.Log.Warn(warning, nil); err != nil {
			return err
		}
	}
	return nil
}

// observe asks the engines what is there of the stack.
func (d *deployment) observe(ctx *pulumi.Context) error {
	docker, err := d.connect(d.cluster, d.settings.docker)
	if err != nil {
		return err
	}
	d.docker, d.unreachable, err = preflight.Reachable(ctx.Context(), docker, d.cluster, d.last)
	if err != nil {
		return err
	}
	if err := preflight.CheckHostChanges(ctx.Context(), d.cluster, d.last, preflight.EngineID); err != nil {
		return err
	}
	for _, host := range d.unreachable {
		if err := ctx.Log.Warn(fmt.Sprintf("host %s does not answer: nothing on it is changed, and no node is "+
			"added or removed. Run `pulumi up` again when it is back", host), nil); err != nil {
			return err
		}
	}
	d.live, err = preflight.Observe(ctx.Context(), d.docker, d.cluster, d.last, d.unreachable...)
	return err
}

// check learns the stack's identity, and finds what would make the deployment fail halfway.
func (d *deployment) check(ctx *pulumi.Context) (err error) {
	if d.identity, err = identify(ctx, d.configured); err != nil {
		return err
	}
	desired := preflight.Desired(d.cluster, d.identity.secrets.ErlangCookie, d.identity.owner)
	if err := errors.Join(preflight.Check(ctx.Context(), d.docker, d.cluster, d.live, desired),
		preflight.CheckReceivers(ctx.Context(), d.docker, d.cluster, d.receivers)); err != nil {
		return err
	}
	d.users, err = d.settings.users(d.cluster, d.identity.secrets, d.app)
	return err
}

// prepare makes certificates and agents, and ends the reconcile job of an interrupted deployment.
func (d *deployment) prepare(ctx *pulumi.Context) (err error) {
	if d.tls, d.authority, err = certificates(ctx, d.cluster, d.own, now()); err != nil {
		return err
	}
	if d.agents, err = buildAgents(ctx.Context(), d.docker, d.unreachable, d.build); err != nil {
		return err
	}
	if ctx.DryRun() || len(d.unreachable) > 0 {
		return nil
	}
	return d.live.CancelReconcile(ctx.Context(), d.docker)
}

// declare declares the cluster's resources.
func (d *deployment) declare(ctx *pulumi.Context) (err error) {
	var receivers pulumi.StringInput
	if d.receivers != "" {
		receivers = pulumi.String(d.receivers)
	}
	d.declared, err = component.NewCluster(ctx, d.cluster.Stack, &component.ClusterArgs{
		Topology: d.cluster,
		Secrets: &component.SecretsArgs{
			AdminPassword: pulumi.String(d.identity.secrets.AdminPassword),
			StatsPassword: pulumi.String(d.identity.secrets.StatsPassword),
			ErlangCookie:  pulumi.String(d.identity.secrets.ErlangCookie),
		},
		TLS:            d.tls,
		AlertReceivers: receivers,
		Owner:          pulumi.String(d.identity.owner),
		Engine:         d.docker,
		PlainNames:     true,
		Found:          d.live,
		Agents:         d.agents,
	}, pulumi.DependsOn(d.identity.resources))
	return err
}

// export sets the stack's outputs. They follow from the configuration alone, so that they say where things
// are also when the deployment fails halfway. If nodes or hosts leave, or nodes move, they wait for the
// reconcile job. It may still refuse that, and then the old outputs are right. They also tell the next
// deployment where things are that this one has not got to.
func (d *deployment) export(ctx *pulumi.Context) error {
	all := d.cluster.Outputs(d.identity.secrets)
	all.Owner, all.Users, all.CACertificate = d.identity.owner, d.users, d.authority
	if len(all.Hosts) == 0 {
		all.Engine = d.settings.docker("host")
	}
	if user := firstUser(d.cluster, d.app); user != "" {
		all = all.AsUser(user)
	}
	outputs, err := stackOutputs(all)
	if err != nil {
		return err
	}
	waits := d.last.RemovesOrMoves(d.cluster)
	for name, value := range outputs {
		if waits {
			value = pulumi.All(value, d.declared.Formed).ApplyT(func(both []any) any { return both[0] })
		}
		ctx.Export(name, value)
	}
	return nil
}
