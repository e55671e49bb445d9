package live

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// Migration is the move of another cluster's definitions and messages into a stack, while messages flow. Each
// step follows from what the two clusters have, so it can be killed and run again. In the old cluster, it
// changes nothing but a user of its own.
type Migration struct {
	Old, New *State
	// AMQP are the addresses at which the stack's nodes reach the old cluster, without a user or a path.
	AMQP []*url.URL
	// Authority is the certificate, in PEM, by which they recognise it; empty for the public authorities.
	Authority string
	// Trial is the stack's, with the engines of its nodes.
	Trial Trial
	// Tell hears what a step waits for.
	Tell func(string)
}

const (
	// authorityPath is where the nodes have [Migration.Authority]: in their volumes, so that it outlives a roll.
	authorityPath = topology.DataPath + "/warren-migration-ca.pem"
	// linkTimeout is for how long no further link may have come up before a migration gives up.
	linkTimeout = time.Minute
	// lookInterval is the time between two looks at a migration. Each lists all queues of both clusters.
	lookInterval = 2 * time.Second
)

// linkPlugins run the links, and tell how they are.
var linkPlugins = []string{"rabbitmq_federation_management", "rabbitmq_shovel_management"}

// MigrationPlan is what a migration would do. Its notes also say what can't be moved, and what clients use
// that the stack does not have.
type MigrationPlan struct {
	definitions.Imported
	// Declares counts what the stack lacks, by kind.
	Declares map[definitions.Kind]int `json:"declares"`
	// Status is what the old cluster has.
	Status MigrationStatus `json:"status"`
}

func (p *MigrationPlan) warn(thing any, text string) {
	p.Notes = append(p.Notes, definitions.Note{Thing: fmt.Sprint(thing), Text: text, Care: true})
}

// Plan changes nothing. Its error says what keeps the migration from starting; the plan is valid unless its
// Application is nil.
func (m *Migration) Plan(ctx context.Context) (plan MigrationPlan, err error) {
	seen, err := m.observe(ctx)
	if err != nil {
		return plan, err
	}
	target := m.target()
	plan = planMigration(m.Old.Actual, m.New.Actual, target, seen)
	prefetching, err := m.Old.GlobalPrefetch(ctx)
	for _, client := range prefetching {
		plan.warn(client, "with a global prefetch, which RabbitMQ 4.3 applies to each consumer instead. Before "+
			"4.3, quorum queues refuse such consumers")
	}
	missing := slices.DeleteFunc(slices.Concat(linkPlugins, plan.Plugins), func(plugin string) bool {
		return target.Enables(plugin) || plugin == "rabbitmq_federation"
	})
	if len(missing) > 0 {
		err = errors.Join(err, m.New.errPlugins("the migration", missing...))
	}
	if err = errors.Join(err, m.checkOther(ctx), m.reach(ctx),
		refusal("the links would do harm", conflicts(m.Old.Actual, m.New.Actual, plan.Status))); err != nil {
		return plan, err
	}
	return plan, m.Trial.Judge(ctx, plan.Items, plan.Application, m.New.Actual)
}

// target is the stack. Its series was read when it was deployed.
func (m *Migration) target() definitions.Target {
	target, _ := m.New.Target()
	return target
}

// conflicts returns a line for each setting of either cluster that does not go with the links.
func conflicts(old, existing *definitions.Application, status MigrationStatus) (lines []string) {
	for _, limits := range old.Of(definitions.VHostLimits) {
		needed := count(status.Queues, func(q QueueStatus) bool { return q.VHost == limits.Name }) +
			count(status.Clients, func(c Client) bool { return c.VHost == limits.Name })
		if most, limited := limits.Object("limits")["max-connections"].(int64); limited && most >= 0 &&
			int64(needed) > most {
			lines = append(lines, fmt.Sprintf("vhost %s of the old cluster takes %d connections, and needs %d with "+
				"one for each queue: raise its max-connections", limits.Name, most, needed))
		}
	}
	for _, policy := range existing.Of(definitions.Policy) {
		definition := policy.Object("definition")
		if slices.ContainsFunc(status.Queues, func(q QueueStatus) bool { return q.VHost == policy.VHost }) &&
			(definition["federation-upstream-set"] == "all" || definition["federation-upstream-pattern"] != nil) {
			lines = append(lines, policy.String()+" of the stack would take the old cluster as an upstream too: "+
				"let it name its upstreams")
		}
	}
	return lines
}

