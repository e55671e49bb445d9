package component

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/definitions/live"
	"warren/infra/preflight"
	"warren/internal/english"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/suggest"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/topology"
)

// The "application" is the set of users, queues, policies and other definitions that the operator declares
// for the cluster. They are not Pulumi resources, because there may be thousands of them, and Pulumi saves
// its whole state after each resource. Instead, a deployment compares the definitions with the cluster,
// shows the differences, and applies them as its last step.

// userPasswordsKey is the setting that contains the passwords of the application's users.
const userPasswordsKey = "userPasswords"

// readApplication parses the definitions in inline, which the Pulumi program supplies as text, and those in
// the cluster's definitions files. The paths of the files are relative to the directory project. The error
// lists every problem in the definitions. The result has a user for the stack's AMQP URLs.
func readApplication(
	project string, cluster *topology.Cluster, inline string,
) (*definitions.Application, error) {
	var sources []definitions.Source
	if inline != "" {
		sources = append(sources, definitions.Source{Name: "definitions", Text: []byte(inline)})
	}
	for _, file := range cluster.Application {
		text, err := definitions.ReadFile(filepath.Join(project, file))
		if err != nil {
			return nil, topology.Problems{{
				Key: "application", Description: "names a file that cannot be read (" + err.Error() + ")",
				Remedy: "specify a path relative to the project directory, or [] for none",
			}}
		}
		sources = append(sources, definitions.Source{Name: file, Text: text})
	}
	app, err := definitions.Parse(definitions.Target{
		Series: cluster.Series, Plugins: cluster.Plugins, ReservedUsers: cluster.ManagedUsers(),
	}, sources...)
	if err != nil || firstUser(cluster, app) != "" {
		return app, err
	}
	app = app.WithDefaultUser()
	if firstUser(cluster, app) == "" {
		user, _ := app.Find(definitions.ID{Kind: definitions.User, Name: topology.DefaultUsername})
		return nil, topology.Problems{user.Problem("is needed for the output amqpUrl",
			"give it a permission, and neither a password_hash nor the tag administrator")}
	}
	return app, nil
}

// checkPasswords returns an error if a password is empty, or belongs to a user whose password the stack
// does not manage. The error never contains a password.
func checkPasswords(passwords map[string]string, app *definitions.Application) error {
	var problems topology.Problems
	users := app.UsersWithoutHash()
	for _, name := range slices.Sorted(maps.Keys(passwords)) {
		key := userPasswordsKey + "." + name
		switch {
		case !slices.Contains(users, name):
			problems.Add(key, "is for a user whose password the stack does not generate",
				"remove it with `"+terminal.ShellJoin("warren", "pulumi", "config", "rm", "--path",
					"warren:"+userPasswordsKey+"["+strconv.Quote(name)+"]")+
					"`, or add the user to the definitions without a password_hash"+suggest.DidYouMean(name, users))
		case passwords[name] == "":
			problems.Add(key, "is empty", "set it, or remove it to have one generated")
		}
	}
	return problems.Err()
}

// userOutputs returns the stack outputs for the application's users that have no password hash. Each user
// gets the configured password or, if there is none, a password derived from the stack's secrets.
func userOutputs(
	cluster *topology.Cluster, secrets topology.Secrets, app *definitions.Application,
	passwords map[string]string,
) map[string]topology.UserOutput {
	users := map[string]topology.UserOutput{}
	for _, name := range app.UsersWithoutHash() {
		users[name] = cluster.UserOutput(name, cmp.Or(passwords[name], secrets.UserPassword(name)),
			app.PrimaryVHost(name))
	}
	return users
}

// firstUser returns the user whose credentials appear in the stack's AMQP URLs. This is the first user in
// the definitions files who has permissions, whose password the stack knows, and who is no administrator. It
// returns an empty string if there is no such user.
func firstUser(cluster *topology.Cluster, app *definitions.Application) string {
	users := slices.DeleteFunc(app.OfKind(definitions.User), func(user definitions.Item) bool {
		_, hashed := user.PasswordHash()
		hasPermission := slices.ContainsFunc(app.OfKind(definitions.Permission),
			func(p definitions.Item) bool { return p.Name == user.Name })
		return hashed || !hasPermission || user.IsAdministrator()
	})
	if len(users) == 0 {
		return ""
	}
	fileIndex := func(user definitions.Item) int { return slices.Index(cluster.Application, user.Position.File) }
	return slices.MinFunc(users, func(a, b definitions.Item) int {
		return cmp.Or(cmp.Compare(fileIndex(a), fileIndex(b)), cmp.Compare(a.Position.Line, b.Position.Line))
	}).Name
}

