package doctor

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology"
)

const (
	// logTimeout limits reading the last minute of a node's log.
	logTimeout = 15 * time.Second
	// recheckInterval is how long a Watcher reuses the result of the client check.
	recheckInterval = 30 * time.Second
)

// Check is like [Observe], but also checks whether a client is served: it logs in as the administrator on
// each node and each load balancer. It also counts the dropped messages, and those that are stuck in
// dead-lettering. Unlike [Examine], it does not look for anything else inside the nodes.
func Check(ctx context.Context, c *cluster.Cluster) (Status, error) {
	return (&Watcher{Cluster: c}).Check(ctx)
}

// Watcher observes a cluster repeatedly. It is safe for concurrent use.
type Watcher struct {
	Cluster *cluster.Cluster

	mu        sync.Mutex
	service   service
	checkedAt time.Time
}

// Check is like the function [Check], but does not repeat the client check on every call, because it adds
// lines to each node's log.
func (w *Watcher) Check(ctx context.Context) (Status, error) {
	status, err := observeSettled(ctx, w.Cluster, observe.Listed)
	if err != nil {
		return status, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.checkedAt) >= recheckInterval {
		check := serviceCheck{cluster: w.Cluster, status: &status}
		var wg sync.WaitGroup
		wg.Go(func() { check.connect(ctx, nil) })
		wg.Go(func() { check.countDrops(ctx) })
		wg.Go(func() { check.findStuckQueues(ctx) })
		wg.Go(func() { check.findBlockedExchanges(ctx) })
		wg.Wait()
		check.findDeliveryLimits(ctx)
		if ctx.Err() != nil {
			return status, context.Cause(ctx)
		}
		w.service, w.checkedAt = check.service, time.Now()
	}
	status.setService(w.service)
	return status, nil
}

// service contains the results of the checks of whether clients are served. [Check] leaves out the results
// from the logs, and most of those from inside the nodes.
type service struct {
	failures []clientFailure
	// inspections contains the results of warren_doctor.erl, by the name of the node.
	inspections  map[string]inspection
	loggedErrors []loggedError
	// outOfDescriptors lists the nodes that have recently logged a lack of file descriptors.
	outOfDescriptors []string
	// withoutLogs lists the nodes whose Docker engine is configured to keep no log that it can return.
	withoutLogs []string
	drops       *Drops
	// dropsAtLimit counts the drops at a delivery limit, by the name of the node.
	dropsAtLimit map[string]int64
	// deliveryLimits is only set if messages have been dropped at a delivery limit.
	deliveryLimits deliveryLimits
	// blockedExchanges contains the exchanges to which each classic queue that is down is bound.
	blockedExchanges map[plan.QueueID][]string
	// unchecked describes each check that could not be made, with the reason.
	unchecked []string
}

// setService adds the results of the service checks to the status.
func (s *Status) setService(checked service) {
	s.service = checked
	s.Dropped = checked.drops
	s.service.unchecked = slices.Clone(checked.unchecked)
	for _, n := range s.Nodes {
		if reason := s.agentGap(n); reason != "" {
			s.service.unchecked = append(s.service.unchecked, reason)
		}
	}
	slices.Sort(s.service.unchecked)
}

// agentGap describes what a serving node's agent should know, but does not. It returns "" if there is no gap.
func (s *Status) agentGap(n NodeStatus) string {
	// Warren's modules only start after the node has booted.
	const startSeconds = 120
	isInspected := n.UptimeSeconds > startSeconds && !s.isDisabled(topology.FeatureRepairs)
	switch {
	case !n.AMQP:
		return ""
	case n.Agent == nil:
		return "query the agent of " + n.Name
	case isInspected && n.agentReport().InspectionExpired:
		return "tell whether the replicas on " + n.Name + " are running, because its agent has had no report " +
			"from the node for a minute. The node may hang, or have too many queues for warren:memoryLimit"
	}
	return ""
}

// isDisabled reports whether a feature has failed the self-test.
func (s *Status) isDisabled(feature topology.Feature) bool {
	return slices.ContainsFunc(s.DisabledFeatures,
		func(f topology.FeatureFailure) bool { return f.Feature == feature })
}

// serviceCheck collects the results of the service checks, which can run concurrently.
type serviceCheck struct {
	cluster *cluster.Cluster
	status  *Status
	// mu guards the fields of service that more than one check writes.
	mu sync.Mutex
	service
}