// planMigration decides what to declare.
func planMigration(
	old, existing *definitions.Application, target definitions.Target, seen migrationState,
) (plan MigrationPlan) {
	warn := plan.warn
	ofClients := map[definitions.ID]bool{}
	for _, id := range sortedIDs(seen.old.queues) {
		if queue := seen.old.queues[id]; queue.immovable() != "" {
			warn(id, queue.immovable())
			ofClients[id] = queue.Type != topology.StreamQueue
		}
	}
	moving := slices.DeleteFunc(slices.Clone(old.Items), func(item definitions.Item) bool {
		switch {
		case item.Kind == definitions.Parameter && !item.OfMigration():
			warn(item.ID, "is not declared, because it would work for both clusters. Move it like a client: "+
				"`warren import` writes it into a file")
			return true
		case item.Kind == definitions.Policy && !item.OfMigration() &&
			item.MissingPlugin(definitions.Target{}) == "rabbitmq_federation":
			warn(item.ID, "is declared without its upstreams, and not at all if it has nothing else")
			delete(item.Object("definition"), "federation-upstream")
			delete(item.Object("definition"), "federation-upstream-set")
			delete(item.Object("definition"), "federation-upstream-pattern")
		case item.Kind == definitions.Exchange && item.Text("type") == "x-delayed-message":
			warn(item.ID, "holds delayed messages, which can't be moved or counted: finish after the longest delay")
		case item.Kind == definitions.Binding && item.Text("destination_type") == "queue":
			return ofClients[Move{VHost: item.VHost}.ID(item.Text("destination"))]
		}
		return ofClients[item.ID]
	})
	imported := definitions.Import(&definitions.Application{Items: moving}, target, existing)
	imported.Notes = append(imported.Notes, plan.Notes...)
	plan.Imported = imported
	plan.Declares, plan.Status = map[definitions.Kind]int{}, seen.status()
	for i, item := range plan.Items {
		plan.Items[i].At.File = "the old cluster"
		plan.Declares[item.Kind]++
		source, _ := old.Find(
			definitions.ID{Kind: definitions.Exchange, VHost: item.VHost, Name: item.Text("source")})
		if item.Properties["auto_delete"] != true && source.Properties["auto_delete"] != true {
			plan.Status.Missing = append(plan.Status.Missing, item.ID)
		}
	}
	all := definitions.New(slices.Values(slices.Concat(existing.Items, plan.Items)))
	for _, problem := range all.Regrets(target.Series, plan.Items) {
		warn(problem.Key, problem.Wrong+": "+problem.Remedy)
	}
	for _, id := range all.DeadLettersByRoutingKey() {
		if _, moves := seen.old.queues[id]; moves {
			warn(id, "dead-letters by a message's routing key, and moved messages have the queue's name as "+
				"theirs. Bind the dead-letter queue by that name too, or they are dropped when they fail")
		}
	}
	warned := map[Client]bool{}
	for _, c := range seen.old.clients {
		protocol, _, _ := strings.Cut(strings.ReplaceAll(strings.ToLower(c.Protocol), "web ", "web_"), " ")
		plugin := "rabbitmq_" + protocol
		if _, shipped := topology.ShippedPlugins[plugin]; shipped && !target.Enables(plugin) && !warned[c] {
			warn(c, "speaks "+c.Protocol+": add "+plugin+" to warren:plugins")
			warned[c] = true
		}
	}
	return plan
}