// hasDefinitions reports whether there is a cluster whose definitions can be read.
func (d *deployment) hasDefinitions(ctx *pulumi.Context) bool {
	return d.Live.Last.Deployed && !ctx.RunningWithMocks()
}

// readDefinitions reads the definitions that the cluster has before this deployment.
func (d *deployment) readDefinitions(ctx context.Context) (*live.State, error) {
	// Log in as the agent, because this deployment may be the one that sets the administrator's password.
	agent := d.newNodeClient(topology.AgentUsername, d.Secrets.AgentPassword())
	agent.nodes = slices.DeleteFunc(slices.Clone(agent.nodes), func(n topology.NodeOutput) bool {
		observed, _ := d.Live.Observed.Node(plan.NodeName(n.NodeName))
		return observed.State != plan.Serving // A query to a frozen node would take a minute to time out.
	})
	return live.ReadDefinitions(ctx, agent)
}

// planApplication determines which of the application's definitions have to change, and returns an error
// for changes that are impossible or would lose messages. If the cluster does not respond or an environment
// variable is missing, it only logs a warning, because this deployment may be needed to repair the cluster.
//
// state and readErr are the results of readDefinitions. Both are nil if the cluster has no definitions yet.
func (d *deployment) planApplication(ctx *pulumi.Context, state *live.State, readErr error) error {
	warn := func(lines ...string) error {
		if len(lines) == 0 {
			return nil
		}
		return ctx.Log.Warn(strings.Join(lines, "\n"), &pulumi.LogArgs{Resource: d.cluster})
	}
	passwords := live.Passwords(d.outputs)
	desired, err := d.app.ExpandSecrets(os.LookupEnv)
	if !d.hasDefinitions(ctx) {
		if err != nil {
			return err
		}
		d.changes = describeChanges(definitions.Diff(desired, &definitions.Application{}, nil, passwords).Changes)
		return warn(desired.Warnings(d.Topology.Series, desired.Items)...)
	}

	// Until the cluster has been queried, any item may need a change, so each is listed with a question mark.
	// This list is what the deployment shows if the query fails.
	for _, item := range d.app.Items {
		d.changes = append(d.changes, "? "+item.String())
	}
	if readErr != nil {
		if err := d.checkPasswordsUnchanged(); err != nil {
			return err
		}
	} else {
		// The agent's user has logged in, so the cookie, from which passwords are generated, is not new.
		d.earlierPassword = d.Secrets.UserPassword
		// Passwords do not depend on environment variables, and some take effect before the last step.
		diff := definitions.Diff(d.app, state.Actual, state.Owned, passwords)
		if _, err := state.PlanAccess(d.app, diff, d.applyOptions()); err != nil {
			return fmt.Errorf("nothing was changed:\n%w", err)
		}
	}
	// err is from ExpandSecrets, and lists the environment variables that are missing.
	if err != nil {
		return warn(err.Error() + ". Without them, the deployment fails at its last step")
	}
	if readErr != nil {
		return warn("the cluster's users and queues could not be read from any node. Missing definitions will " +
			"be created at the end of the deployment. Only users and permissions will be removed")
	}

	diff := definitions.Diff(desired, state.Actual, state.Owned, passwords)
	d.prune = os.Getenv(topology.PruneVariable) == "1"
	if err := state.Check(ctx.Context(), desired, diff, d.applyOptions()); err != nil {
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	d.itemsToValidate = diff.ItemsToDeclare()
	d.liveDefinitions = state
	d.knownDefinitions = []*definitions.Application{desired, state.Actual}
	transition := definitions.NewTransition(state.Actual, desired, diff, d.prune)
	if err := warn(transition.Warnings(d.Topology.Series)...); err != nil {
		return err
	}
	if err := d.checkUpgrade(ctx.Context(), state); err != nil {
		return err
	}

	d.changes = describeChanges(diff.WithVerb(definitions.Create, definitions.Update, definitions.Restore))
	access, err := state.PlanAccess(desired, diff, d.applyOptions())
	if err != nil {
		return err
	}
	d.changes = append(d.changes, describeAccess(access)...)
	if len(d.changes) == 0 && !access.IsRecorded {
		d.changes = []string{"~ the cluster's record of passwords and files"}
	}
	removals := describeChanges(
		slices.DeleteFunc(access.OtherChanges(diff).WithVerb(definitions.Remove), access.IsExtra))
	if d.prune || len(removals) == 0 {
		d.changes = append(d.changes, removals...)
		return nil
	}
	return warn(fmt.Sprintf("the following items are no longer in the definitions, but remain in the "+
		"cluster. To remove those that have no messages or consumers, run `warren up --prune`, or run Pulumi "+
		"with %s=1:\n%s",
		topology.PruneVariable, strings.Join(definitions.Abridge(removals), "\n")))
}

// checkUpgrade refuses an upgrade to a release series that is known to reject a feature that the cluster
// uses. It adds the cluster's existing definitions to d.itemsToValidate, so that the temporary node finds
// any other incompatibility before the first node is changed.
func (d *deployment) checkUpgrade(ctx context.Context, state *live.State) error {
	series := d.Topology.Series
	previous, err := topology.ParseSeries(d.Live.Last.Series)
	if err != nil || previous.Compare(series) >= 0 || os.Getenv(topology.SkipValidationVariable) == "1" {
		return nil //nolint:nilerr // There is nothing to check if the previous series is unknown.
	}
	var reasons []string
	for _, problem := range state.Actual.Unsupported(series) {
		reasons = append(reasons, problem.String())
	}
	if series.DeniesDeprecatedFeatures() && !previous.DeniesDeprecatedFeatures() {
		globalPrefetchClients, _ := state.DescribeGlobalPrefetchUsers(ctx) // This fails if statistics are disabled.
		for _, client := range globalPrefetchClients {
			reasons = append(reasons, client+" with a global prefetch, which would apply to each consumer instead")
		}
	}
	if len(reasons) > 0 {
		return fmt.Errorf("the cluster uses features that RabbitMQ %s does not allow, so nothing was "+
			"changed:\n  %s\nStop using them first, or move to a new stack with `warren migrate`. To upgrade "+
			"anyway, set %s=1", series,
			strings.Join(reasons, "\n  "), topology.SkipValidationVariable)
	}
	for _, item := range state.Actual.Portable(d.Topology.ManagedUsers(), topology.ManagedTag).Items {
		isItem := func(other definitions.Item) bool { return other.ID == item.ID }
		if !slices.ContainsFunc(d.itemsToValidate, isItem) {
			d.itemsToValidate = append(d.itemsToValidate, item)
		}
	}
	return nil
}

// describeChanges returns a description of each change, such as "+ queue orders in vhost /".
func describeChanges(changes []definitions.Change) (lines []string) {
	signs := map[definitions.Verb]string{
		definitions.Create: "+", definitions.Update: "~", definitions.Remove: "-", definitions.Restore: "!",
	}
	for _, change := range changes {
		line := signs[change.Verb] + " " + change.String()
		for _, d := range change.Differences {
			line += fmt.Sprintf("\n    %s: %s => %s", d.Property, d.Found, d.Want)
		}
		if change.Verb == definitions.Restore {
			line += "\n    this was changed manually: run `warren declare --restore-users` to undo the change"
		}
		lines = append(lines, terminal.EscapeLines(line))
	}
	return lines
}

// declareApplication declares a resource that represents the application's definitions, and that is created
// after predecessor. The resource is a stash, which is a Pulumi resource that only stores a value in the
// state. The value changes whenever definitions have to be changed in the cluster, and a hook applies the
// definitions before Pulumi records the new value. If the hook fails, the next deployment therefore tries
// again. A deployment with --target that does not include the stash leaves the definitions alone.
func (d *deployment) declareApplication(
	ctx *pulumi.Context, predecessor pulumi.Resource,
) (*pulumi.Stash, error) {
	name := d.name(topology.ApplicationResource)
	changeCount := english.Plural(len(d.changes), "change")
	// The value contains the current time, so it must be ignored if there is nothing to apply.
	option := pulumi.IgnoreChanges([]string{"input"})
	// Pulumi only waits for the registration of a hook that is used, so an unused one could outlive the program.
	if len(d.changes) > 0 {
		apply, err := d.registerApplyHook(ctx, "declare-"+name)
		if err != nil {
			return nil, err
		}
		hooks := []*pulumi.ResourceHook{apply}
		option = pulumi.ResourceHooks(&pulumi.ResourceHookBinding{BeforeCreate: hooks, BeforeUpdate: hooks})
	}
	summary := pulumi.String(changeCount + " at " + time.Now().Format(time.RFC3339))
	stash, err := pulumi.NewStash(ctx, name, &pulumi.StashArgs{Input: summary}, option, pulumi.Parent(d.cluster),
		after(created(predecessor)))
	if err != nil {
		return nil, err
	}
	if len(d.changes) > 0 {
		stash.URN().ApplyT(func(pulumi.URN) (bool, error) {
			return true,
				ctx.Log.Info(changeCount+":\n"+strings.Join(definitions.Abridge(d.changes), "\n"),
					&pulumi.LogArgs{Resource: stash})
		})
	}
	return stash, nil
}

// registerApplyHook registers the hook that applies the definitions, or validates them in a preview.
func (d *deployment) registerApplyHook(ctx *pulumi.Context, name string) (*pulumi.ResourceHook, error) {
	return ctx.RegisterResourceHook(name, func(*pulumi.ResourceHookArgs) error {
		step := d.applyApplication
		if ctx.DryRun() {
			step = d.validateApplication
		}
		if err := step(d.waitCtx, showProgress(ctx)); err != nil {
			return d.fail(ctx, d.cluster, err)
		}
		return nil
	}, &pulumi.ResourceHookOptions{OnDryRun: true})
}

// applyOptions returns the options with which the definitions are both checked and applied.
func (d *deployment) applyOptions() live.Options {
	return live.Options{
		Passwords: live.Passwords(d.outputs), Prune: d.prune, WholeStack: true, AcceptLoss: preflight.AcceptsLoss(),
		PasswordSettings: d.passwordSettings(), GeneratedPassword: d.earlierPassword,
	}
}

// applyApplication applies the application's definitions to the cluster.
func (d *deployment) applyApplication(ctx context.Context, report progress.Func) error {
	desired, err := d.app.ExpandSecrets(os.LookupEnv)
	if err != nil {
		return err
	}
	state, err := live.ReadDefinitions(ctx, d.newNodeClient(d.outputs.Username, d.outputs.Password))
	if err != nil {
		return err
	}
	options := d.applyOptions()
	options.Progress = report
	// A new cluster has nothing to lose, so it needs no temporary node.
	if d.Live.Last.Deployed {
		options.Validator = live.Validator{Engines: d.Engines, Stack: d.Topology.QualifiedStack()}
	}
	results, err := state.Apply(ctx, desired, options)
	if err != nil {
		return err
	}
	return live.CheckPasswords(results, options.Passwords)
}

// awaitLoadBalancers returns a dependency that resolves once everything in ready has resolved and AMQP
// clients can connect through every load balancer. A load balancer takes a moment to notice that a node is
// serving.
func (d *deployment) awaitLoadBalancers(
	ctx *pulumi.Context, ready []pulumi.ResourceArrayOutput,
) pulumi.ResourceArrayOutput {
	if ctx.DryRun() || ctx.RunningWithMocks() {
		return created()
	}
	var all []any
	for _, r := range ready {
		all = append(all, r)
	}
	return pulumi.All(all...).ApplyT(func([]any) ([]pulumi.Resource, error) {
		if err := parallel.Each(d.Topology.LoadBalancerHosts, d.awaitLoadBalancer); err != nil {
			return nil, d.fail(ctx, d.cluster, err)
		}
		return nil, nil
	}).(pulumi.ResourceArrayOutput)
}

// awaitLoadBalancer waits until a broker responds through the load balancer of a host. It connects from a
// node on the same host, and does nothing if the host has no node or is unreachable.
func (d *deployment) awaitLoadBalancer(host string) error {
	i := slices.IndexFunc(d.Topology.Nodes, func(n topology.Node) bool { return n.Host == host })
	config, err := d.outputs.TLSConfig()
	if err != nil {
		return err
	}
	if i < 0 || d.Live.IsUnreachable(host) {
		return nil
	}
	dial := func(ctx context.Context, _, name string) (net.Conn, error) {
		if d.Topology.HasPlainText() {
			return d.dial(ctx, d.Topology.Nodes[i], name, topology.AMQPPort)
		}
		conn, err := d.dial(ctx, d.Topology.Nodes[i], name, topology.AMQPTLSPort)
		config.ServerName = d.Topology.ServerNames()[0]
		return tls.Client(conn, config), err
	}
	return wait.Within(d.waitCtx, serverTimeout, pollInterval, "the load balancer"+preflight.OnHost(host),
		func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, reportInterval)
			defer cancel()
			return rabbitmq.CheckAMQP(ctx, dial, topology.LoadBalancerHost)
		})
}

