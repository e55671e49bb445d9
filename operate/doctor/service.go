package doctor

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

const (
	// inspectTimeout allows for the 20 s that warren_doctor.erl waits at most, and for starting rabbitmqctl
	// on a busy machine.
	inspectTimeout = time.Minute
	// listTimeout limits a request for a list that can have thousands of entries.
	listTimeout = 15 * time.Second
	// recheckInterval is how long a Watcher reuses the results of the service checks.
	recheckInterval = 30 * time.Second
)

// Check is like [Observe], but also checks whether clients are served. It connects as a client, looks inside
// each node, and reads the errors that RabbitMQ has recently sent to other clients.
func Check(ctx context.Context, c *cluster.Cluster) (Status, error) {
	status, err := observeStatus(ctx, c, observe.Full, true)
	if err != nil {
		return status, err
	}
	status.setService(checkService(ctx, c, &status))
	return status, context.Cause(ctx)
}

// Watcher observes a cluster repeatedly. It is safe for concurrent use.
type Watcher struct {
	Cluster *cluster.Cluster

	mu        sync.Mutex
	service   service
	checkedAt time.Time
}

// Check is like the function [Check], but does not repeat the service checks on every call, because they
// start a command-line tool on each node and add lines to its log.
func (w *Watcher) Check(ctx context.Context) (Status, error) {
	status, err := Observe(ctx, w.Cluster)
	if err != nil {
		return status, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.checkedAt) >= recheckInterval {
		checked := checkService(ctx, w.Cluster, &status)
		if ctx.Err() != nil {
			return status, context.Cause(ctx)
		}
		w.service, w.checkedAt = checked, time.Now()
	}
	status.setService(w.service)
	return status, nil
}

// service contains the results of the checks of whether clients are served.
type service struct {
	failures []clientFailure
	// inspections contains the results of warren_doctor.erl, by the name of the node.
	inspections  map[string]inspection
	connections  []clientConnection
	channels     []channelRates
	limits       []limits
	loggedErrors []loggedError
	// queueRates is only read if a channel is in a redelivery loop, because the list is expensive.
	queueRates []queueRates
	// outOfDescriptors lists the nodes that have recently logged a lack of file descriptors.
	outOfDescriptors []string
	// unchecked describes each check that could not be made, with the reason.
	unchecked []string
}

// inspection describes a node from the inside.
type inspection struct {
	Processes []hungProcess
	// Missing lists essential processes that do not exist.
	Missing []string
	// Groups lists the Raft groups that make no progress.
	Groups []raftGroup
	// Queues lists the queues that the node leads.
	Queues []queueLoad
	// Crashed lists the classic queues without a process.
	Crashed []plan.QueueID
	// Deleted lists the quorum queues of which the node is known to have no data.
	Deleted   []plan.QueueID
	Consumers []stuckConsumer
	// Starved lists the idle consumers of the queues that have ready messages, but deliver none.
	Starved []stuckConsumer
	// Publishers lists the connections that flow control keeps blocked.
	Publishers []stuckPublisher
	// Routes describes the bindings that exist, but that the node does not use.
	Routes []string
	// Links lists the shovels and federation links that are not running.
	Links []string
	// Sizes is only measured on a node that is short of memory or disk space.
	Sizes []queueSize
	// Errors maps the name of each field that is unknown to the reason.
	Errors map[string]string
}

// hungProcess is an Erlang process that does not respond.
type hungProcess struct {
	PID, Module, Name string
	// Queue is the queue that the process implements, if any.
	Queue plan.QueueID
	// Mailbox is the number of Erlang messages that wait for the process.
	Mailbox int
	// Suspended is true if sys:resume would let the process continue.
	Suspended bool
	Stack     []string
}

// raftGroup is either a quorum queue, or another group with a name such as rabbitmq_metadata.
type raftGroup struct {
	Name  string
	Queue plan.QueueID
}