// Start declares what the stack lacks, and links the queues. Run again, it links new queues too, and gives a
// shovel to those that have lost their consumers.
func (m *Migration) Start(ctx context.Context) (MigrationPlan, error) {
	plan, err := m.Plan(ctx)
	if err != nil {
		return plan, fmt.Errorf("nothing was changed:\n%w", err)
	}
	created, _, err := m.record(ctx)
	if err != nil {
		return plan, err
	}
	for _, item := range plan.Items {
		created[item.ID] = ""
	}
	record := definitions.NewItem(definitions.GlobalParameter,
		map[string]any{"name": definitions.MigrationName, "value": created})
	m.Tell("declaring " + topology.Plural(len(plan.Items), "definition"))
	// The record comes first, so that an abort knows of everything.
	for _, items := range [][]definitions.Item{{record}, plan.Items} {
		if err := m.New.Declare(ctx, items); err != nil {
			return plan, err
		}
	}
	if err := m.admit(ctx); err != nil {
		return plan, err
	}
	declared, linked := time.Now(), false
	return plan, m.until(ctx, linkTimeout, "the links to run", func(seen migrationState) error {
		queues := seen.movable()
		uncounted := count(queues, func(id definitions.ID) bool { return seen.new.queues[id].Messages == unknown })
		if !linked {
			// With their statistics, queues tell their policies.
			if uncounted > 0 || len(plan.Items) > 0 && time.Since(declared) < newQueueDelay {
				return wait.At(uncounted, errors.New("the new queues are starting"))
			}
			m.Tell("linking " + topology.Plural(len(queues), "queue"))
			if err := m.New.Refresh(ctx); err != nil {
				return err
			}
			if err := m.link(ctx, seen.forward(m.New.Actual, m.target().Series, m.uris)); err != nil {
				return err
			}
			linked = true
			return wait.At("linked", errors.New("the links are starting"))
		}
		down := slices.DeleteFunc(queues, func(id definitions.ID) bool {
			return seen.links[id].kind != "" && seen.links[id].trouble == ""
		})
		if len(down) == 0 {
			return nil
		}
		return wait.At(-len(down), fmt.Errorf("%s to go, such as that of %s: %s",
			topology.Plural(len(down), "link"), down[0], cmp.Or(seen.links[down[0]].trouble, "it is not there")))
	})
}

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, element := range all {
		if counts(element) {
			n++
		}
	}
	return n
}

// Status changes nothing.
func (m *Migration) Status(ctx context.Context) (MigrationStatus, error) {
	seen, err := m.observe(ctx)
	return m.status(seen), err
}

func (m *Migration) status(seen migrationState) MigrationStatus {
	return planMigration(m.Old.Actual, m.New.Actual, m.target(), seen).Status
}

// Finish removes all that the migration has made for itself. Unless it is forced, it refuses while the old
// cluster has messages or clients, or gets some while it watches. If it is forced, Old may be nil.
func (m *Migration) Finish(ctx context.Context, force bool) error {
	if force {
		return m.cleanUp(ctx)
	}
	if err := m.checkOther(ctx); err != nil {
		return err
	}
	var refused error
	began := time.Now()
	err := m.until(ctx, linkTimeout, "the old cluster to stay unused", func(seen migrationState) error {
		refused = refusal("the old cluster is still in use, and nothing was changed", m.status(seen).Obstacles())
		if refused == nil && time.Since(began) < quietPeriod { // statistics are seconds old
			return errors.New("the old cluster is empty; waiting to see whether it stays so")
		}
		return nil
	})
	if err := cmp.Or(err, refused); err != nil {
		return err
	}
	return m.cleanUp(ctx)
}

// Abort brings the messages of the new queues back, removes what Start has declared, and all that the
// migration has made for itself. It refuses while programs of the old cluster use the stack. It returns why
// the definitions had to stay, if they had to.
func (m *Migration) Abort(ctx context.Context) (kept []error, err error) {
	created, started, err := m.record(ctx)
	if err != nil {
		return nil, err
	}
	if !started {
		return nil, errors.New("the stack has no migration: none was started, or it has ended")
	}
	seen, err := m.observe(ctx)
	if err := errors.Join(err, m.checkOther(ctx), m.reach(ctx)); err != nil {
		return nil, err
	}
	moved := slices.DeleteFunc(seen.new.clients, func(c Client) bool {
		_, known := m.Old.Actual.Find(definitions.ID{Kind: definitions.User, Name: c.User})
		_, imported := created[definitions.ID{Kind: definitions.User, Name: c.User}]
		return !imported && (!known || slices.Contains(m.New.reserved(), c.User))
	})
	if err := refusal("nothing was changed. First move these programs back to the old cluster",
		DescribeClients(moved)); err != nil {
		return nil, err
	}
	if err := m.admit(ctx); err != nil {
		return nil, err
	}
	quiet := time.Now()
	err = m.until(ctx, stallTimeout, "the stack's queues to stay empty", func(seen migrationState) error {
		if err := m.link(ctx, seen.back(m.target().Series, m.uris)); err != nil {
			return err
		}
		left, busy := 0, false
		for _, id := range seen.movable() {
			queue := seen.new.queues[id]
			left += max(queue.Messages, 0)
			busy = busy || queue.Messages != 0 || queue.Stats.Published.Rate > 0
		}
		if busy {
			quiet = time.Now()
			return wait.At(left, fmt.Errorf("the stack's queues hold %s, which go back when their old queues run and "+
				"have room", topology.Plural(left, "message")))
		}
		if time.Since(quiet) < quietPeriod {
			return errors.New("the stack's queues are empty; waiting to see whether they stay so")
		}
		return nil
	})
	if err == nil {
		err = m.link(ctx, nil)
	}
	if err != nil {
		return nil, err
	}
	var removals []definitions.Change
	for _, id := range slices.Backward(created.IDs()) {
		_, there := m.New.Actual.Find(id)
		if _, inFiles := m.New.Owned[id]; there && !inFiles {
			removals = append(removals, definitions.Change{ID: id, Verb: definitions.Remove})
		}
	}
	m.Tell("removing " + topology.Plural(len(removals), "definition"))
	// For some seconds, the statistics still count the shovels as consumers.
	for unlinked := time.Now(); err == nil; err = wait.Sleep(ctx, lookInterval) {
		kept, err = m.New.uses(ctx, removals, idsOf(removals))
		if err != nil || len(kept) == 0 || time.Since(unlinked) > quietPeriod {
			break
		}
	}
	if err == nil && len(kept) == 0 {
		err = (&run{state: m.New}).removeAll(ctx, removals)
	}
	if err != nil {
		return nil, err
	}
	return kept, m.cleanUp(ctx)
}

