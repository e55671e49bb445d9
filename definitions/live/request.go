package live

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// request is one call of the management API.
type request struct {
	method, path string
	body         any
	// after is how long to wait before.
	after time.Duration
}

// defaultExchange is how paths name the default exchange, whose name is empty.
const defaultExchange = "amq.default"

// pathOf joins names to a path below /api/.
func pathOf(names ...string) string {
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = url.PathEscape(name)
	}
	return strings.Join(escaped, "/")
}

// body returns what a declaration sends of an item.
func body(item definitions.Item) map[string]any {
	result := map[string]any{}
	for _, key := range bodyKeys[item.Kind] {
		if v, said := item.Properties[key]; said {
			result[key] = v
		}
	}
	return result
}

// commas writes tags as the API takes them in every series.
func commas(tags any) string {
	list, _ := tags.([]any)
	words := make([]string, len(list))
	for i, tag := range list {
		words[i], _ = tag.(string)
	}
	return strings.Join(words, ",")
}

// itemPath returns the path at which a thing is declared, and deleted.
func itemPath(item definitions.Item) string {
	switch item.Kind {
	case definitions.VHost:
		return pathOf("vhosts", item.Name)
	case definitions.User:
		return pathOf("users", item.Name)
	case definitions.Permission:
		return pathOf("permissions", item.VHost, item.Text("user"))
	case definitions.TopicPermission:
		return pathOf("topic-permissions", item.VHost, item.Text("user"))
	case definitions.GlobalParameter:
		return pathOf("global-parameters", item.Name)
	case definitions.Parameter:
		return pathOf("parameters", item.Text("component"), item.VHost, item.Text("name"))
	case definitions.Policy:
		return pathOf("policies", item.VHost, item.Name)
	case definitions.OperatorPolicy:
		return pathOf("operator-policies", item.VHost, item.Name)
	case definitions.Exchange:
		return pathOf("exchanges", item.VHost, item.Name)
	case definitions.Queue:
		return pathOf("queues", item.VHost, item.Name)
	case definitions.Binding: // with all others between the same ends
		kind := "q"
		if item.Text("destination_type") == "exchange" {
			kind = "e"
		}
		return pathOf("bindings", item.VHost, "e", item.Text("source"), kind, item.Text("destination"))
	}
	panic("live: no path for a " + string(item.Kind))
}

// bodyKeys are the properties that a declaration sends as they are.
var bodyKeys = map[definitions.Kind][]string{
	definitions.VHost:           {"description", "default_queue_type", "tags"},
	definitions.Permission:      {"configure", "write", "read"},
	definitions.GlobalParameter: {"name", "value"},
	definitions.Parameter:       {"value"},
	definitions.Policy:          {"pattern", "definition", "apply-to", "priority"},
	definitions.OperatorPolicy:  {"pattern", "definition", "apply-to", "priority"},
	definitions.Exchange:        {"type", "durable", "auto_delete", "internal", "arguments"},
	definitions.Queue:           {"durable", "auto_delete", "arguments"},
	definitions.Binding:         {"routing_key", "arguments"},
}

// put returns the requests that make a thing what it is to be. hash is the hash of a user's password, and
// hashing how it was calculated; empty for the way that RabbitMQ is set to.
func put(item definitions.Item, actual *definitions.Application, hash, hashing string) []request {
	found, _ := actual.Find(item.ID)
	method, settings := http.MethodPut, body(item)
	var more []request
	// Only an import takes names that can't be part of a path, and a topic permission whose exchange is gone.
	if item.Kind == definitions.TopicPermission || hasNoPath(item) {
		return []request{{method: http.MethodPost, path: "definitions", body: item.AsExport()}}
	}
	switch item.Kind {
	case definitions.VHostLimits, definitions.UserLimits:
		return limits(item, found)
	case definitions.Policy:
		return putPolicy(item, found, hasClassicQueues(actual, item.VHost))
	case definitions.VHost:
		settings = body(found) // RabbitMQ resets what a request leaves out
		maps.Copy(settings, body(item))
		if tags, said := settings["tags"]; said {
			settings["tags"] = commas(tags)
		}
		if item.Properties[definitions.KeyProtected] == true {
			path := itemPath(item) + "/deletion/protection"
			more = []request{{method: http.MethodPost, path: path, body: map[string]any{}}}
		}
	case definitions.User:
		settings[definitions.KeyPasswordHash], settings["tags"] = hash, commas(item.Properties["tags"])
		if hashing != "" {
			settings[definitions.KeyHashing] = hashing
		}
	case definitions.Binding:
		method = http.MethodPost
	}
	return append([]request{{method: method, path: itemPath(item), body: settings}}, more...)
}

// hasNoPath reports whether the path of an exchange, a queue or a binding would name something else.
func hasNoPath(item definitions.Item) bool {
	routes := slices.Index(definitions.Kinds, item.Kind) >= slices.Index(definitions.Kinds, definitions.Queue)
	return (routes || item.Kind == definitions.Exchange) &&
		slices.ContainsFunc(strings.Split(itemPath(item), "/"), rabbitmq.HasNoPath)
}

// limits sets the limits that are wanted and deletes the others.
func limits(want, found definitions.Item) []request {
	path := "vhost-limits"
	if want.Kind == definitions.UserLimits {
		path = "user-limits"
	}
	wanted, there := want.Object(definitions.KeyLimits), found.Object(definitions.KeyLimits)
	var requests []request
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		requests = append(requests, request{method: http.MethodPut, path: pathOf(path, want.Name, name),
			body: map[string]any{"value": wanted[name]}})
	}
	for _, name := range slices.Sorted(maps.Keys(there)) {
		if _, said := wanted[name]; !said {
			requests = append(requests, request{method: http.MethodDelete, path: pathOf(path, want.Name, name)})
		}
	}
	return requests
}

