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

	"warren/definitions"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// request is one request to the management API.
type request struct {
	method, path string
	body         any
}

// defaultExchange is the name that management API paths use for the default exchange, whose real name is
// empty.
const defaultExchange = "amq.default"

// Path escapes the names and joins them into a management API path, relative to /api/.
func Path(names ...string) string {
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = url.PathEscape(name)
	}
	return strings.Join(escaped, "/")
}

// requestBody returns the properties of an item that are sent when it is declared.
func requestBody(item definitions.Item) map[string]any {
	result := map[string]any{}
	for _, key := range bodyKeys[item.Kind] {
		if v, ok := item.Properties[key]; ok {
			result[key] = v
		}
	}
	return result
}

// joinTags formats tags as a comma-separated string, which the API accepts in every release series.
func joinTags(tags any) string {
	list, _ := tags.([]any)
	words := make([]string, len(list))
	for i, tag := range list {
		words[i], _ = tag.(string)
	}
	return strings.Join(words, ",")
}

// itemPath returns the path that is used to declare and delete an item.
func itemPath(item definitions.Item) string {
	switch item.Kind {
	case definitions.VHost:
		return Path("vhosts", item.Name)
	case definitions.User:
		return Path("users", item.Name)
	case definitions.Permission:
		return Path("permissions", item.VHost, item.Text("user"))
	case definitions.TopicPermission:
		return Path("topic-permissions", item.VHost, item.Text("user"))
	case definitions.GlobalParameter:
		return Path("global-parameters", item.Name)
	case definitions.Parameter:
		return Path("parameters", item.Text("component"), item.VHost, item.Text("name"))
	case definitions.Policy:
		return Path("policies", item.VHost, item.Name)
	case definitions.OperatorPolicy:
		return Path("operator-policies", item.VHost, item.Name)
	case definitions.Exchange:
		return Path("exchanges", item.VHost, item.Name)
	case definitions.Queue:
		return Path("queues", item.VHost, item.Name)
	case definitions.Binding: // All bindings with the same source and destination share one path.
		destinationKind := "q"
		if item.Text("destination_type") == "exchange" {
			destinationKind = "e"
		}
		return Path("bindings", item.VHost, "e", item.Text("source"), destinationKind, item.Text("destination"))
	}
	panic("live: no path for a " + string(item.Kind))
}

// bodyKeys lists, for each kind, the properties that are sent unchanged in a declaration.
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

// declareRequests returns the requests that create or update an item. actual contains the definitions that
// the cluster has now. For a user, hash is the password hash and algorithm is the hashing algorithm. An
// empty algorithm selects RabbitMQ's configured default.
func declareRequests(
	item definitions.Item, actual *definitions.Application, hash, algorithm string,
) []request {
	existing, _ := actual.Find(item.ID)
	method := http.MethodPut
	settings := requestBody(item)
	var followUps []request
	// Three cases need the endpoint that imports definitions. Only that endpoint accepts a topic permission for
	// an exchange that does not exist, a name that cannot appear in a path, and a value of any size.
	if item.Kind == definitions.TopicPermission || hasUnaddressableName(item) || isLargeParameter(item) {
		return []request{{method: http.MethodPost, path: "definitions", body: item.AsExport()}}
	}
	switch item.Kind {
	case definitions.VHostLimits, definitions.UserLimits:
		return limitRequests(item, existing)
	case definitions.VHost:
		settings = requestBody(existing) // RabbitMQ resets any property that the request omits.
		maps.Copy(settings, requestBody(item))
		if tags, ok := settings["tags"]; ok {
			settings["tags"] = joinTags(tags)
		}
		if item.Properties[definitions.KeyProtected] == true {
			path := itemPath(item) + "/deletion/protection"
			followUps = []request{{method: http.MethodPost, path: path, body: map[string]any{}}}
		}
	case definitions.User:
		settings[definitions.KeyPasswordHash] = hash
		settings["tags"] = joinTags(item.Properties["tags"])
		if algorithm != "" {
			settings[definitions.KeyHashingAlgorithm] = algorithm
		}
	case definitions.Binding:
		method = http.MethodPost
	}
	return append([]request{{method: method, path: itemPath(item), body: settings}}, followUps...)
}

// hasUnaddressableName reports whether an exchange, a queue or a binding has a name such as "..", which
// cannot be used in a path because the path would refer to a different resource.
func hasUnaddressableName(item definitions.Item) bool {
	kinds := []definitions.Kind{definitions.Exchange, definitions.Queue, definitions.Binding}
	return slices.Contains(kinds, item.Kind) &&
		slices.ContainsFunc(strings.Split(itemPath(item), "/"), rabbitmq.IsUnaddressable)
}

// isLargeParameter reports whether an item is a global parameter with a large value, such as one of Warren's
// records. Since 4.3.8, RabbitMQ ends a request other than an import if its decoded body takes up 64 MB,
// which is many times the size of the JSON. No setting changes that.
func isLargeParameter(item definitions.Item) bool {
	const maxSmallBytes = 128 << 10
	return item.Kind == definitions.GlobalParameter &&
		len(definitions.Canonical(item.Properties)) > maxSmallBytes
}

