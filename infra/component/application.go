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
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/suggest"
	"warren/internal/wait"
	"warren/topology"
)

// The application's users, queues and policies are no resources of their own: Pulumi saves its whole state
// with each one, and there may be thousands. A deployment compares them with what the cluster has, shows the
// differences, and declares them as its last step.

const userPasswords = "userPasswords"

// readApplication reads the application's files in the project's folder, and further definitions. The error
// lists every mistake in them.
func readApplication(
	project string, cluster *topology.Cluster, inline string,
) (*definitions.Application, error) {
	sources := []definitions.Source{{Name: "definitions", Text: []byte(inline)}}
	for _, file := range cluster.Application {
		text, err := os.ReadFile(filepath.Join(project, file))
		if err != nil {
			return nil, topology.Problems{{
				Key: "application", Wrong: "names a file that can't be read (" + err.Error() + ")",
				Remedy: "write the path of a file in the project's folder, or [] for none",
			}}
		}
		sources = append(sources, definitions.Source{Name: file, Text: text})
	}
	return definitions.Parse(definitions.Target{
		Series: cluster.Series, Plugins: cluster.Plugins, Reserved: cluster.ManagedUsers(),
	}, sources...)
}

// checkPasswords returns an error if a password is not for a user of the application. It shows none.
func checkPasswords(passwords map[string]string, app *definitions.Application) error {
	var problems topology.Problems
	users := app.UsersWithoutHash()
	for _, name := range slices.Sorted(maps.Keys(passwords)) {
		switch key := userPasswords + "." + name; {
		case !slices.Contains(users, name):
			problems.Add(key, "is for a user whose password the stack does not generate",
				"name it in the application's users, without a password_hash"+suggest.DidYouMean(name, users))
		case passwords[name] == "":
			problems.Add(key, "is empty", "set it, or remove it to have one generated")
		}
	}
	return problems.Err()
}

// logins returns those of the application's users without a password hash, with the passwords that are given
// or with derived ones.
func logins(
	cluster *topology.Cluster, secrets topology.Secrets, app *definitions.Application, given map[string]string,
) map[string]topology.UserOutput {
	users := map[string]topology.UserOutput{}
	for _, name := range app.UsersWithoutHash() {
		users[name] = cluster.UserOutput(name, cmp.Or(given[name], secrets.UserPassword(name)), app.VHostOf(name))
	}
	return users
}

// firstUser returns the user whose endpoints are the stack's: of those whose passwords the stack has, and who
// have permissions, the one that the files name first. It is empty if there is none.
func firstUser(cluster *topology.Cluster, app *definitions.Application) string {
	users := slices.DeleteFunc(app.Of(definitions.User), func(user definitions.Item) bool {
		_, hashed := user.PasswordHash()
		return hashed || !slices.ContainsFunc(app.Of(definitions.Permission), func(p definitions.Item) bool {
			return p.Text("user") == user.Name
		})
	})
	if len(users) == 0 {
		return ""
	}
	file := func(user definitions.Item) int { return slices.Index(cluster.Application, user.At.File) }
	return slices.MinFunc(users, func(a, b definitions.Item) int {
		return cmp.Or(cmp.Compare(file(a), file(b)), cmp.Compare(a.At.Line, b.At.Line))
	}).Name
}

