package component

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/definitions"
	"warren/definitions/live"
	"warren/infra/preflight"
	"warren/infra/rollout"
	"warren/internal/agentbinary"
	"warren/internal/disruption"
	"warren/internal/engine"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/internal/release"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// deployment holds the state of one call of NewCluster. Each step of run fills in more fields.
type deployment struct {
	// componentName is the name of the Pulumi component, and cluster is the component itself.
	componentName string
	cluster       *Cluster
	// args and opts are the arguments and resource options that were passed to NewCluster.
	args ClusterArgs
	opts []pulumi.ResourceOption
	// connect connects to the Docker engines, agent provides the agent binary, and testImage runs the
	// self-test of the RabbitMQ image. They are engine.ConnectAll, agentbinary.Get and tempnode.SelfTest,
	// except in tests.
	connect        func(cluster *topology.Cluster, setting func(name string) string) (engine.Group, error)
	getAgentBinary func(ctx context.Context, dir, machine string) (agentbinary.Binary, error)
	testImage      preflight.ImageTester

	// last is the last deployment, as recorded in the Pulumi state.
	last preflight.LastDeployment
	// projectDir is the absolute path of the directory that the paths in the settings are relative to.
	projectDir string
	// Topology describes the cluster, and app contains the application's definitions. Both are parsed from the
	// arguments.
	Topology *topology.Cluster
	app      *definitions.Application
	// ruleFiles contains the contents of the operator's Prometheus rule files.
	ruleFiles []string

	// Engines contains the Docker engines that are reachable.
	Engines engine.Group
	// engineAddress is the configured engine address of a stack without hosts. It is empty if the environment
	// selects the engine.
	engineAddress string
	// Live describes the stack as it was before this deployment.
	Live *preflight.LiveState

	// report contains the results of the preflight checks of the machines, and selfTest the result of the
	// RabbitMQ image's self-test.
	report   preflight.Report
	selfTest topology.SelfTest

	// Owner identifies the Pulumi state. It is a label on all the cluster's Docker objects.
	Owner string
	// Secrets contains the configured or generated passwords and the Erlang cookie. generated contains the
	// values that apply unless others are configured.
	Secrets, generated topology.Secrets
	// TLS contains the cluster's certificates and their keys.
	TLS certificates
	// stashes lists the resources that store the owner, the secrets and the CA. A stash is a Pulumi resource
	// that only stores a value in the state.
	stashes []pulumi.Resource
	// pins lists the stashes that store the IDs of the images.
	pins []pulumi.Resource
	// outputs contains the stack outputs that this deployment exports.
	outputs topology.Outputs

	// Agents maps the name of each host to the agent binary for its architecture.
	Agents map[string]agentbinary.Binary
	// These are the contents of files that are uploaded to containers: the definitions that a node boots with,
	// the definitions of the administrator user, and Alertmanager's configuration.
	bootDefinitions, administratorDefinitions, alertmanagerConf string

	// changes describes the changes to the application's definitions, in human-readable form.
	changes []string
	// itemsToValidate lists the definitions that are validated on a temporary node before any real node is
	// changed. knownDefinitions contains other definitions that those items may refer to.
	itemsToValidate  []definitions.Item
	knownDefinitions []*definitions.Application
	// liveDefinitions is what the cluster has before this deployment. It is nil if that is unknown.
	liveDefinitions *live.State
	// hasNewSettings is true once Pulumi has decided to create a node template.
	hasNewSettings atomic.Bool
	// earlierPassword returns the password that earlier deployments have generated for a user. It is nil if
	// that is unknown.
	earlierPassword func(user string) string
	// prune is true if the deployment removes definitions that are no longer in the files.
	prune bool
	// reconciled resolves when the cluster has exactly the desired nodes and is serving clients.
	reconciled pulumi.IDOutput

	// readyNodes counts the nodes that the deployment has finished with.
	readyNodes atomic.Int32

	// waitCtx is the context of all waits for containers. cancelWaits cancels it when the deployment fails.
	waitCtx     context.Context
	cancelWaits context.CancelFunc
	// lock keeps other commands from taking nodes out of service. See lock.go.
	lock *disruption.Lock
	// validationOnce runs the validation at most once per deployment, and validationErr is the result.
	validationOnce sync.Once
	validationErr  error
}

