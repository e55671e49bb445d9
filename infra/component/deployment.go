package component

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/definitions"
	"warren/infra/agentbinary"
	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/release"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// deployment is one run of NewCluster. Each step adds what it finds out.
type deployment struct {
	// component is the name of the component, and cluster what it is.
	component string
	cluster   *Cluster
	args      ClusterArgs
	opts      []pulumi.ResourceOption
	// connect, agent and testImage are engine.ConnectAll, agentbinary.Get and tempnode.SelfTest, except
	// in tests.
	connect   func(cluster *topology.Cluster, setting func(name string) string) (engine.Group, error)
	agent     func(ctx context.Context, dir, machine string) (agentbinary.Binary, error)
	testImage preflight.ImageTester

	// What the arguments say.
	Topology *topology.Cluster
	app      *definitions.Application
	// ruleFiles are the contents of the operator's Prometheus rule files.
	ruleFiles []string

	// What is there. Engine has the engines that answer, and engineAddress is that of the only one, if it is
	// not left to the environment.
	Engine        engine.Group
	engineAddress string
	Found         *preflight.LiveState

	// What the checks have found out.
	report   preflight.Report
	selfTest topology.SelfTest

	// What the state keeps, in the resources kept, and what follows from it. Owner identifies the state, in the
	// labels of everything that the cluster consists of.
	Owner   string
	Secrets topology.Secrets
	TLS     certificates
	kept    []pulumi.Resource
	outputs topology.Outputs
	// irreplaceable is the option that refuses to replace these resources, and the component with its outputs.
	irreplaceable pulumi.ResourceOption

	// What the containers get. Agents are by the name of the host.
	Agents                                           map[string]agentbinary.Binary
	bootDefinitions, administrator, alertmanagerConf string

	// changes are those of the application's definitions, for people.
	changes []string
	// untried are the definitions that the trial judges before a node is changed. They refer to known ones.
	untried []definitions.Item
	known   []*definitions.Application
	// prune reports that removals are among them.
	prune bool
	// reconciled has a value when the cluster consists of its nodes, and serves.
	reconciled pulumi.IDOutput

	// waiting ends when the deployment has failed.
	waiting     context.Context
	stopWaiting context.CancelFunc
	// tried runs the only trial, which ends with trialErr.
	tried    sync.Once
	trialErr error
}

// run declares the cluster. All that can be known to be wrong is reported before anything is changed.
func (d *deployment) run(ctx *pulumi.Context) (*Cluster, error) {
	for _, step := range []func(*pulumi.Context) error{
		d.read, d.observe, d.register, d.identify, d.check, d.prepare, d.declare, d.export,
	} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	return d.cluster, nil
}

// register declares the component itself.
func (d *deployment) register(ctx *pulumi.Context) (err error) {
	// The outputs can't tell whether there was a deployment: a first one that was killed has left none.
	d.irreplaceable, err = beforeCreate(ctx, "keep-"+d.name("secrets"), func(urn pulumi.URN) error {
		kept, err := preflight.InState(ctx, urn)
		if kept {
			return errIrreplaceable("the stack's identity")
		}
		return err
	})
	if err != nil {
		return err
	}
	d.cluster = &Cluster{}
	d.waiting, d.stopWaiting = context.WithCancel(ctx.Context())
	return ctx.RegisterComponentResource(topology.ClusterType, d.component, d.cluster,
		append(slices.Clip(d.opts), d.irreplaceable)...)
}

// name returns that of the resource which is a part of the cluster.
func (d *deployment) name(part string) string {
	if d.args.PlainNames {
		return part
	}
	return d.component + "-" + part
}

// read reads the arguments and the files that they name.
func (d *deployment) read(ctx *pulumi.Context) (err error) {
	d.args.Name = cmp.Or(d.args.Name, fmt.Sprintf("%s-%s-%s", ctx.Project(), ctx.Stack(), d.component))
	if d.Topology, err = d.args.resolve(time.Now()); err != nil {
		return err
	}
	root := ctx.RootDirectory()
	if root == "" { // which plugins and older language hosts are not told
		root, _ = project.Find(".") // without one, paths begin at the working directory
	}
	d.app, err = readApplication(root, d.Topology, d.args.Definitions)
	var rulesErr error
	d.ruleFiles, rulesErr = readRuleFiles(root, d.Topology)
	if err := joinMistakes(err, readPlugins(root, d.Topology), rulesErr); err != nil {
		return err
	}
	if err := checkPasswords(d.args.UserPasswords, d.app); err != nil {
		return err
	}
	for _, warning := range stackconfig.Warnings(d.Topology) {
		err = errors.Join(err, ctx.Log.Warn(warning, nil))
	}
	return err
}

// observe asks the state and the engines what is there of the cluster.
func (d *deployment) observe(ctx *pulumi.Context) error {
	cluster := d.Topology
	last, err := preflight.ReadLastDeployment(ctx, cluster.Stack)
	if err := cmp.Or(err, release.Check(cluster.Stack, last.Version)); err != nil {
		return err
	}
	provider := func(setting string) string {
		value, _ := ctx.GetConfig("docker:" + setting)
		if setting == "host" {
			return cmp.Or(d.args.Engine, value)
		}
		return value
	}
	all, err := d.connect(cluster, provider)
	if err != nil {
		return err
	}
	if !cluster.HasHosts() {
		d.engineAddress = provider("host")
	}
	var unreachable []string
	if d.Engine, unreachable, err = preflight.Reachable(ctx.Context(), all, cluster, last); err != nil {
		return err
	}
	if err := preflight.CheckHostChanges(ctx.Context(), cluster, last, preflight.EngineID); err != nil {
		return err
	}
	for _, host := range unreachable {
		if err := ctx.Log.Warn(fmt.Sprintf("host %s does not answer: nothing on it is changed, and no node is "+
			"added or removed. Deploy again when it is back", host), nil); err != nil {
			return err
		}
	}
	if err := preflight.PullImages(ctx.Context(), d.Engine, cluster, showProgress(ctx)); err != nil {
		return err
	}
	d.Found, err = preflight.Observe(ctx.Context(), d.Engine, cluster, last, unreachable...)
	return err
}

