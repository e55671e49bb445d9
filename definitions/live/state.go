package live

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// listTimeout is the timeout for exporting all definitions of a cluster, and for the other reads that make
	// up a State. The export is not paginated, because RabbitMQ sorts all queues again for every page.
	listTimeout = time.Minute
	// changeTimeout is the timeout for one change. A busy cluster takes seconds to create a quorum queue, and
	// an abandoned request can leave a queue whose replicas are not running.
	changeTimeout = 30 * time.Second
)

// Cluster provides access to a running cluster. Package operate/cluster implements it.
type Cluster interface {
	Outputs() topology.Outputs
	// RabbitMQ returns a client that logs in as the administrator.
	RabbitMQ() *rabbitmq.Client
	DialAMQP(ctx context.Context, endpoint string, properties amqp.Table) (*amqp.Connection, error)
}

// State contains the definitions of a cluster, as read from one node.
type State struct {
	// Actual contains the definitions that existed in the cluster when it was last read.
	Actual *definitions.Application
	// Owned is the cluster's record of which definitions Warren has declared from files.
	Owned definitions.Owned
	// Plugins lists the plugins that are enabled on the node.
	Plugins []string

	// access is the cluster's record of the access that has been taken away.
	access  definitions.AccessRecord
	cluster Cluster
	node    topology.NodeOutput
	// evaluate evaluates Erlang code on node, and may do so twice. It is nil for a [Remote].
	evaluate erlang.Evaluator
}

// Read reads the cluster's definitions and plugins from the first node that responds. All later requests go
// to the same node, so that the responses are consistent.
func Read(ctx context.Context, c Cluster) (*State, error) { return read(ctx, c, true) }

// ReadDefinitions is like [Read] but omits the plugins, which a node does not report right after it has
// started.
func ReadDefinitions(ctx context.Context, c Cluster) (*State, error) { return read(ctx, c, false) }

func read(ctx context.Context, c Cluster, withPlugins bool) (*State, error) {
	s := &State{cluster: c}
	s.evaluate = func(ctx context.Context, script string) (string, error) {
		return c.RabbitMQ().Evaluator(s.node.NodeName)(ctx, script)
	}
	var authErr error
	err := s.onAnyNode(ctx, c.Outputs().Nodes, func() error {
		err := s.Refresh(ctx)
		if err == nil && withPlugins {
			err = s.readPlugins(ctx)
		}
		if rabbitmq.IsUnauthorized(err) {
			// Another node may still accept the credentials, because a node that has lost its data has no users.
			authErr = fmt.Errorf("%s rejected the user name or password of the administrator %s. If this user was "+
				"changed in RabbitMQ, `pulumi up` does not undo the change. Run `warren doctor --stack %s` to see the "+
				"commands that fix it", s.node.Name, c.Outputs().Username, c.Outputs().QualifiedStack())
		}
		return err
	})
	switch {
	case err == nil:
		return s, nil
	case authErr != nil && ctx.Err() == nil:
		return nil, authErr
	}
	return nil, fmt.Errorf("reading the cluster's definitions: %w", err)
}

// onAnyNode sets s.node to each node in turn and calls try, until try succeeds.
func (s *State) onAnyNode(ctx context.Context, nodes []topology.NodeOutput, try func() error) error {
	failures := []error{observe.ErrNoNodeAnswers}
	for _, node := range nodes {
		s.node = node
		err := try()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		failures = append(failures, fmt.Errorf("%s: %w", s.node.Name, err))
	}
	return errors.Join(failures...)
}

// Refresh reads the definitions again, which updates Actual and Owned.
func (s *State) Refresh(ctx context.Context) (err error) {
	var export, vhosts, exchanges json.RawMessage
	get := func(path string, into any) error {
		return s.cluster.RabbitMQ().Do(ctx, s.node.NodeName, listTimeout, http.MethodGet, path, nil, into)
	}
	if err := get("definitions", &export); err != nil {
		return err
	}
	if err := get("vhosts", &vhosts); err != nil {
		return err
	}
	if err := get("exchanges?disable_stats=true", &exchanges); err != nil {
		return err
	}

	s.Owned, s.access, err = definitions.RecordsInExport(export)
	if err != nil {
		return err
	}
	s.Actual, err = definitions.FromExport(export, vhosts, exchanges)
	return err
}