// run declares the cluster. Every problem that can be detected in advance is reported before anything is
// changed.
func (d *deployment) run(ctx *pulumi.Context) (*Cluster, error) {
	if err := d.readArgs(ctx); err != nil {
		return nil, err
	}
	if err := d.observe(ctx); err != nil {
		return nil, err
	}
	if err := d.Live.CheckData(d.Topology); err != nil {
		return nil, err
	}
	if err := d.checkSeriesIsKept(); err != nil {
		return nil, err
	}
	if last := d.Live.Last; last.Deployed {
		if err := stackconfig.CheckTLSDefault(d.args.Settings, last.TLS); err != nil {
			return nil, err
		}
	}
	if err := d.register(ctx); err != nil {
		return nil, err
	}
	if err := d.loadIdentity(ctx); err != nil {
		return nil, err
	}
	if err := d.check(ctx); err != nil {
		return nil, err
	}
	if err := d.prepare(ctx); err != nil {
		return nil, err
	}
	if err := d.declare(ctx); err != nil {
		return nil, err
	}
	if err := d.exportOutputs(ctx); err != nil {
		return nil, err
	}
	return d.cluster, nil
}

// register declares the component itself.
func (d *deployment) register(ctx *pulumi.Context) error {
	// The component holds the outputs, which describe the last deployment.
	keep, err := keepIdentity(ctx, d.name("outputs"), false)
	if err != nil {
		return err
	}
	d.cluster = &Cluster{}
	d.waitCtx, d.cancelWaits = context.WithCancel(ctx.Context())
	return ctx.RegisterComponentResource(topology.ClusterType, d.componentName, d.cluster,
		append(slices.Clip(d.opts), keep)...)
}

// name returns the Pulumi resource name for a part of the cluster.
func (d *deployment) name(part string) string {
	if d.args.PlainNames {
		return part
	}
	return d.componentName + "-" + part
}

// organizationOf returns the stack's organization in Pulumi Cloud, or "" for a self-managed backend.
func organizationOf(ctx *pulumi.Context) string {
	const selfManaged = "organization" // Such a backend puts all stacks into an organization with this name.
	if ctx.Organization() == selfManaged {
		return ""
	}
	return ctx.Organization()
}

// readArgs validates the arguments and reads the files that they refer to.
func (d *deployment) readArgs(ctx *pulumi.Context) (err error) {
	d.args.Name = cmp.Or(d.args.Name, fmt.Sprintf("%s-%s-%s", ctx.Project(), ctx.Stack(), d.componentName))
	d.last, err = preflight.ReadLastDeployment(ctx, d.args.Name, d.name)
	if err != nil {
		return err
	}
	args := d.args
	args.Settings.Image = d.chooseImage(ctx)
	d.Topology, err = args.resolve(time.Now())
	if err != nil {
		return err
	}
	d.Topology.Organization = organizationOf(ctx)

	root := ctx.RootDirectory()
	if root == "" {
		// Pulumi does not pass the root directory to plugins and older language hosts. If no project is found,
		// paths are relative to the working directory.
		root, _ = project.Find(".")
	}
	d.projectDir, err = filepath.Abs(root)
	if err != nil {
		return err
	}
	var appErr, rulesErr error
	d.app, appErr = readApplication(d.projectDir, d.Topology, d.args.Definitions)
	d.ruleFiles, rulesErr = readRuleFiles(d.projectDir, d.Topology)
	pluginsErr := readPlugins(d.projectDir, d.Topology)
	if err := joinProblems(appErr, pluginsErr, rulesErr); err != nil {
		return err
	}
	if err := checkPasswords(d.args.UserPasswords, d.app); err != nil {
		return err
	}
	for _, warning := range stackconfig.Warnings(d.Topology) {
		if err := ctx.Log.Warn(warning, nil); err != nil {
			return err
		}
	}
	return nil
}