// until looks at both clusters again and again, until next has nothing left to wait for.
func (m *Migration) until(
	ctx context.Context, stall time.Duration, goal string, next func(migrationState) error,
) error {
	err := wait.Progress(ctx, stall, lookInterval, goal, func(ctx context.Context) error {
		seen, err := m.observe(ctx)
		if err == nil {
			err = next(seen)
		}
		if err != nil {
			m.Tell(err.Error())
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%w\nNo message is lost. Run the same command again to go on", err)
	}
	return nil
}

// record returns what Start has declared, and whether it has run.
func (m *Migration) record(ctx context.Context) (created definitions.Owned, started bool, err error) {
	record := struct{ Value definitions.Owned }{definitions.Owned{}}
	started, err = m.New.Find(ctx, pathOf("global-parameters", definitions.MigrationName), &record)
	return record.Value, started, err
}

// link makes some items the migration's only parameters and policies. Links go before others come, or
// messages would go in a circle.
func (m *Migration) link(ctx context.Context, items []definitions.Item) error {
	if err := m.New.Refresh(ctx); err != nil {
		return err
	}
	links := definitions.Owned{}
	for _, item := range m.New.Actual.Items {
		if item.OfMigration() && (item.Kind == definitions.Parameter || item.Kind == definitions.Policy) {
			links[item.ID] = ""
		}
	}
	plan := definitions.Diff(definitions.New(slices.Values(items)), m.New.Actual, links, nil)
	if err := (&run{state: m.New}).removeAll(ctx, plan.Of(definitions.Remove)); err != nil {
		return err
	}
	if err := cmp.Or(m.New.Declare(ctx, plan.Wanted()), m.New.Refresh(ctx)); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), m.password(), "xxxxx")) // RabbitMQ may quote an address
	}
	return nil
}

// password is that of the links' user in the old cluster. Every run derives the same one.
func (m *Migration) password() string {
	mac := hmac.New(sha256.New, []byte(m.New.cluster.Outputs().Password))
	mac.Write([]byte(definitions.MigrationName))
	return hex.EncodeToString(mac.Sum(nil)[:20])
}

// uris are the addresses by which links reach a virtual host of the old cluster.
func (m *Migration) uris(vhost string) (uris []any) {
	for _, address := range m.AMQP {
		u, query := *address, address.Query()
		u.User = url.UserPassword(definitions.MigrationName, m.password())
		u.Path, u.RawPath = "/"+vhost, "/"+url.PathEscape(vhost)
		defaults := map[string]string{"heartbeat": "10", "connection_timeout": "10000"}
		if u.Scheme == "amqps" {
			defaults["verify"], defaults["cacertfile"] = "verify_peer", "/etc/ssl/certs/ca-certificates.crt"
			if m.Authority != "" {
				defaults["cacertfile"] = authorityPath
			}
		}
		for key, value := range defaults {
			query.Set(key, cmp.Or(query.Get(key), value))
		}
		u.RawQuery = strings.ReplaceAll(query.Encode(), "%2F", "/")
		uris = append(uris, u.String())
	}
	return uris
}

