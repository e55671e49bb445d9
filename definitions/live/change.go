package live

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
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

// body has some of an item's properties under the same names.
func body(item definitions.Item, keys ...string) map[string]any {
	result := map[string]any{}
	for _, key := range keys {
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

// put returns the requests that make a thing what it is to be. hash is the hash of a user's password, and
// hashing how it was calculated; empty for the way that RabbitMQ is set to.
func put(item definitions.Item, actual *definitions.Application, hash, hashing string) []request {
	one := func(body any, path ...string) []request {
		return []request{{method: http.MethodPut, path: pathOf(path...), body: body}}
	}
	vhost, p := item.VHost, item.Properties
	switch item.Kind {
	case definitions.VHost:
		found, _ := actual.Find(item.ID) // RabbitMQ resets what a request leaves out
		settings := body(found, "description", "default_queue_type", "tags")
		maps.Copy(settings, body(item, "description", "default_queue_type", "tags"))
		if tags, said := settings["tags"]; said {
			settings["tags"] = commas(tags)
		}
		requests := one(settings, "vhosts", item.Name)
		if p[definitions.KeyProtected] == true {
			path := pathOf("vhosts", item.Name, "deletion", "protection")
			requests = append(requests, request{method: http.MethodPost, path: path, body: map[string]any{}})
		}
		return requests
	case definitions.User:
		settings := map[string]any{definitions.KeyPasswordHash: hash, "tags": commas(p["tags"])}
		if hashing != "" {
			settings[definitions.KeyHashing] = hashing
		}
		return one(settings, "users", item.Name)
	case definitions.VHostLimits, definitions.UserLimits:
		found, _ := actual.Find(item.ID)
		return limits(item, found)
	case definitions.Permission:
		return one(body(item, "configure", "write", "read"), "permissions", vhost, text(p["user"]))
	case definitions.TopicPermission:
		return one(body(item, "exchange", "write", "read"), "topic-permissions", vhost, text(p["user"]))
	case definitions.GlobalParameter:
		return one(body(item, "name", "value"), "global-parameters", item.Name)
	case definitions.Parameter:
		return one(body(item, "value"), "parameters", text(p["component"]), vhost, text(p["name"]))
	case definitions.Policy:
		found, _ := actual.Find(item.ID)
		return putPolicy(item, found, hasClassicQueues(actual, vhost))
	case definitions.OperatorPolicy:
		return one(body(item, "pattern", "definition", "apply-to", "priority"),
			"operator-policies", vhost, item.Name)
	case definitions.Exchange:
		return one(body(item, "type", "durable", "auto_delete", "internal", "arguments"),
			"exchanges", vhost, item.Name)
	case definitions.Queue:
		return one(body(item, "durable", "auto_delete", "arguments"), "queues", vhost, item.Name)
	case definitions.Binding:
		return []request{
			{method: http.MethodPost, path: bindingPath(item), body: body(item, "routing_key", "arguments")}}
	}
	panic("application: no way to declare a " + string(item.Kind))
}

func text(v any) string { s, _ := v.(string); return s }

// bindingPath is the path of all bindings between the two ends of one.
func bindingPath(binding definitions.Item) string {
	p := binding.Properties
	kind := "q"
	if text(p["destination_type"]) == "exchange" {
		kind = "e"
	}
	return pathOf("bindings", binding.VHost, "e", text(p["source"]), kind, text(p["destination"]))
}

// limits sets the limits that are wanted and deletes the others.
func limits(want, found definitions.Item) []request {
	path := "vhost-limits"
	if want.Kind == definitions.UserLimits {
		path = "user-limits"
	}
	wanted, _ := want.Properties["limits"].(map[string]any)
	there, _ := found.Properties["limits"].(map[string]any)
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
		err := s.cluster.Send(context.WithoutCancel(ctx), s.node, changeTimeout, r.method, r.path, r.body)
		if err != nil {
			return err
		}
	}
	return nil
}

// clearAway deletes a queue without replicas that a failed declaration may have left. The next declaration
// would take it for complete.
func (s *State) clearAway(ctx context.Context, id definitions.ID, failure error) error {
	var refused *rabbitmq.StatusError
	if errors.As(failure, &refused) && refused.Code < http.StatusInternalServerError {
		return nil // the queue was never begun, or is somebody else's
	}
	ctx = context.WithoutCancel(ctx)
	queue, err := s.cluster.QueueOn(ctx, s.node, id.VHost, id.Name)
	var status *rabbitmq.StatusError
	switch {
	case errors.As(err, &status) && status.Code == http.StatusNotFound:
		return nil
	case err == nil && (queue.Type != cluster.Quorum || len(queue.Online()) > 0):
		return nil
	case err == nil:
		err = ignoreGone(s.send(ctx, request{method: http.MethodDelete, path: pathOf("queues", id.VHost, id.Name)}))
	}
	if err != nil {
		return fmt.Errorf("the queue may be there without replicas; delete it before you declare it again: %w", err)
	}
	return nil
}

// remove deletes a thing that is there. going has all that is removed.
func (s *State) remove(ctx context.Context, item definitions.Item, going map[definitions.ID]bool) error {
	vhost, p := item.VHost, item.Properties
	var path string
	switch item.Kind {
	case definitions.VHost:
		path = pathOf("vhosts", item.Name)
		if err := s.stillEmpty(ctx, item.ID); err != nil {
			return err
		}
	case definitions.User:
		path = pathOf("users", item.Name)
	case definitions.VHostLimits, definitions.UserLimits:
		none := definitions.Item{ID: item.ID, Properties: map[string]any{}}
		return s.send(ctx, limits(none, item)...)
	case definitions.Permission:
		path = pathOf("permissions", vhost, text(p["user"]))
	case definitions.TopicPermission:
		// Without an exchange, RabbitMQ would delete all that the user has in the virtual host.
		exchange := cmp.Or(text(p["exchange"]), defaultExchange)
		path = pathOf("topic-permissions", vhost, text(p["user"]), exchange)
	case definitions.GlobalParameter:
		path = pathOf("global-parameters", item.Name)
	case definitions.Parameter:
		path = pathOf("parameters", text(p["component"]), vhost, text(p["name"]))
	case definitions.Policy:
		path = pathOf("policies", vhost, item.Name)
	case definitions.OperatorPolicy:
		path = pathOf("operator-policies", vhost, item.Name)
	case definitions.Exchange:
		path = pathOf("exchanges", vhost, item.Name) + "?if-unused=true" // its bindings have gone before it
	case definitions.Queue:
		path = pathOf("queues", vhost, item.Name)
		if item.QueueType() == "" || item.QueueType() == cluster.Classic {
			path += "?if-empty=true&if-unused=true" // quorum queues and streams don't know these
		} else if err := s.stillUnused(ctx, item.ID, going); err != nil {
			return err
		}
	case definitions.Binding:
		return s.removeBinding(ctx, item)
	default:
		panic("application: no way to remove a " + string(item.Kind))
	}
	return ignoreGone(s.send(ctx, request{method: http.MethodDelete, path: path}))
}

// ignoreGone takes what is not there any more for removed.
func ignoreGone(err error) error {
	var refused *rabbitmq.StatusError
	if errors.As(err, &refused) && refused.Code == http.StatusNotFound {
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
	path := bindingPath(item)
	if err := s.cluster.GetWithin(ctx, s.node, changeTimeout, path, &there); err != nil {
		return err
	}
	for _, binding := range there {
		found := definitions.SameBinding(item, binding.RoutingKey, binding.Arguments)
		if found {
			key := path + "/" + url.PathEscape(binding.Key)
			return ignoreGone(s.send(ctx, request{method: http.MethodDelete, path: key}))
		}
	}
	return nil
}

// errNoPassword says that a user's password is not among the stack's outputs.
func errNoPassword(user, stack string) error {
	return fmt.Errorf("user %s has no password yet: run `pulumi up --stack %s`, which generates it", user, stack)
}
