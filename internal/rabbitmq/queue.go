package rabbitmq

import (
	"math"
	"slices"
)

// QueueName names a queue.
type QueueName struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
}

// HasNoPath reports whether the management API can't be asked about a queue.
func (q QueueName) HasNoPath() bool { return HasNoPath(q.VHost) || HasNoPath(q.Name) }

// HasNoPath reports whether a name can't be part of a path of the management API: its server takes these
// names for steps in the path, however they are written.
func HasNoPath(name string) bool { return name == "" || name == "." || name == ".." }

// Queue is a queue as the management API lists it without statistics.
type Queue struct {
	VHost      string         `json:"vhost"`
	Name       string         `json:"name"`
	Type       string         `json:"type"`
	State      State          `json:"state"`
	Node       string         `json:"node"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Exclusive  bool           `json:"exclusive"`
	Arguments  map[string]any `json:"arguments"`
	// Policy is what the policies in effect say; 3.10 does not tell.
	Policy map[string]any `json:"effective_policy_definition"`
	// Leader is the node that leads a quorum queue or stream, or led it last.
	Leader string `json:"leader"`
	// Members are the nodes with a replica of a quorum queue or stream; Online those of them that run. 3.10
	// tells neither of a stream.
	Members []string `json:"members"`
	Online  []string `json:"online"`
	// Mirrors are the nodes with a mirror of a classic queue, in 3.x; SyncedMirrors those with all
	// messages.
	Mirrors       []string `json:"slave_nodes"`
	SyncedMirrors []string `json:"synchronised_slave_nodes"`
}

// FullName is the queue's name with its virtual host.
func (q Queue) FullName() QueueName { return QueueName{VHost: q.VHost, Name: q.Name} }

// State is what the management API says a queue does: "running", "minority", "down", ...
type State string

// running is the state of a queue that can be used.
const running State = "running"

// UnmarshalText reads a state. Lists of 3.x without statistics call every queue "live" whose node runs.
func (s *State) UnmarshalText(text []byte) error {
	if *s = State(text); *s == "live" {
		*s = running
	}
	return nil
}

// Runs tells whether a classic queue can be used.
func (s State) Runs() bool { return slices.Contains([]State{running, "idle", "flow", "syncing"}, s) }

// Asked is the number of replicas that a policy or argument asks for; 0 if none does.
func (q Queue) Asked() int {
	for _, candidate := range []any{
		q.Policy["target-group-size"], q.Arguments["x-quorum-target-group-size"],
		q.Arguments["x-quorum-initial-group-size"], q.Arguments["x-initial-cluster-size"],
	} {
		if n, ok := candidate.(float64); ok && n >= 1 && n == math.Trunc(n) {
			return int(n)
		}
	}
	return 0
}