// admit lets the links into both clusters. They have a user of their own in the old one, so that the stack
// does not keep the administrator's password. It may pass on messages with the user IDs of others.
func (m *Migration) admit(ctx context.Context) error {
	items := []definitions.Item{definitions.NewItem(definitions.User, map[string]any{
		"name": definitions.MigrationName, "tags": []any{"impersonator"},
		definitions.KeyPasswordHash: definitions.Hash(m.password()),
		definitions.KeyHashing:      definitions.Hashings[0],
	})}
	for _, vhost := range m.Old.Actual.Of(definitions.VHost) {
		items = append(items, definitions.NewItem(definitions.Permission, map[string]any{
			"user": definitions.MigrationName, "vhost": vhost.Name, "configure": ".*", "write": ".*", "read": ".*",
		}))
	}
	if err := m.Old.Declare(ctx, items); err != nil {
		return fmt.Errorf("in the old cluster: %w", err)
	}
	for _, node := range m.New.cluster.Outputs().Nodes {
		if m.Authority == "" {
			break
		}
		file := engine.File{Path: authorityPath, Content: m.Authority}
		if err := m.Trial.Engines.On(node.Host).CopyTo(ctx, node.Container, file); err != nil {
			return fmt.Errorf("give %s the old cluster's certificate authority: %w", node.Name, err)
		}
	}
	return m.New.GrantAdministrator(ctx)
}

// cleanUp removes all that the migration has made for itself, its record last.
func (m *Migration) cleanUp(ctx context.Context) error {
	m.Tell("removing the links")
	if err := m.link(ctx, nil); err != nil {
		return err
	}
	if m.Old != nil {
		if err := m.Old.delete(ctx, pathOf("users", definitions.MigrationName)); err != nil {
			return fmt.Errorf("in the old cluster: %w", err)
		}
	}
	for _, node := range m.New.cluster.Outputs().Nodes {
		// A node that is down keeps the certificate, which is no secret.
		_, _ = m.Trial.Engines.On(node.Host).Exec(ctx, node.Container, "rm", "-f", authorityPath)
	}
	return m.New.delete(ctx, pathOf("global-parameters", definitions.MigrationName))
}

// checkOther refuses an old cluster that is the stack itself.
func (m *Migration) checkOther(ctx context.Context) error {
	var ids [2]struct{ Value string }
	for i, s := range []*State{m.Old, m.New} {
		if _, err := s.Find(ctx, "global-parameters/internal_cluster_id", &ids[i]); err != nil {
			return err
		}
	}
	if ids[0].Value != "" && ids[0] == ids[1] {
		return errors.New("--from is the address of the stack itself: give that of the old cluster")
	}
	return nil
}

// reach fails unless a node of the stack gets an answer from the old cluster at one of its AMQP addresses.
func (m *Migration) reach(ctx context.Context) error {
	node := m.New.node
	var failures []string
	for _, u := range m.AMQP {
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			conn, err := m.Trial.Engines.On(node.Host).Dial(ctx, node.Container, address)
			if err != nil || u.Scheme != "amqps" {
				return conn, err
			}
			config := &tls.Config{
				ServerName:         cmp.Or(u.Query().Get("server_name_indication"), u.Hostname()),
				InsecureSkipVerify: u.Query().Get("verify") == "verify_none",
			}
			if m.Authority != "" {
				config.RootCAs = x509.NewCertPool()
				config.RootCAs.AppendCertsFromPEM([]byte(m.Authority))
			}
			return tls.Client(conn, config), nil
		}
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		err := rabbitmq.Greet(ctx, dial, u.Host)
		cancel()
		own := func(n topology.NodeOutput) bool { return n.Name == u.Hostname() }
		if u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback() ||
			u.Hostname() == topology.LoadBalancerHost || slices.ContainsFunc(m.New.cluster.Outputs().Nodes, own) {
			return fmt.Errorf("at %s, the stack's nodes would reach the stack itself. Give --amqp an address at "+
				"which their containers reach the old cluster", u.Host)
		}
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s://%s: %v", u.Scheme, u.Host, err))
		}
	}
	if len(failures) < len(m.AMQP) {
		return nil
	}
	return refusal(node.Name+" gets no AMQP answer from the old cluster. Give --amqp an address that its "+
		"container reaches", failures)
}

