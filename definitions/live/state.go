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
	"warren/internal/observe"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// listTimeout bounds the export of a whole cluster's definitions. It is one answer: RabbitMQ sorts all
	// queues for every page of a paged one.
	listTimeout = time.Minute
	// changeTimeout bounds one change. A busy cluster takes seconds to found a quorum queue, and what is given
	// up on half way leaves a record whose members do not run.
	changeTimeout = 30 * time.Second
)

// unknown stands for a number that RabbitMQ does not tell just now.
const unknown = -1

// Cluster is the way to a running cluster. The handle of package operate/cluster is one.
type Cluster interface {
	Outputs() topology.Outputs
	// RabbitMQ returns a client that logs in as the administrator.
	RabbitMQ() *rabbitmq.Client
	DialAMQP(ctx context.Context, endpoint string, properties amqp.Table) (*amqp.Connection, error)
}

// State is what a cluster has, as one node knows it.
type State struct {
	Actual *definitions.Application
	// Owned is what the cluster remembers of earlier declarations.
	Owned definitions.Owned
	// Plugins are those that the node has enabled.
	Plugins []string

	cluster Cluster
	node    topology.NodeOutput
}

// Read asks the first node that answers what the cluster has. All later requests go to the same node, so that
// its answers fit together.
func Read(ctx context.Context, c Cluster) (*State, error) { return read(ctx, c, true) }

// ReadDefinitions is [Read] without the plugins, which a node that has just started does not tell.
func ReadDefinitions(ctx context.Context, c Cluster) (*State, error) { return read(ctx, c, false) }

func read(ctx context.Context, c Cluster, plugins bool) (*State, error) {
	s := &State{cluster: c}
	var refusal error
	err := s.onAnyNode(ctx, c.Outputs().Nodes, func() error {
		err := s.Refresh(ctx)
		if err == nil && plugins {
			err = s.readPlugins(ctx)
		}
		if rabbitmq.IsUnauthorized(err) {
			// Another node may accept them: one that has lost its data knows no users.
			refusal = fmt.Errorf("%s refuses the name or the password of the administrator %s. If somebody has "+
				"changed this user in RabbitMQ, `pulumi up` does not undo that: `warren doctor --stack %s` shows "+
				"the commands that fix it", s.node.Name, c.Outputs().Username, c.Outputs().Stack)
		}
		return err
	})
	switch {
	case err == nil:
		return s, nil
	case refusal != nil && ctx.Err() == nil:
		return nil, refusal
	}
	return nil, fmt.Errorf("read what the cluster has: %w", err)
}

// onAnyNode makes one node after the other the one that is asked, until try succeeds.
func (s *State) onAnyNode(ctx context.Context, nodes []topology.NodeOutput, try func() error) error {
	failures := []error{observe.ErrNoNodeAnswers}
	for _, s.node = range nodes {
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
	for _, list := range []struct {
		path string
		into any
	}{
		{"definitions", &export},
		{"vhosts", &vhosts},
		{"exchanges?disable_stats=true", &exchanges},
	} {
		err := s.cluster.RabbitMQ().Do(ctx, s.node.NodeName, listTimeout, http.MethodGet, list.path, nil, list.into)
		if err != nil {
			return err
		}
	}
	if s.Owned, err = definitions.OwnedInExport(export); err != nil {
		return err
	}
	s.Actual, err = definitions.FromExport(export, vhosts, exchanges)
	return err
}

// readPlugins waits until the node tells its plugins. They are among its statistics, which it collects for
// the first time five seconds after it has started.
func (s *State) readPlugins(ctx context.Context) error {
	const interval = 250 * time.Millisecond
	return wait.Within(ctx, listTimeout, interval, "its statistics", func(ctx context.Context) error {
		var node struct {
			Plugins []string `json:"enabled_plugins"`
		}
		// With the name, because RabbitMQ writes an object without fields as [].
		path := pathOf("nodes", s.node.NodeName) + "?columns=name,enabled_plugins"
		if err := s.Get(ctx, path, &node); err != nil {
			return wait.Abort(err)
		}
		if s.Plugins = node.Plugins; s.Plugins == nil {
			return errors.New("they do not show its plugins")
		}
		return nil
	})
}

// Target is the cluster as one that an application is written for.
func (s *State) Target() (definitions.Target, error) {
	series, err := topology.ParseSeries(s.cluster.Outputs().RabbitMQSeries)
	return definitions.Target{Series: series, Plugins: s.Plugins, Reserved: s.reserved()}, err
}

// reserved are the users that no application may declare: the administrator and Warren's own.
func (s *State) reserved() []string {
	return []string{s.cluster.Outputs().Username, topology.AgentUsername}
}

// Export writes what the cluster has as an application's file, without passwords and Warren's own users.
func (s *State) Export() ([]byte, error) {
	return definitions.Render(s.Actual.Portable(s.reserved(), topology.ManagedTag))
}

// maxListed is how many names are listed before the rest is only counted.
const maxListed = 5

// Foreign names what the cluster has that another application than own could have brought: what own lacks, or
// describes differently. It is empty for a new cluster, and for one in which a part of own was declared.
func (s *State) Foreign(own *definitions.Application) []string {
	same := map[definitions.ID]bool{{Kind: definitions.VHost, Name: "/"}: true}
	for _, id := range definitions.Diff(own, s.Actual, s.Owned, nil).Present {
		same[id] = true
	}
	var names []string
	for _, item := range s.Actual.Portable(s.reserved(), topology.ManagedTag).Items {
		if !same[item.ID] {
			names = append(names, item.String())
		}
	}
	if len(names) > maxListed {
		names = append(names[:maxListed], fmt.Sprintf("and %d more", len(names)-maxListed))
	}
	return names
}

// Passwords are those that the stack has for the application's users.
func Passwords(outputs topology.Outputs) map[string]string {
	result := map[string]string{}
	for name, user := range outputs.Users {
		result[name] = user.Password
	}
	return result
}

// WithRandomPasswords returns the passwords, and random ones for the new users that have none. A user that
// exists keeps the password that it has.
func (s *State) WithRandomPasswords(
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
