package live

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/operate/cluster"
)

// rejecting is how long a classic queue gets to learn that it rejects messages when it is full, before it
// gets a limit.
const rejecting = 5 * time.Second

// putPolicy returns the requests that make a policy what it is to be.
//
// A classic queue applies the limits of a new policy before it looks whether it is to reject messages when it
// is full (rabbit_amqqueue_process:process_args_policy). It would drop what is over the limit. So it first
// gets the policy without the limits.
func putPolicy(policy, found definitions.Item, hasClassic bool) []request {
	path := pathOf("policies", policy.VHost, policy.Name)
	whole := body(policy, "pattern", "definition", "apply-to", "priority")
	requests := []request{{method: http.MethodPut, path: path, body: whole}}
	rejects := func(i definitions.Item) bool {
		return strings.HasPrefix(text(i.Object("definition")["overflow"]), "reject")
	}
	unlimited := maps.Clone(policy.Object("definition"))
	maps.DeleteFunc(unlimited, func(key string, _ any) bool { return strings.HasPrefix(key, "max-length") })
	limited := len(unlimited) < len(policy.Object("definition"))
	known := rejects(found) && text(found.Properties["pattern"]) == text(policy.Properties["pattern"])
	if !hasClassic || !limited || !rejects(policy) || known {
		return requests
	}
	first := maps.Clone(whole)
	first["definition"] = unlimited
	requests[0].after = rejecting
	return append([]request{{method: http.MethodPut, path: path, body: first}}, requests...)
}

// hasClassicQueues tells whether a virtual host has classic queues.
func hasClassicQueues(actual *definitions.Application, vhost string) bool {
	return slices.ContainsFunc(actual.Of(definitions.Queue), func(q definitions.Item) bool {
		return q.VHost == vhost && (q.QueueType() == "" || q.QueueType() == cluster.Classic)
	})
}