// planApplication finds what is to change of the application's definitions, and refuses what can't be done. A
// cluster that does not answer is no reason to refuse, nor is a missing variable: this deployment may be a
// repair.
func (d *deployment) planApplication(ctx *pulumi.Context) error {
	warn := func(lines ...string) error {
		if len(lines) == 0 {
			return nil
		}
		return ctx.Log.Warn(strings.Join(lines, "\n"), &pulumi.LogArgs{Resource: d.cluster})
	}
	passwords := live.Passwords(d.outputs)
	desired, err := d.app.ExpandSecrets(os.LookupEnv)
	if !d.Found.Last.Deployed || ctx.RunningWithMocks() {
		if err != nil {
			return err
		}
		d.changes = describe(definitions.Diff(desired, &definitions.Application{}, nil, passwords).Changes)
		return warn(desired.Warnings(d.Topology.Series, desired.Items)...)
	}
	for _, item := range d.app.Items { // until the cluster says more
		d.changes = append(d.changes, "? "+item.String())
	}
	if err != nil {
		return warn(err.Error() + ". Without them, the deployment fails at its last step")
	}
	// The administrator's password may be one that this deployment sets.
	agent := d.login(topology.AgentUsername, d.Secrets.AgentPassword())
	agent.nodes = slices.DeleteFunc(slices.Clone(agent.nodes), func(n topology.NodeOutput) bool {
		seen, _ := d.Found.Observed.Node(plan.NodeName(n.NodeName))
		return seen.State != plan.Serving // one that is frozen would take a minute to ask
	})
	state, err := live.ReadDefinitions(ctx.Context(), agent)
	if err != nil {
		return warn("no node says which users and queues the cluster has. What is missing is declared at the " +
			"end, and nothing is removed")
	}
	diff := definitions.Diff(desired, state.Actual, state.Owned, passwords)
	unchangeable := definitions.Plan{Changes: diff.Of(definitions.Refuse)}
	if err := state.Check(ctx.Context(), unchangeable, live.Options{}); err != nil {
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	d.untried, d.known = diff.Wanted(), []*definitions.Application{desired, state.Actual}
	if err := cmp.Or(warn(desired.Warnings(d.Topology.Series, d.untried)...),
		d.checkUpgrade(ctx.Context(), state)); err != nil {
		return err
	}
	d.changes = describe(diff.Of(definitions.Create, definitions.Update, definitions.Restore))
	removals := describe(diff.Of(definitions.Remove))
	if d.prune = os.Getenv(topology.PruneVariable) == "1"; d.prune || len(removals) == 0 {
		d.changes = append(d.changes, removals...)
		return nil
	}
	return warn(fmt.Sprintf("the application no longer has what follows, and the cluster keeps it. "+
		"`warren up --prune`, or Pulumi with %s=1, removes it unless it has messages or consumers:\n%s",
		topology.PruneVariable, strings.Join(removals, "\n")))
}

// checkUpgrade refuses another series that is known to deny what the cluster uses. The trial finds the rest,
// before the first node is changed.
func (d *deployment) checkUpgrade(ctx context.Context, state *live.State) error {
	series := d.Topology.Series
	was, err := topology.ParseSeries(d.Found.Last.Series)
	if err != nil || was.Compare(series) >= 0 || os.Getenv(topology.SkipTrialVariable) == "1" {
		return nil //nolint:nilerr // no earlier series is known
	}
	var reasons []string
	for _, problem := range state.Actual.Denied(series) {
		reasons = append(reasons, problem.String())
	}
	if series.DeniesDeprecatedFeatures() && !was.DeniesDeprecatedFeatures() {
		prefetching, _ := state.GlobalPrefetch(ctx) // statistics may be off
		for _, client := range prefetching {
			reasons = append(reasons, client+" with a global prefetch, which would apply to each consumer instead")
		}
	}
	if len(reasons) > 0 {
		return fmt.Errorf("the cluster uses what RabbitMQ %s denies, and nothing was changed:\n  %s\nChange that "+
			"first, or move to a new stack by `warren migrate`. To upgrade anyway, set %s=1", series,
			strings.Join(reasons, "\n  "), topology.SkipTrialVariable)
	}
	for _, item := range state.Actual.Portable(d.Topology.ManagedUsers(), topology.ManagedTag).Items {
		if !slices.ContainsFunc(d.untried, func(other definitions.Item) bool { return other.ID == item.ID }) {
			d.untried = append(d.untried, item)
		}
	}
	return nil
}

// describe returns a line for each change: "+ queue orders in vhost /".
func describe(changes []definitions.Change) (lines []string) {
	signs := map[definitions.Verb]string{
		definitions.Create: "+", definitions.Update: "~", definitions.Remove: "-", definitions.Restore: "!",
	}
	for _, change := range changes {
		line := signs[change.Verb] + " " + change.String()
		for _, d := range change.Differences {
			line += fmt.Sprintf("\n    %s: %s => %s", d.Property, d.Found, d.Want)
		}
		if change.Verb == definitions.Restore {
			line += "\n    somebody has changed that by hand: `warren declare --restore-users` undoes it"
		}
		lines = append(lines, line)
	}
	return lines
}

// declareApplication declares the resource that stands for the application. It changes whenever something of
// the application does, and a hook declares that first. So a failure leaves it to the next deployment, and
// --target leaves it out.
func (d *deployment) declareApplication(ctx *pulumi.Context, last pulumi.Resource) (*pulumi.Stash, error) {
	name, count := d.name("application"), topology.Plural(len(d.changes), "change")
	apply, err := ctx.RegisterResourceHook("declare-"+name, func(*pulumi.ResourceHookArgs) error {
		if err := d.applyApplication(d.waiting); err != nil {
			return d.fail(ctx, d.cluster, err)
		}
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	hooks := []*pulumi.ResourceHook{apply}
	option := pulumi.ResourceHooks(&pulumi.ResourceHookBinding{BeforeCreate: hooks, BeforeUpdate: hooks})
	if len(d.changes) == 0 {
		option = pulumi.IgnoreChanges([]string{"input"})
	}
	summary := pulumi.String(count + " at " + time.Now().Format(time.RFC3339))
	stash, err := pulumi.NewStash(ctx, name, &pulumi.StashArgs{Input: summary}, option, pulumi.Parent(d.cluster),
		after(created(last)))
	if err == nil && len(d.changes) > 0 {
		stash.URN().ApplyT(func(pulumi.URN) (bool, error) {
			return true, ctx.Log.Info(count+":\n"+strings.Join(d.changes, "\n"), &pulumi.LogArgs{Resource: stash})
		})
	}
	return stash, err
}

// applyApplication declares what the cluster lacks of the application.
func (d *deployment) applyApplication(ctx context.Context) error {
	desired, err := d.app.ExpandSecrets(os.LookupEnv)
	if err != nil {
		return err
	}
	state, err := live.ReadDefinitions(ctx, d.login(d.outputs.Username, d.outputs.Password))
	if err != nil {
		return err
	}
	options := live.Options{Passwords: live.Passwords(d.outputs), Prune: d.prune}
	if d.Found.Last.Deployed { // a new cluster is a throw-away one itself
		options.Trial = live.Trial{Engines: d.Engine, Stack: d.Topology.Stack}
	}
	results, err := state.Apply(ctx, desired, options)
	return cmp.Or(err, live.CheckPasswords(results, options.Passwords))
}

// served returns a dependency that is fulfilled after some others, when AMQP clients get through the load
// balancers. These notice a little late that a node serves.
func (d *deployment) served(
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
		for _, host := range d.Topology.LoadBalancerHosts {
			if err := d.awaitLoadBalancer(host); err != nil {
				return nil, d.fail(ctx, d.cluster, err)
			}
		}
		return nil, nil
	}).(pulumi.ResourceArrayOutput)
}

// awaitLoadBalancer waits until a broker answers through the load balancer of a host. It tries from a node
// there, if there is one.
func (d *deployment) awaitLoadBalancer(host string) error {
	i := slices.IndexFunc(d.Topology.Nodes, func(n topology.Node) bool { return n.Host == host })
	config, err := d.outputs.TLSConfig()
	if err != nil || i < 0 || d.Found.IsUnreachable(host) {
		return err
	}
	dial := func(ctx context.Context, _, name string) (net.Conn, error) {
		if d.Topology.HasPlainText() {
			return d.dial(ctx, d.Topology.Nodes[i], name, topology.AMQPPort)
		}
		conn, err := d.dial(ctx, d.Topology.Nodes[i], name, topology.AMQPTLSPort)
		config.ServerName = d.Topology.ServerNames()[0]
		return tls.Client(conn, config), err
	}
	return wait.Within(d.waiting, serverTimeout, interval, "the load balancer"+preflight.OnHost(host),
		func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, reportEvery)
			defer cancel()
			return rabbitmq.Greet(ctx, dial, topology.LoadBalancerHost)
		})
}