// observe reads the cluster's current condition from the Pulumi state and the Docker engines, and pulls
// missing images.
func (d *deployment) observe(ctx *pulumi.Context) error {
	cluster, last := d.Topology, d.last
	if err := release.Check(cluster.Stack, last.Version); err != nil {
		return err
	}

	providerSetting := d.providerSettings(ctx)
	all, err := d.connect(cluster, providerSetting)
	if err != nil {
		return err
	}
	if !cluster.HasHosts() {
		d.engineAddress = providerSetting("host")
	}

	var unreachable []string
	d.Engines, unreachable, err = preflight.Reachable(ctx.Context(), all, cluster, last)
	if err != nil {
		return err
	}
	for _, host := range unreachable {
		warning := fmt.Sprintf("host %s does not answer, so nothing on it will be changed, and no node will be "+
			"added or removed. Deploy again when the host is back", host)
		if err := ctx.Log.Warn(warning, nil); err != nil {
			return err
		}
	}
	if err := preflight.PullImages(ctx.Context(), d.Engines, cluster, showProgress(ctx)); err != nil {
		return err
	}
	d.Live, err = preflight.Observe(ctx.Context(), d.Engines, cluster, last, unreachable...)
	if err != nil {
		return err
	}
	return d.Live.LocateData(ctx.Context(), d.Engines, cluster, d.engineAddress)
}

// providerSettings returns a function that looks up a setting of the Docker provider, such as "host".
func (d *deployment) providerSettings(ctx *pulumi.Context) func(setting string) string {
	return func(setting string) string {
		value, _ := ctx.GetConfig("docker:" + setting)
		if setting == "host" {
			return cmp.Or(d.args.Engine, value)
		}
		return value
	}
}

// showProgress returns a function that shows a line in Pulumi's display until the next line replaces it.
func showProgress(ctx *pulumi.Context) progress.Func {
	return func(text string) {
		_ = ctx.Log.Info(text, &pulumi.LogArgs{Ephemeral: true}) // A logging error must not fail the deployment.
	}
}

// showWarning returns a function that logs a warning about the cluster.
func (d *deployment) showWarning(ctx *pulumi.Context) progress.Func {
	return func(text string) {
		_ = ctx.Log.Warn(text, &pulumi.LogArgs{Resource: d.cluster}) // This must not fail the deployment.
	}
}