// readPlugins waits until the node reports its plugins. They are part of its statistics, which it first
// collects five seconds after it starts.
func (s *State) readPlugins(ctx context.Context) error {
	const interval = 250 * time.Millisecond
	return wait.Within(ctx, listTimeout, interval, "the node's statistics", func(ctx context.Context) error {
		var node struct {
			Plugins []string `json:"enabled_plugins"`
		}
		// The name is requested too, so that the response always has a field. RabbitMQ encodes an object without
		// fields as [], which cannot be decoded into a struct.
		path := Path("nodes", s.node.NodeName) + "?columns=name,enabled_plugins"
		if err := s.Get(ctx, path, &node); err != nil {
			return wait.Abort(err)
		}
		s.Plugins = node.Plugins
		if s.Plugins == nil {
			return errors.New("the statistics do not list the plugins yet")
		}
		return nil
	})
}

// Target returns the description of the cluster that is needed to parse definitions files for it.
func (s *State) Target() (definitions.Target, error) {
	series, err := topology.ParseSeries(s.cluster.Outputs().RabbitMQSeries)
	return definitions.Target{Series: series, Plugins: s.Plugins, ReservedUsers: s.reservedUsers()}, err
}

// reservedUsers returns the users that an application must not declare, which are the administrator and the
// agent's user.
func (s *State) reservedUsers() []string {
	return []string{s.cluster.Outputs().Username, topology.AgentUsername}
}

// WithDefaultUser returns the application with the stack's default user added, if the stack has one. Only a
// deployment creates or removes that user, because it is part of the stack outputs.
func (s *State) WithDefaultUser(app *definitions.Application) *definitions.Application {
	if _, exists := s.Outputs().Users[topology.DefaultUsername]; !exists {
		return app
	}
	return app.WithDefaultUser()
}

// Overrides returns the cluster's definitions that defeat the desired ones; see [definitions.Overrides].
func (s *State) Overrides(desired *definitions.Application) []definitions.Override {
	return definitions.Overrides(desired, s.Actual, s.Owned, s.reservedUsers())
}

// Export returns the cluster's definitions as a definitions file, without passwords and without Warren's
// internal users.
func (s *State) Export() ([]byte, error) {
	return definitions.Render(s.Actual.Portable(s.reservedUsers(), topology.ManagedTag))
}

// maxListed is the maximum number of names that [State.ForeignDefinitions] lists. Further names are only
// counted.
const maxListed = 5

// ForeignDefinitions lists the cluster's definitions that are missing from the given application or differ
// from it, and that may therefore belong to another application. The result is empty for a new cluster, and
// for a cluster that contains only a subset of the given application.
func (s *State) ForeignDefinitions(app *definitions.Application) []string {
	// The default virtual host exists in every cluster, so it is never foreign.
	matching := map[definitions.ID]bool{{Kind: definitions.VHost, Name: "/"}: true}
	for _, id := range definitions.Diff(app, s.Actual, s.Owned, nil).Present {
		matching[id] = true
	}
	var names []string
	for _, item := range s.Actual.Portable(s.reservedUsers(), topology.ManagedTag).Items {
		if !matching[item.ID] {
			names = append(names, item.String())
		}
	}
	return english.Truncate(names, maxListed)
}

// Passwords returns the passwords of the application's users from the stack outputs, by user name.
func Passwords(outputs topology.Outputs) map[string]string {
	result := map[string]string{}
	for name, user := range outputs.Users {
		result[name] = user.Password
	}
	return result
}

// withRandomPasswords returns a copy of passwords, with a random password added for each new user that has
// none. Existing users keep their current passwords.
func (s *State) withRandomPasswords(
	passwords map[string]string, app *definitions.Application,
) map[string]string {
	all := map[string]string{}
	maps.Copy(all, passwords)
	for _, user := range app.UsersWithoutHash() {
		_, exists := s.Actual.Find(definitions.ID{Kind: definitions.User, Name: user})
		if all[user] == "" && !exists {
			all[user] = rand.Text()
		}
	}
	return all
}