// dial connects to host:port from inside the container of a node.
func (d *deployment) dial(ctx context.Context, from topology.Node, host string, port int) (net.Conn, error) {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	return d.Engines.On(from.Host).Dial(ctx, d.Topology.ContainerName(from), address)
}

// nodeClient connects to the nodes as a RabbitMQ user, tunneling through their Docker engines. It does not
// use published ports, because the deployment may run on another machine and may be changing those ports.
type nodeClient struct {
	*deployment
	// user and password are the credentials with which the client logs in.
	user, password string
	// nodes lists the nodes to query.
	nodes []topology.NodeOutput
	// client sends requests to the management API of those nodes.
	client *rabbitmq.Client
}

func (d *deployment) newNodeClient(user, password string) nodeClient {
	c := nodeClient{deployment: d, user: user, password: password, nodes: d.outputs.Nodes}
	c.client = rabbitmq.New(rabbitmq.Config{
		Username: user, Password: password, Timeout: reportInterval, ListTimeout: time.Minute,
		Tools: nodeTools{d},
		// Address each node by its host name, without TLS. The transport below does the tunneling.
		Locate: func(host string, _ int) (string, bool, error) { return host, false, nil },
		Transport: &http.Transport{
			MaxIdleConnsPerHost: rabbitmq.Concurrency, IdleConnTimeout: time.Second,
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				host, _, _ := net.SplitHostPort(address) // Remove the port that the transport added.
				return c.dialNode(ctx, host, topology.ManagementPort)
			},
		},
	})
	return c
}