// checkService makes all service checks. It logs in as the applications' users too, searches the logs, and
// looks inside the nodes.
func checkService(ctx context.Context, c *cluster.Cluster, s *Status) service {
	check := serviceCheck{cluster: c, status: s}
	var wg sync.WaitGroup
	wg.Go(func() { check.connect(ctx, c.Outputs().Users) })
	wg.Go(func() { check.inspectNodes(ctx) })
	wg.Go(func() { check.findBlockedExchanges(ctx) })
	wg.Go(func() { check.countDrops(ctx) })
	for _, n := range s.Nodes {
		if n.AMQP {
			wg.Go(func() { check.readLog(ctx, n) })
		}
	}
	wg.Wait()
	check.findDeliveryLimits(ctx)
	return check.service
}

// couldNot records a check that could not be made.
func (c *serviceCheck) couldNot(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unchecked = append(c.unchecked, fmt.Sprintf(format, args...))
}

// get reads an object from the management API, and reports whether that succeeded. It leaves result unchanged
// if the object does not exist.
func (c *serviceCheck) get(ctx context.Context, path string, result any) bool {
	nodes := c.status.respondingNodes()
	if len(nodes) == 0 {
		return false // Each node has a finding of its own.
	}
	err := c.cluster.Get(ctx, nodes[0], path, result)
	if err != nil && !rabbitmq.IsNotFound(err) {
		c.couldNot("choose the logins to try: %v", err)
		return false
	}
	return true
}

// connect logs in as the administrator. If users is not nil, it also logs in as those users, and to the other
// virtual hosts.
func (c *serviceCheck) connect(ctx context.Context, users map[string]topology.UserOutput) {
	outputs := c.cluster.Outputs()
	admin := account{name: outputs.Username, password: outputs.Password}
	var listed []struct {
		VHost string
		Value limits
	}
	known := c.get(ctx, "vhost-limits", &listed) && c.get(ctx, admin.path(), &admin)
	vhostLimits := map[string]limits{}
	for _, l := range listed {
		vhostLimits[l.VHost] = l.Value
	}

	home := vhostLimits[topology.DefaultVirtualHost]
	logins := []login{{
		user: admin.name, password: admin.password, vhost: topology.DefaultVirtualHost,
		isLimited:    !known || admin.Limits.restrictClients() || home.restrictClients(),
		sendsMessage: known && !home.has("max-queues"),
	}}
	if known && users != nil {
		logins = addLogins(logins, c.readAccounts(ctx, admin, users), vhostLimits)
	}
	c.failures = tryClients(ctx, c.cluster.TLS(), c.status.endpoints(outputs), logins)
}

// readAccounts returns the administrator and as many of the users as can be tried, with their permissions. It
// asks for each user by name, because a cluster can have a user for every device.
func (c *serviceCheck) readAccounts(
	ctx context.Context, admin account, users map[string]topology.UserOutput,
) []account {
	accounts := []account{admin}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if len(accounts) < maxLogins && !rabbitmq.IsUnaddressable(name) {
			accounts = append(accounts, account{name: name, password: users[name].Password, url: users[name].AMQPURL})
		}
	}
	for i := range accounts {
		a := &accounts[i]
		if !c.get(ctx, a.path(), a) || !c.get(ctx, a.path()+"/permissions", &a.permissions) {
			return accounts[:i]
		}
	}
	return accounts
}

// path returns the path of the user in the management API.
func (a account) path() string { return "users/" + url.PathEscape(a.name) }

func (c *serviceCheck) readLog(ctx context.Context, n NodeStatus) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	// The period ends before the doctor's own connections begin.
	log, err := c.cluster.Logs(ctx, n.Container, c.status.Time.Add(-errorWindow), c.status.Time)
	keepsNoLog := errdefs.IsNotImplemented(err)
	if err != nil && !keepsNoLog {
		c.couldNot("search for client errors: %v", err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if keepsNoLog {
		c.withoutLogs = append(c.withoutLogs, n.Name)
		return
	}
	c.loggedErrors = addLoggedErrors(c.loggedErrors, log)
	if strings.Contains(log, "emfile") || strings.Contains(log, "out of file descriptors") {
		c.outOfDescriptors = append(c.outOfDescriptors, n.Name)
	}
}