// queueLoad contains a queue's message counts and its length limits, which are -1 if they are not set.
type queueLoad struct {
	plan.QueueID
	Ready, Unacknowledged, ReadyBytes int
	// DeadLettered counts the messages that the dead-letter queue has not accepted yet.
	DeadLettered        int
	MaxLength, MaxBytes int
	// Rejects is true if the queue rejects new messages when it is full.
	Rejects bool
	// Blocking is true if a quorum queue has told publishers that it is full, and has not yet revoked that.
	Blocking bool
	// SilentOwner is set for an exclusive queue whose connection has no heartbeats.
	SilentOwner struct{ Connection, Name, User string }
}

// stuckConsumer is a channel that has held messages of a queue for long, and settled none during the check.
type stuckConsumer struct {
	plan.QueueID
	// Connection is the ID of the connection's Erlang process.
	User, Channel, Connection string
	Held, Seconds             int
}

// stuckPublisher is a connection from which RabbitMQ has stopped reading. Connection is the ID of its Erlang
// process.
type stuckPublisher struct{ User, Name, Connection string }

// queueSize contains the bytes that a queue or stream uses on one node.
type queueSize struct {
	plan.QueueID
	Memory, Disk int64
}

// clientConnection is an entry in the management API's list of connections.
type clientConnection struct {
	Node, User, VHost, State string
	Channels                 int64
	Name                     any `json:"user_provided_name"` // A client can send a value of any type.
}

// channelRates describes what happens to the messages of a channel.
type channelRates struct {
	User, VHost string
	Stats       messageStats `json:"message_stats"`
}

func (c channelRates) onlyRedelivers() bool {
	return c.Stats.Redelivered.Rate >= 1 && c.Stats.Acknowledged.Rate == 0
}

// queueRates describes what happens to the messages of a queue.
type queueRates struct {
	plan.QueueID
	Stats messageStats `json:"message_stats"`
}

// limits contains the limits of either a user or a virtual host, such as "max-connections".
type limits struct {
	User, VHost string
	Value       map[string]int64
}

// setService adds the results of the service checks to the status.
func (s *Status) setService(checked service) {
	s.service = checked
	s.service.unchecked = slices.Concat(s.unobserved, checked.unchecked)
	counts := map[plan.QueueID]plan.Maybe[int]{}
	for _, inspected := range checked.inspections {
		for _, q := range inspected.Queues {
			counts[q.QueueID] = plan.Known(q.Unacknowledged)
		}
	}
	for i := range s.Queues {
		s.Queues[i].Unacknowledged = counts[s.Queues[i].QueueID]
	}
}

// serviceCheck runs the service checks concurrently, and collects their results.
type serviceCheck struct {
	cluster *cluster.Cluster
	status  *Status
	// mu guards the fields of service that more than one check writes.
	mu sync.Mutex
	service
}

func checkService(ctx context.Context, c *cluster.Cluster, s *Status) service {
	check := serviceCheck{cluster: c, status: s, service: service{inspections: map[string]inspection{}}}
	var wg sync.WaitGroup
	for _, n := range s.Nodes {
		if n.AMQP {
			wg.Go(func() { check.inspect(ctx, n) })
			wg.Go(func() { check.readLog(ctx, n) })
		}
	}
	wg.Go(func() { check.connect(ctx) })
	wg.Go(func() {
		check.list(ctx, "channels", "?columns=user,vhost,message_stats", &check.channels)
		if slices.ContainsFunc(check.channels, channelRates.onlyRedelivers) {
			check.list(ctx, "queues", "?columns=vhost,name,message_stats", &check.queueRates)
		}
	})
	wg.Go(func() {
		check.list(ctx, "connections", "?columns=node,user,vhost,state,channels,user_provided_name",
			&check.connections)
	})
	wg.Wait()

	check.connections = slices.DeleteFunc(check.connections,
		func(c clientConnection) bool { return c.Name == clientName })
	slices.Sort(check.unchecked)
	return check.service
}