// observe looks at both clusters, and at the links.
func (m *Migration) observe(ctx context.Context) (seen migrationState, err error) {
	if seen.old, err = m.Old.usage(ctx); err != nil {
		return seen, fmt.Errorf("look at the old cluster: %w", err)
	}
	if seen.new, err = m.New.usage(ctx); err != nil {
		return seen, fmt.Errorf("look at the stack: %w", err)
	}
	var federated []struct{ VHost, Queue, Upstream, Status, Error string }
	var shovels []struct{ VHost, Name, State, Reason string }
	for path, into := range map[string]any{"federation-links": &federated, "shovels": &shovels} {
		var status *rabbitmq.StatusError
		if err := m.New.List(ctx, path, into); err != nil &&
			(!errors.As(err, &status) || status.Code >= http.StatusInternalServerError) { // else its plugin is off
			return seen, fmt.Errorf("look at the links: %w", err)
		}
	}
	seen.links = map[definitions.ID]link{}
	add := func(vhost, queue, kind, state, reason string) {
		id := Move{VHost: vhost}.ID(queue)
		reason = strings.ReplaceAll(cmp.Or(reason, state), m.password(), "xxxxx")
		trouble := strings.Join(strings.Fields(reason), " ")
		if slices.Contains([]string{"running", "flow", "blocked"}, state) {
			trouble = ""
		}
		if other, known := seen.links[id]; !known || other.trouble != "" { // a node remembers links that have moved
			seen.links[id] = link{kind, trouble}
		}
	}
	for _, l := range federated {
		if l.Upstream == definitions.MigrationName {
			add(l.VHost, l.Queue, "federation", l.Status, l.Error)
		}
	}
	for _, s := range shovels {
		for prefix, kind := range map[string]string{forwardPrefix: "shovel", backPrefix: "shovel back"} {
			if queue, own := strings.CutPrefix(s.Name, prefix); own {
				add(s.VHost, queue, kind, s.State, s.Reason)
			}
		}
	}
	return seen, nil
}

// usage looks at the queues and the clients of a cluster. Links and Warren's agents are no clients.
func (s *State) usage(ctx context.Context) (seen side, err error) {
	var queues []json.RawMessage
	var consumers []struct {
		Queue     rabbitmq.QueueName
		Tag       string `json:"consumer_tag"`
		Arguments any    // an empty list if there are none
	}
	var connections []json.RawMessage
	for path, into := range map[string]any{
		"queues?columns=vhost,name,type,state,durable,auto_delete,exclusive,arguments,policy,messages," +
			"effective_policy_definition,message_bytes,messages_details,message_stats.publish_details": &queues,
		"consumers?columns=queue,consumer_tag,arguments":    &consumers,
		"connections?columns=user,vhost,peer_host,protocol": &connections,
	} {
		if err := s.List(ctx, path, into); err != nil {
			return seen, err
		}
	}
	seen.queues = map[definitions.ID]queueState{}
	for _, text := range queues {
		queue := queueState{there: true, Messages: unknown}
		_ = json.Unmarshal(text, &queue) // it skips an empty object that is written as a list
		if !queue.State.Runs() {
			queue.Messages = unknown
		}
		seen.queues[Move{VHost: queue.VHost}.ID(queue.Name)] = queue
	}
	for _, c := range consumers {
		id := Move{VHost: c.Queue.VHost}.ID(c.Queue.Name)
		arguments, _ := c.Arguments.(map[string]any)
		own := c.Tag == definitions.MigrationName || arguments["x-purpose"] == definitions.MigrationName
		if queue, listed := seen.queues[id]; listed && !own {
			queue.Consumers++
			seen.queues[id] = queue
		}
	}
	for _, text := range connections {
		var c Client
		_ = json.Unmarshal(text, &c) // a connection within the cluster has no host
		if c.User != definitions.MigrationName && c.User != topology.AgentUsername {
			seen.clients = append(seen.clients, c)
		}
	}
	return seen, nil
}

// GlobalPrefetch returns a line for each user whose channels share their prefetch among their consumers.
func (s *State) GlobalPrefetch(ctx context.Context) (lines []string, err error) {
	var channels []struct {
		User, VHost string
		Prefetch    int `json:"global_prefetch_count"`
	}
	err = s.List(ctx, "channels?columns=user,vhost,global_prefetch_count", &channels)
	count := map[string]int{}
	for _, c := range channels {
		if c.Prefetch > 0 {
			count[fmt.Sprintf("user %s in vhost %s", c.User, c.VHost)]++
		}
	}
	for _, user := range slices.Sorted(maps.Keys(count)) {
		lines = append(lines, user+" has "+topology.Plural(count[user], "channel"))
	}
	return lines, err
}
