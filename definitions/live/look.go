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

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/operate/cluster"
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

// State is what a cluster has, as one node knows it.
type State struct {
	Actual *definitions.Application
	// Owned is what the cluster remembers of earlier declarations.
	Owned definitions.Owned
	// Plugins are those that the node has enabled.
	Plugins []string

	cluster *cluster.Cluster
	node    topology.NodeOutput
}

// Look asks the first node that answers what the cluster has. All later requests go to the same node, so that
// its answers fit together.
func Look(ctx context.Context, c *cluster.Cluster) (*State, error) {
	var refusal error
	state, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (*State, error) {
		state, err := lookAt(ctx, c, node)
		var answer *rabbitmq.StatusError
		if errors.As(err, &answer) && answer.Code == http.StatusUnauthorized {
			// Another node may accept them: one that has lost its data knows no users.
			refusal = fmt.Errorf("%s refuses the name or the password of the administrator %s. If somebody has "+
				"changed this user in RabbitMQ, `pulumi up` does not undo that: `warren doctor --stack %s` shows "+
				"the commands that fix it", node.Name, c.Outputs().Username, c.Stack())
		}
		return state, err
	})
	switch {
	case err == nil:
		return state, nil
	case refusal != nil && ctx.Err() == nil:
		return nil, refusal
	}
	return nil, fmt.Errorf("read what the cluster has: %w", err)
}

func lookAt(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*State, error) {
	var loaded, vhosts, exchanges json.RawMessage
	var nodes []struct {
		Name    string   `json:"name"`
		Plugins []string `json:"enabled_plugins"`
	}
	for _, question := range []struct {
		path string
		into any
	}{
		{"definitions", &loaded},
		{"vhosts", &vhosts},
		{"exchanges?disable_stats=true", &exchanges},
		{"nodes?columns=name,enabled_plugins", &nodes},
	} {
		if err := c.GetWithin(ctx, node, listTimeout, question.path, question.into); err != nil {
			return nil, err
		}
	}
	state := &State{cluster: c, node: node}
	for _, n := range nodes {
		if n.Name == node.NodeName {
			state.Plugins = n.Plugins
		}
	}
	var err error
	if state.Owned, err = definitions.OwnersValue(loaded); err != nil {
		return nil, err
	}
	state.Actual, err = definitions.FromDefinitions(loaded, vhosts, exchanges)
	return state, err
}

// Target is the cluster as one that an application is written for.
func (s *State) Target() (definitions.Target, error) {
	outputs := s.cluster.Outputs()
	series, err := topology.ParseSeries(outputs.RabbitMQSeries)
	return definitions.Target{Series: series, Plugins: s.Plugins, Reserved: Reserved(outputs)}, err
}

// Reserved are the users that no application may declare: the administrator and Warren's own.
func Reserved(outputs topology.Outputs) []string {
	return []string{outputs.Username, topology.AgentUsername}
}

// Export writes what the cluster has as an application's file, without passwords and Warren's own users.
func (s *State) Export() ([]byte, error) {
	return definitions.Render(s.Actual.Portable(Reserved(s.cluster.Outputs()), topology.ManagedTag))
}

// Mistakes are what keeps an export from being declared. RabbitMQ allows more than files may have, such as a
// dead-letter exchange that does not exist.
func (s *State) Mistakes(export []byte) (topology.Problems, error) {
	target, err := s.Target()
	if err != nil {
		return nil, err
	}
	_, err = definitions.Parse(target, definitions.Source{Name: "export", Text: export})
	var mistakes topology.Problems
	if errors.As(err, &mistakes) {
		return mistakes, nil
	}
	return nil, err
}

// most is how many names are listed before the rest is only counted.
const most = 5

// Foreign names what the cluster has that another application than own could have brought: what own lacks, or
// describes differently. It is empty for a new cluster, and for one in which a part of own was declared.
func (s *State) Foreign(own *definitions.Application) []string {
	same := map[definitions.ID]bool{{Kind: definitions.VHost, Name: "/"}: true}
	for _, id := range definitions.Diff(own, s.Actual, s.Owned, nil).Present {
		same[id] = true
	}
	var names []string
	for _, item := range s.Actual.Portable(Reserved(s.cluster.Outputs()), topology.ManagedTag).Items {
		if !same[item.ID] {
			names = append(names, item.String())
		}
	}
	if len(names) > most {
		names = append(names[:most], fmt.Sprintf("and %d more", len(names)-most))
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

// Fallback returns the passwords, and random ones for the new users that have none. A user that exists keeps
// the password that it has.
func (s *State) Fallback(passwords map[string]string, app *definitions.Application) map[string]string {
	all := map[string]string{}
	maps.Copy(all, passwords)
	for _, user := range app.DrawnUsers() {
		_, exists := s.Actual.Find(definitions.ID{Kind: definitions.User, Name: user})
		if all[user] == "" && !exists {
			all[user] = rand.Text()
		}
	}
	return all
}