// dial connects to a port of a host name, from the container of a node.
func (d *deployment) dial(ctx context.Context, from topology.Node, host string, port int) (net.Conn, error) {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	return d.Engine.On(from.Host).Dial(ctx, d.Topology.ContainerName(from), address)
}

// login is a user's way to the nodes, through their engines. It needs no published port: the deployment may
// run on another machine, and may be changing the ports.
type login struct {
	*deployment
	user, password string
	// nodes are those to ask.
	nodes  []topology.NodeOutput
	client *rabbitmq.Client
}

func (d *deployment) login(user, password string) login {
	l := login{deployment: d, user: user, password: password, nodes: d.outputs.Nodes}
	l.client = rabbitmq.New(rabbitmq.Config{
		Username: user, Password: password, Timeout: reportEvery, ListTimeout: time.Minute,
		Locate: func(host string, _ int) (string, bool, error) { return host, false, nil },
		Transport: &http.Transport{
			MaxIdleConnsPerHost: rabbitmq.Concurrency, IdleConnTimeout: time.Second,
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				host, _, _ := net.SplitHostPort(address) // the transport has added a port
				return l.dialNode(ctx, host, topology.ManagementPort)
			},
		},
	})
	return l
}

func (l login) dialNode(ctx context.Context, name string, port int) (net.Conn, error) {
	i := slices.IndexFunc(l.Topology.Nodes, func(n topology.Node) bool { return n.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the cluster has no node %s", name)
	}
	return l.dial(ctx, l.Topology.Nodes[i], name, port)
}

// Outputs are the cluster's, with the nodes' names as their addresses.
func (l login) Outputs() topology.Outputs {
	out := l.outputs
	out.Username, out.Password, out.Nodes, out.AMQPURLs = l.user, l.password, l.nodes, nil
	for _, n := range out.Nodes {
		out.AMQPURLs = append(out.AMQPURLs, "amqp://"+n.Name)
	}
	return out
}

func (l login) RabbitMQ() *rabbitmq.Client { return l.client }

func (l login) DialAMQP(
	ctx context.Context, endpoint string, properties amqp.Table,
) (*amqp.Connection, error) {
	return amqp.DialConfig(endpoint, amqp.Config{
		Properties: properties,
		Dial: func(_, address string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(address) // the library has added a port
			conn, err := l.dialNode(ctx, host, topology.AMQPPort)
			if err != nil {
				return nil, err
			}
			deadline, _ := ctx.Deadline() // the library lifts it from a connection that is open
			return conn, conn.SetDeadline(deadline)
		},
	})
}