// runPreflightChecks runs the preflight checks of the machines and the self-test of the image concurrently.
// It logs a warning for each check that could not run, and for each feature that does not work with the
// image.
func (d *deployment) runPreflightChecks(ctx *pulumi.Context) error {
	var selfTestErr error
	var selfTestGroup sync.WaitGroup
	selfTestGroup.Go(func() { d.selfTest, selfTestErr = d.runSelfTest(ctx) })
	desired := preflight.Desired(d.Topology, d.Secrets.ErlangCookie, d.Owner)
	if replacesSecrets() {
		desired.Cookie = "" // All nodes are stopped, so they get the new cookie together.
	}
	report, checkErr := preflight.Check(ctx.Context(), d.Engines, d.Topology, d.Live, desired)
	receiversErr := report.CheckReceivers(ctx.Context(), d.Engines, d.Topology, d.args.AlertReceivers)
	rulesErr := report.CheckRuleFiles(ctx.Context(), d.Engines, d.Topology, d.ruleFiles)
	d.report = report
	selfTestGroup.Wait()

	warnings := slices.Concat(report.NotRun, report.Warnings)
	if selfTestErr == nil {
		if !d.selfTest.HasRun() {
			warnings = append(warnings, fmt.Sprintf("the image %s was not tested, and its versions of "+
				"RabbitMQ and Erlang/OTP were not checked, because %s is set", d.Topology.Image,
				topology.SkipValidationVariable))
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
	return errors.Join(checkErr, joinProblems(receiversErr, rulesErr), selfTestErr)
}

// runSelfTest tests the RabbitMQ image that the nodes will run, unless it has been tested before.
func (d *deployment) runSelfTest(ctx *pulumi.Context) (topology.SelfTest, error) {
	pinned, err := d.pinnedImages(ctx)
	if err != nil {
		return topology.SelfTest{}, err
	}
	return d.Live.TestImage(ctx.Context(), preflight.ImageTest{
		Engines: d.Engines, Cluster: d.Topology, Cookie: d.Secrets.ErlangCookie, Pinned: pinned,
		Test: d.testImage, Progress: showProgress(ctx),
	})
}

// check runs the preflight checks, issues the certificates, computes the outputs, and plans the changes to
// the definitions. It returns an error for anything that would make the deployment fail halfway.
func (d *deployment) check(ctx *pulumi.Context) error {
	// Read the cluster's definitions while the checks run, because both mostly wait for the engines.
	d.outputs = d.Topology.Outputs(d.Secrets)
	var actual *live.State
	var readErr error
	var readAt time.Time
	read := func() {
		if d.hasDefinitions(ctx) {
			actual, readErr = d.readDefinitions(ctx.Context())
			readAt = time.Now()
		}
	}
	var reading sync.WaitGroup
	reading.Go(read)
	checkErr := d.runPreflightChecks(ctx)
	reading.Wait()
	if checkErr != nil {
		return checkErr
	}
	// This check comes after the planner's, because its advice is only safe if no queue depends on the node.
	if err := d.Live.CheckLocalMessages(d.Topology); err != nil {
		return err
	}
	if err := d.Live.ForecastDepartures(ctx.Context(), d.Topology, showProgress(ctx)); err != nil {
		return err
	}
	// The self-test of a new image takes a while, and applications may have declared queues in the meantime.
	const maxDefinitionsAge = 5 * time.Second
	if time.Since(readAt) > maxDefinitionsAge {
		read()
	}

	if err := d.prepareCertificates(ctx, time.Now()); err != nil {
		return err
	}

	d.outputs.Version = release.Version
	d.outputs.Owner = d.Owner
	d.outputs.Engine = d.engineAddress
	d.outputs.SelfTest = d.selfTest
	for i, node := range d.outputs.Nodes {
		data := d.Live.DataDirectoryOf(node)
		d.outputs.Nodes[i].DataToken = data.Token
		d.outputs.Nodes[i].DataOnOwnDisk = data.OwnDisk
	}
	d.outputs.Users = userOutputs(d.Topology, d.Secrets, d.app, d.args.UserPasswords)
	d.outputs.CACertificate = d.TLS.Authority
	d.outputs.InlineDefinitions = d.args.Definitions != ""
	if err := d.Live.Last.CheckAccess(d.Topology, d.outputs); err != nil {
		return err
	}
	if err := d.planApplication(ctx, actual, readErr); err != nil {
		return err
	}
	return writeForWarren(topology.ChangesVariable, d.changes)
}

// prepare generates the files for the containers, and kills the reconcile job of an interrupted deployment.
func (d *deployment) prepare(ctx *pulumi.Context) error {
	var err error
	d.bootDefinitions, err = render.Definitions(d.Secrets)
	if err != nil {
		return err
	}
	d.administratorDefinitions, err = render.Administrator(d.Topology, d.Secrets)
	if err != nil {
		return err
	}
	if d.args.AlertReceivers != "" {
		d.alertmanagerConf, err = monitoring.AlertmanagerConf(d.args.AlertReceivers)
		if err != nil {
			return err
		}
	}
	d.Agents, err = d.agentBinaries(ctx.Context())
	if err != nil {
		return err
	}

	if ctx.DryRun() || len(d.Live.Unreachable) > 0 {
		return nil
	}
	return rollout.CancelReconcile(ctx.Context(), d.Live, d.Engines)
}

// agentBinaries returns the agent binary for each host. An unreachable host gets the binary of another host,
// which is harmless because nothing on it is changed.
func (d *deployment) agentBinaries(ctx context.Context) (map[string]agentbinary.Binary, error) {
	byHost := map[string]agentbinary.Binary{}
	byArchitecture := map[string]agentbinary.Binary{}
	for _, host := range d.Topology.HostNames() {
		architecture := d.report.Architectures[d.Engines.On(host).Host]
		binary, cached := byArchitecture[architecture]
		if !cached {
			var err error
			binary, err = d.getAgentBinary(ctx, d.projectDir, architecture)
			if err != nil {
				return nil, err
			}
			byArchitecture[architecture] = binary
		}
		byHost[host] = binary
	}
	return byHost, nil
}

// openFiles returns the open file limit for a node. If the engine's limit could not be measured, it returns
// the lowest limit with which the node works, because a container does not start if its limit exceeds the
// engine's.
func (d *deployment) openFiles(n topology.Node) int {
	return cmp.Or(d.report.OpenFiles[n.Host], d.Topology.OpenFiles())
}