// showProgress returns a function that shows a sentence in Pulumi's display until the next one replaces it.
func showProgress(ctx *pulumi.Context) func(text string) {
	return func(text string) {
		_ = ctx.Log.Info(text, &pulumi.LogArgs{Ephemeral: true}) // The deployment does not depend on it.
	}
}

// runChecks checks the machines and tests the image at the same time. It logs a warning for each check that
// could not run, and for each feature that does not work with the image.
func (d *deployment) runChecks(ctx *pulumi.Context) error {
	pinned, err := d.pinnedImages(ctx)
	if err != nil {
		return err
	}
	var selfTestErr error
	var testing sync.WaitGroup
	testing.Go(func() {
		d.selfTest, selfTestErr = d.Found.TestImage(ctx.Context(), preflight.ImageTest{
			Engines: d.Engine, Cluster: d.Topology, Pinned: pinned, Test: d.testImage, Progress: showProgress(ctx),
		})
	})
	desired := preflight.Desired(d.Topology, d.Secrets.ErlangCookie, d.Owner)
	report, checkErr := preflight.Check(ctx.Context(), d.Engine, d.Topology, d.Found, desired)
	receiversErr := report.CheckReceivers(ctx.Context(), d.Engine, d.Topology, d.args.AlertReceivers)
	rulesErr := report.CheckRuleFiles(ctx.Context(), d.Engine, d.Topology, d.ruleFiles)
	d.report = report
	testing.Wait()

	warnings := slices.Concat(report.NotRun, report.Warnings)
	if selfTestErr == nil {
		if !d.selfTest.HasRun() {
			warnings = append(warnings, fmt.Sprintf("the image %s was not tested, and its version of Erlang/OTP "+
				"was not checked, because %s is set", d.Topology.Image, topology.SkipTrialVariable))
		}
		for _, failure := range d.selfTest.Failures {
			warnings = append(warnings, failure.Error())
		}
	}
	for _, warning := range warnings {
		if err := ctx.Log.Warn(warning, nil); err != nil {
			return err
		}
	}
	return errors.Join(checkErr, joinMistakes(receiversErr, rulesErr), selfTestErr)
}

// check finds what would make the deployment fail halfway.
func (d *deployment) check(ctx *pulumi.Context) error {
	if err := preflight.CheckName(ctx.Context(), d.Engine, d.Topology, d.Owner); err != nil {
		return err
	}
	if err := d.runChecks(ctx); err != nil {
		return err
	}
	if err := d.certify(ctx, time.Now()); err != nil {
		return err
	}
	d.outputs = d.Topology.Outputs(d.Secrets)
	d.outputs.Version, d.outputs.Owner, d.outputs.Engine = release.Version, d.Owner, d.engineAddress
	d.outputs.SelfTest = d.selfTest
	for i, node := range d.outputs.Nodes {
		data := d.Found.DataDirectoryOf(node)
		d.outputs.Nodes[i].DataToken, d.outputs.Nodes[i].DataOnOwnDisk = data.Token, data.OwnDisk
	}
	d.outputs.Users = logins(d.Topology, d.Secrets, d.app, d.args.UserPasswords)
	d.outputs.CACertificate, d.outputs.InlineDefinitions = d.TLS.Authority, d.args.Definitions != ""
	return d.planApplication(ctx)
}

// prepare makes the containers' files, and ends the reconcile job of an interrupted deployment.
func (d *deployment) prepare(ctx *pulumi.Context) error {
	var errs [4]error
	d.bootDefinitions, errs[0] = render.Definitions(d.Secrets)
	d.administrator, errs[1] = render.Administrator(d.Topology, d.Secrets)
	if d.args.AlertReceivers != "" {
		d.alertmanagerConf, errs[2] = monitoring.AlertmanagerConf(d.args.AlertReceivers)
	}
	d.Agents, errs[3] = d.agents(ctx.Context())
	if err := errors.Join(errs[:]...); err != nil || ctx.DryRun() || len(d.Found.Unreachable) > 0 {
		return err
	}
	return d.Found.CancelReconcile(ctx.Context(), d.Engine)
}

// agents returns the agent for each host. Nothing changes on hosts that are unreachable, so any does for
// them.
func (d *deployment) agents(ctx context.Context) (map[string]agentbinary.Binary, error) {
	byHost, byMachine := map[string]agentbinary.Binary{}, map[string]agentbinary.Binary{}
	for _, host := range d.Topology.HostNames() {
		info, err := d.Engine.On(host).Info(ctx)
		if err != nil {
			return nil, fmt.Errorf("ask the engine for its architecture: %w", err)
		}
		if _, known := byMachine[info.Architecture]; !known {
			if byMachine[info.Architecture], err = d.agent(ctx, ".", info.Architecture); err != nil {
				return nil, err
			}
		}
		byHost[host] = byMachine[info.Architecture]
	}
	return byHost, nil
}

// openFiles returns the limit on open files of a node. If the engine's limit could not be measured, it is the
// lowest one with which the node works, because a container with too high a limit does not start.
func (d *deployment) openFiles(n topology.Node) int {
	return cmp.Or(d.report.OpenFiles[n.Host], d.Topology.OpenFiles())
}