// limitRequests returns the requests that set the desired limits and delete all other limits.
func limitRequests(want, existing definitions.Item) []request {
	path := "vhost-limits"
	if want.Kind == definitions.UserLimits {
		path = "user-limits"
	}
	wanted := want.Object(definitions.KeyLimits)
	current := existing.Object(definitions.KeyLimits)
	var requests []request
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		requests = append(requests, request{method: http.MethodPut, path: Path(path, want.Name, name),
			body: map[string]any{"value": wanted[name]}})
	}
	for _, name := range slices.Sorted(maps.Keys(current)) {
		if _, ok := wanted[name]; !ok {
			requests = append(requests, request{method: http.MethodDelete, path: Path(path, want.Name, name)})
		}
	}
	return requests
}

// send sends the requests in order. When ctx is canceled, it finishes the current request but starts no
// further ones, because interrupting the declaration of a quorum queue can leave the queue without
// replicas.
func (s *State) send(ctx context.Context, requests ...request) error {
	for _, r := range requests {
		if ctx.Err() != nil {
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

// wasRejected reports whether a request that has failed is known to have had no effect.
func wasRejected(err error) bool {
	code := rabbitmq.StatusCode(err)
	return code != 0 && code < http.StatusInternalServerError
}

// deleteIncomplete is called after the declaration of a queue has failed with declareErr. If the failure
// has left a quorum queue without online replicas, it deletes that queue. The next declaration would
// otherwise assume that the queue is complete.
func (s *State) deleteIncomplete(ctx context.Context, id definitions.ID, declareErr error) error {
	if wasRejected(declareErr) {
		return nil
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
		err = s.Delete(ctx, Path("queues", id.VHost, id.Name))
	}
	if err != nil {
		return fmt.Errorf("the queue may exist without replicas; delete it before you declare it again: %w", err)
	}
	return nil
}

// remove deletes an existing definition. The set named removing contains this and all other definitions
// that are being removed. If acceptLoss is true, it also deletes a queue that contains messages.
func (s *State) remove(
	ctx context.Context, item definitions.Item, removing map[definitions.ID]bool, acceptLoss bool,
) error {
	suffix := ""
	switch item.Kind {
	case definitions.VHostLimits, definitions.UserLimits:
		return s.send(ctx, limitRequests(definitions.Item{ID: item.ID}, item)...)
	case definitions.Binding:
		if _, to := item.Ends(); to.Kind == definitions.Queue && removing[to] {
			return nil // RabbitMQ has deleted the binding together with its queue.
		}
		return s.removeBinding(ctx, item)
	case definitions.VHost:
		if err := s.checkStillEmpty(ctx, item.ID); err != nil {
			return err
		}
	case definitions.TopicPermission:
		// If the path named no exchange, RabbitMQ would delete all of the user's topic permissions in the virtual
		// host.
		suffix = "/" + url.PathEscape(cmp.Or(item.Text("exchange"), defaultExchange))
	case definitions.Exchange:
		// The exchange's own bindings have already been removed, so any remaining binding is new and must prevent
		// the deletion.
		suffix = "?if-unused=true"
	case definitions.Queue:
		if item.QueueType() != "" && item.QueueType() != topology.ClassicQueue {
			return s.deleteReplicated(ctx, item.ID, acceptLoss)
		}
		suffix = "?if-empty=true&if-unused=true" // Only classic queues support these conditions.
		if acceptLoss {
			suffix = "?if-unused=true"
		}
	}
	return s.Delete(ctx, itemPath(item)+suffix)
}

// Delete deletes a resource through the management API without any safety checks. It is not an error if the
// resource does not exist.
func (s *State) Delete(ctx context.Context, path string) error {
	return ignoreNotFound(s.send(ctx, request{method: http.MethodDelete, path: path}))
}

// ignoreNotFound returns nil if err is a 404 response, and err otherwise.
func ignoreNotFound(err error) error {
	if rabbitmq.IsNotFound(err) {
		return nil
	}
	return err
}

// removeBinding looks up the key that identifies a binding in the management API, and deletes the binding.
func (s *State) removeBinding(ctx context.Context, item definitions.Item) error {
	var bindings []struct {
		RoutingKey string         `json:"routing_key"`
		Arguments  map[string]any `json:"arguments"`
		Key        string         `json:"properties_key"`
	}
	path := itemPath(item)
	// An auto-delete exchange is gone once its last queue has been deleted.
	if _, err := s.Find(ctx, path, &bindings); err != nil {
		return err
	}
	for _, binding := range bindings {
		if definitions.SameBinding(item, binding.RoutingKey, binding.Arguments) {
			return s.Delete(ctx, path+"/"+url.PathEscape(binding.Key))
		}
	}
	return nil
}

// errNoPassword returns the error for a user whose password is not in the stack outputs.
func errNoPassword(user, stack string) error {
	return fmt.Errorf("user %s has no password yet: run `warren up --stack %s`, which generates it", user, stack)
}