// nodeTools runs RabbitMQ's command-line tools in the containers of the nodes.
type nodeTools struct{ *deployment }

func (t nodeTools) Run(ctx context.Context, command rabbitmq.Command) (string, error) {
	for _, n := range t.outputs.Nodes {
		if n.NodeName == command.Node {
			return t.Engines.On(n.Host).RunAsRabbitMQ(ctx, n.Container, command.Input, command.CommandLine()...)
		}
	}
	return "", fmt.Errorf("the cluster has no node %s", command.Node)
}

func (c nodeClient) dialNode(ctx context.Context, name string, port int) (net.Conn, error) {
	i := slices.IndexFunc(c.Topology.Nodes, func(n topology.Node) bool { return n.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the cluster has no node %s", name)
	}
	return c.dial(ctx, c.Topology.Nodes[i], name, port)
}

// Outputs returns the cluster's outputs, with the client's credentials and with node names as addresses.
func (c nodeClient) Outputs() topology.Outputs {
	out := c.outputs
	out.Username = c.user
	out.Password = c.password
	out.Nodes = c.nodes
	out.AMQPURLs = nil
	for _, n := range out.Nodes {
		out.AMQPURLs = append(out.AMQPURLs, "amqp://"+n.Name)
	}
	return out
}

// RabbitMQ returns the client for the management API.
func (c nodeClient) RabbitMQ() *rabbitmq.Client { return c.client }

// DialAMQP opens an AMQP connection to the node that endpoint names.
func (c nodeClient) DialAMQP(
	ctx context.Context, endpoint string, properties amqp.Table,
) (*amqp.Connection, error) {
	return amqp.DialConfig(endpoint, amqp.Config{
		Properties: properties,
		Dial: func(_, address string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(address) // Remove the port that the library added.
			conn, err := c.dialNode(ctx, host, topology.AMQPPort)
			if err != nil {
				return nil, err
			}
			deadline, _ := ctx.Deadline() // The library clears the deadline once the connection is open.
			return conn, conn.SetDeadline(deadline)
		},
	})
}