// send makes the requests one after another. When ctx ends, no further request begins, but the current one is
// finished: if the declaration of a quorum queue is interrupted, the queue may be left without replicas.
func (s *State) send(ctx context.Context, requests ...request) error {
	for _, r := range requests {
		if wait.Sleep(ctx, r.after) != nil {
			return context.Cause(ctx)
		}
		err := s.cluster.RabbitMQ().Do(context.WithoutCancel(ctx), s.node.NodeName, changeTimeout,
			r.method, r.path, r.body, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

// deleteIncomplete deletes a queue without replicas that a failed declaration may have left. The next
// declaration would take it for complete.
func (s *State) deleteIncomplete(ctx context.Context, id definitions.ID, failure error) error {
	if code := rabbitmq.StatusCode(failure); code != 0 && code < http.StatusInternalServerError {
		return nil // the queue was never begun, or is somebody else's
	}
	ctx = context.WithoutCancel(ctx)
	queue, err := observe.Queue(ctx, s.cluster.RabbitMQ(), s.node.NodeName,
		plan.QueueID{VHost: id.VHost, Name: id.Name})
	switch {
	case rabbitmq.IsNotFound(err):
		return nil
	case err == nil && (queue.Type != topology.QuorumQueue || len(queue.Online()) > 0):
		return nil
	case err == nil:
		err = s.delete(ctx, pathOf("queues", id.VHost, id.Name))
	}
	if err != nil {
		return fmt.Errorf("the queue may be there without replicas; delete it before you declare it again: %w", err)
	}
	return nil
}

// remove deletes a thing that is there. going has all that is removed.
func (s *State) remove(ctx context.Context, item definitions.Item, going map[definitions.ID]bool) error {
	suffix := ""
	switch item.Kind {
	case definitions.VHostLimits, definitions.UserLimits:
		return s.send(ctx, limits(definitions.Item{ID: item.ID}, item)...)
	case definitions.Binding:
		return s.removeBinding(ctx, item)
	case definitions.VHost:
		if err := s.stillEmpty(ctx, item.ID); err != nil {
			return err
		}
	case definitions.TopicPermission:
		// Without an exchange, RabbitMQ would delete all that the user has in the virtual host.
		suffix = "/" + url.PathEscape(cmp.Or(item.Text("exchange"), defaultExchange))
	case definitions.Exchange:
		suffix = "?if-unused=true" // its bindings have gone before it
	case definitions.Queue:
		if item.QueueType() == "" || item.QueueType() == topology.ClassicQueue {
			suffix = "?if-empty=true&if-unused=true" // quorum queues and streams don't know these
		} else if err := s.stillUnused(ctx, item.ID, going); err != nil {
			return err
		}
	}
	return s.delete(ctx, itemPath(item)+suffix)
}

func (s *State) delete(ctx context.Context, path string) error {
	return ignoreNotFound(s.send(ctx, request{method: http.MethodDelete, path: path}))
}

// ignoreNotFound takes it for no error that something is not there.
func ignoreNotFound(err error) error {
	if rabbitmq.IsNotFound(err) {
		return nil
	}
	return err
}

// removeBinding finds the key by which the API knows a binding, and deletes it.
func (s *State) removeBinding(ctx context.Context, item definitions.Item) error {
	var there []struct {
		RoutingKey string         `json:"routing_key"`
		Arguments  map[string]any `json:"arguments"`
		Key        string         `json:"properties_key"`
	}
	path := itemPath(item)
	if err := s.Get(ctx, path, &there); err != nil {
		return err
	}
	for _, binding := range there {
		if definitions.SameBinding(item, binding.RoutingKey, binding.Arguments) {
			return s.delete(ctx, path+"/"+url.PathEscape(binding.Key))
		}
	}
	return nil
}

// errNoPassword says that a user's password is not among the stack's outputs.
func errNoPassword(user, stack string) error {
	return fmt.Errorf("user %s has no password yet: run `warren up --stack %s`, which generates it", user, stack)
}

// overflowDelay is how long a classic queue gets to learn that it rejects messages when it is full, before it
// gets a limit.
const overflowDelay = 5 * time.Second

// putPolicy returns the requests that make a policy what it is to be.
//
// A classic queue applies the limits of a new policy before it looks whether it is to reject messages when it
// is full (rabbit_amqqueue_process:process_args_policy). It would drop what is over the limit. So it first
// gets the policy without the limits.
func putPolicy(policy, found definitions.Item, hasClassic bool) []request {
	path, whole := itemPath(policy), body(policy)
	requests := []request{{method: http.MethodPut, path: path, body: whole}}
	rejects := func(i definitions.Item) bool {
		return strings.HasPrefix(definitions.Text(i.Object("definition")["overflow"]), "reject")
	}
	unlimited := maps.Clone(policy.Object("definition"))
	maps.DeleteFunc(unlimited, func(key string, _ any) bool { return strings.HasPrefix(key, "max-length") })
	limited := len(unlimited) < len(policy.Object("definition"))
	known := rejects(found) && found.Text("pattern") == policy.Text("pattern")
	if !hasClassic || !limited || !rejects(policy) || known {
		return requests
	}
	first := maps.Clone(whole)
	first["definition"] = unlimited
	requests[0].after = overflowDelay
	return append([]request{{method: http.MethodPut, path: path, body: first}}, requests...)
}

// hasClassicQueues reports whether a virtual host has classic queues.
func hasClassicQueues(actual *definitions.Application, vhost string) bool {
	return slices.ContainsFunc(actual.Of(definitions.Queue), func(q definitions.Item) bool {
		return q.VHost == vhost && (q.QueueType() == "" || q.QueueType() == topology.ClassicQueue)
	})
}