// couldNot records a check that could not be made.
func (c *serviceCheck) couldNot(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unchecked = append(c.unchecked, fmt.Sprintf(format, args...))
}

// list reads a list from the management API, and reports whether it succeeded.
func (c *serviceCheck) list(ctx context.Context, name, query string, result any) bool {
	nodes := c.status.respondingNodes()
	if len(nodes) == 0 {
		return false // Each node has a finding of its own.
	}
	err := c.cluster.RabbitMQ().Do(ctx, nodes[0].NodeName, listTimeout, http.MethodGet, name+query, nil, result)
	if err != nil {
		c.couldNot("list the %s: %v", name, err)
	}
	return err == nil
}

func (c *serviceCheck) connect(ctx context.Context) {
	type user struct {
		Name string
		Tags []string
	}
	var permissions []permission
	var users []user
	listed := c.list(ctx, "permissions", "", &permissions) && c.list(ctx, "users", "?columns=name,tags", &users)
	// A user with tags but no permissions only uses the management API.
	isClient := func(name string) bool {
		hasPermissions := slices.ContainsFunc(permissions, func(p permission) bool { return p.User == name })
		hasTags := slices.ContainsFunc(users, func(u user) bool {
			return u.Name == name && slices.ContainsFunc(u.Tags, isManagementTag)
		})
		return hasPermissions || listed && !hasTags
	}
	var vhostLimits, userLimits []limits
	limitsKnown := listed && c.list(ctx, "vhost-limits", "", &vhostLimits) &&
		c.list(ctx, "user-limits", "", &userLimits)
	c.limits = slices.Concat(vhostLimits, userLimits)
	isLimited := func(l login) bool {
		_, found := c.lowestLimit(l.user, l.vhost)
		return found || !limitsKnown
	}
	// A virtual host that was closed on purpose is only tried if a URL in the stack outputs names it.
	open := slices.DeleteFunc(slices.Clone(permissions), func(p permission) bool {
		_, closed := c.closingLimit(p.User, p.VHost)
		return closed
	})
	outputs := c.cluster.Outputs()
	logins := chooseLogins(outputs, open, isClient)
	c.failures = tryClients(ctx, c.cluster.TLS(), c.status.endpoints(outputs), logins, isLimited)
}

func isManagementTag(tag string) bool {
	return slices.Contains([]string{"management", "policymaker", "monitoring", "administrator"}, tag)
}

func (c *serviceCheck) inspect(ctx context.Context, n NodeStatus) {
	if n.Agent == nil {
		c.couldNot("query the agent of %s", n.Name)
	}
	// Both of these cases have a finding of their own.
	_, frozen := n.agentProblem(peer.VMFrozen, plan.QueueID{})
	if frozen || c.cluster.Outputs().SelfTest.Check(topology.FeatureInspection) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	var result inspection
	call := erlang.Doctor("inspect", map[string]bool{"sizes": n.shortOfMemory() || n.shortOfDisk()})
	if err := c.cluster.Call(ctx, n.NodeOutput, call, &result); err != nil {
		c.couldNot("look inside %.300v", err)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(result.Errors)) {
		c.couldNot("complete the check %q inside %s: %s", name, n.Name, result.Errors[name])
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inspections[n.Name] = result
}

func (c *serviceCheck) readLog(ctx context.Context, n NodeStatus) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	// The period ends before the doctor's own connections begin.
	log, err := c.cluster.Logs(ctx, n.Container, c.status.Time.Add(-errorWindow), c.status.Time)
	if err != nil {
		c.couldNot("search for client errors: %v", err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loggedErrors = addLoggedErrors(c.loggedErrors, log)
	if strings.Contains(log, "emfile") || strings.Contains(log, "out of file descriptors") {
		c.outOfDescriptors = append(c.outOfDescriptors, n.Name)
	}
}
