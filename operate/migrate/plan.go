package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/definitions"
	"warren/operate/messages"
	"warren/topology"
)

// linkPlugin runs the links and reports their state.
const linkPlugin = "rabbitmq_shovel_management"

const delayedExchange = "x-delayed-message"

// statefulExchanges says what is lost with each type of exchange whose routing depends on state.
var statefulExchanges = map[string]string{
	"x-consistent-hash":       "may send a routing key to a different queue in the stack",
	"x-modulus-hash":          "may send a routing key to a different queue in the stack",
	"x-recent-history":        "starts without its history in the stack",
	"x-lvc":                   "starts without its cached values in the stack",
	"x-message-deduplication": "starts with an empty cache in the stack, so it lets duplicates through",
	delayedExchange: "holds delayed messages that cannot be moved or counted: keep the migration running " +
		"until the longest delay has passed",
}

// Plan is what a migration would do. Its notes say what changes on the way and what needs attention.
type Plan struct {
	definitions.Imported
	// Declares counts the definitions that the stack does not have yet, by kind.
	Declares map[definitions.Kind]int `json:"declares"`
	// Changes lists what cannot be preserved. Start refuses these unless the operator accepts them.
	Changes []string `json:"changes,omitempty"`
	Status  Status   `json:"status"`

	maxMessageSize int64
}

func (p *Plan) warn(thing any, text string) {
	p.Notes = append(p.Notes, definitions.Note{Thing: fmt.Sprint(thing), Text: text, Care: true})
}

// Plan changes nothing. Its error says why the migration cannot start. Even then, the plan is valid unless
// its Application is nil.
func (m *Migration) Plan(ctx context.Context) (Plan, error) {
	seen, err := m.observe(ctx)
	if err != nil {
		return Plan{}, err
	}
	seen.record.MaxMessageSize, err = m.Stack.RabbitMQ().MaxMessageSize(ctx, m.New.Node().NodeName)
	if err != nil {
		return Plan{}, fmt.Errorf("read the stack's max_message_size: %w", err)
	}
	prefetching, err := m.Old.GlobalPrefetch(ctx)
	if err != nil {
		return Plan{}, fmt.Errorf("query the old cluster's channels: %w", err)
	}
	plan := makePlan(seen, m.Options)
	for _, client := range prefetching {
		plan.warn(client, "with a global prefetch, which RabbitMQ 4.3 applies to each consumer instead. Before "+
			"4.3, quorum queues refuse such consumers")
	}
	err = errors.Join(
		m.checkPlugins(seen.target, plan.Plugins),
		m.checkDistinct(ctx),
		m.checkReachable(ctx),
		m.checkResources(ctx, seen.old),
		refuse("the links would exceed a limit", exceededVHostLimits(seen, plan.Items)...),
	)
	if err != nil {
		return plan, err
	}
	return plan, m.Trial.Judge(ctx, plan.Items, plan.Application, m.New.Actual)
}

func (m *Migration) checkPlugins(target definitions.Target, needed []string) error {
	missing := slices.DeleteFunc(append([]string{linkPlugin}, needed...), target.Enables)
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("the migration needs plugins that are not enabled. Add them in Pulumi.%[1]s.yaml, and "+
		"run `warren up --stack %[1]s`:\n  warren:plugins: [%s]", m.Stack.Stack(), strings.Join(missing, ", "))
}

// checkResources fails if the stack has a resource alarm, or too little disk space for the old backlog.
func (m *Migration) checkResources(ctx context.Context, old side) error {
	var backlog int64
	for _, q := range old.queues {
		if q.immovable() == "" {
			backlog += q.Bytes
		}
	}
	broker := messages.OnCluster(m.Stack)
	defer broker.Close()
	return broker.CheckResources(ctx, backlog)
}

// exceededVHostLimits returns one line for each limit of a virtual host that leaves no room for the links.
// declared lists what the stack is about to get.
func exceededVHostLimits(seen snapshot, declared []definitions.Item) []string {
	future := definitions.New(slices.Values(slices.Concat(seen.stack.definitions.Items, declared)))
	links, oldClients, stackQueues := map[string]int{}, map[string]int{}, map[string]int{}
	for _, q := range seen.old.queues {
		if q.immovable() == "" {
			links[q.VHost]++
		}
	}
	for _, client := range seen.old.clients {
		oldClients[client.VHost]++
	}
	for _, q := range future.Of(definitions.Queue) {
		if !q.OfMigration() {
			stackQueues[q.VHost]++
		}
	}
	var lines []string
	for _, vhost := range slices.Sorted(maps.Keys(links)) {
		check := func(all *definitions.Application, cluster, name string, needed int) {
			limits, _ := all.Find(definitions.ID{Kind: definitions.VHostLimits, Name: vhost})
			limit, limited := limits.Object(definitions.KeyLimits)[name].(int64)
			if limited && limit >= 0 && int64(needed) > limit {
				lines = append(lines, fmt.Sprintf("vhost %s of %s has %s %d: raise it to at least %d", vhost,
					cluster, name, limit, needed))
			}
		}
		// Each link has a connection to both clusters, and the links share one catch-all queue.
		check(seen.old.definitions, "the old cluster", "max-connections", links[vhost]+oldClients[vhost])
		check(future, "the stack", "max-connections", links[vhost]+oldClients[vhost])
		check(future, "the stack", "max-queues", stackQueues[vhost]+1)
	}
	return lines
}

// makePlan decides what to declare, and what to tell the operator.
func makePlan(seen snapshot, options Options) Plan {
	plan := Plan{
		Imported: importDefinitions(seen), Declares: map[definitions.Kind]int{}, Changes: changes(seen),
		Status: makeStatus(seen, options), maxMessageSize: seen.record.MaxMessageSize,
	}
	for i, item := range plan.Items {
		plan.Items[i].At.File = "the old cluster"
		plan.Declares[item.Kind]++
	}
	future := definitions.New(slices.Values(slices.Concat(seen.stack.definitions.Items, plan.Items)))
	for _, problem := range future.Regrets(seen.target.Series, plan.Items) {
		plan.warn(problem.Key, problem.Wrong+": "+problem.Remedy)
	}
	plan.warnAboutQueues(seen)
	plan.warnAboutClients(seen)
	return plan
}

func (p *Plan) warnAboutQueues(seen snapshot) {
	for _, q := range seen.old.sortedQueues() {
		switch {
		case q.Type == topology.StreamQueue:
			p.warn(q.id(), q.immovable()+": let its consumers read it to the end before you move them")
		case q.belongsToClient():
			p.warn(q.id(), q.immovable()+": move that client together with its producers")
		case q.Bytes > p.maxMessageSize && q.series.DefaultMaxMessageSize() > p.maxMessageSize:
			p.warn(q.id(), fmt.Sprintf("could hold messages that are larger than the stack's limit of %d bytes, at "+
				"which its link would stop. To rule that out, set max_message_size = %d in warren:rabbitmqConf",
				p.maxMessageSize, q.series.DefaultMaxMessageSize()))
		}
	}
}

func (p *Plan) warnAboutClients(seen snapshot) {
	if len(seen.old.clients) > 0 {
		p.warn("an RPC server", "cannot reply to callers in the other cluster. If you have one, run it in both "+
			"clusters, move its callers, and only then stop it in the old cluster")
	}
	warned := map[Client]bool{}
	for _, client := range seen.old.clients {
		protocol, _, _ := strings.Cut(strings.ReplaceAll(strings.ToLower(client.Protocol), "web ", "web_"), " ")
		plugin := "rabbitmq_" + protocol
		_, shipped := topology.ShippedPlugins[plugin]
		if shipped && !seen.target.Enables(plugin) && !warned[client] {
			p.warn(client, "uses "+client.Protocol+": add "+plugin+" to warren:plugins")
			warned[client] = true
		}
	}
}

// changes returns one line for each thing that a migration cannot preserve, unless it was accepted earlier.
func changes(seen snapshot) []string {
	var lines []string
	for _, exchange := range seen.old.definitions.Of(definitions.Exchange) {
		if loss, stateful := statefulExchanges[exchange.Text("type")]; stateful {
			lines = append(lines, fmt.Sprintf("%s (%s) %s", exchange.ID, exchange.Text("type"), loss))
		}
	}
	if seen.old.series.StoresNativeMessages() && len(seen.old.queues) > 0 {
		lines = append(lines, "messages that were published with AMQP 1.0, MQTT 5 or a stream client are "+
			"converted to AMQP 0-9-1, and lose the properties that it does not have. Warren cannot see whether "+
			"the old cluster holds any")
	}
	if !slices.Contains(seen.record.Accepted, bccChange) {
		lines = append(lines, bccChanges(seen.old.queues)...)
	}
	return slices.DeleteFunc(lines, func(line string) bool {
		return slices.Contains(seen.record.Accepted, line)
	})
}

// bccChange does not name queues, so that it stays accepted when applications declare more of them.
const bccChange = "messages that were published with a BCC header lose those routing keys, and can then be " +
	"dead-lettered to another queue or to none. Warren cannot see whether the old cluster holds any. Nothing " +
	"changes if your publishers do not use BCC"

// bccChanges returns bccChange and a line with the queues that it applies to, or nothing if there are none.
func bccChanges(queues map[definitions.ID]queue) []string {
	var names []string
	for id, q := range queues {
		if q.deadLettersByOwnKeys() && q.immovable() == "" {
			names = append(names, id.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	const shown = 5
	if len(names) > shown {
		names = append(names[:shown], fmt.Sprintf("and %d more", len(names)-shown))
	}
	return []string{
		bccChange, "BCC matters for a queue without a dead-letter routing key: " + strings.Join(names, ", "),
	}
}

// importDefinitions converts the old cluster's definitions that the stack does not have yet.
func importDefinitions(seen snapshot) definitions.Imported {
	var notes Plan
	var items []definitions.Item
	for _, item := range seen.old.definitions.Items {
		// The definitions are read before the queues are listed, so a temporary queue may be in only one of them.
		defined, _ := seen.old.definitions.Find(queueOf(item))
		temporary := defined.Properties["auto_delete"] == true || seen.old.queues[queueOf(item)].belongsToClient()
		switch {
		case item.OfMigration(), temporary:
			continue
		case item.Kind == definitions.Parameter:
			notes.warn(item.ID, "is not declared, because it would run in both clusters. Move it like a client: "+
				"`warren import` writes it to a file")
			continue
		case item.Kind == definitions.Policy && item.MissingPlugin(definitions.Target{}) == "rabbitmq_federation":
			notes.warn(item.ID, "is declared without its federation upstreams, or not at all if it sets nothing else")
			item = withoutFederation(item)
		}
		items = append(items, item)
	}
	imported := definitions.Import(&definitions.Application{Items: items}, seen.target, seen.stack.definitions)
	imported.Notes = append(imported.Notes, notes.Notes...)
	return imported
}

// queueOf returns the queue that an item defines or binds. It is the zero ID for other items.
func queueOf(item definitions.Item) definitions.ID {
	switch {
	case item.Kind == definitions.Queue:
		return item.ID
	case item.Kind == definitions.Binding && item.Text("destination_type") == "queue":
		return queueID(item.VHost, item.Text("destination"))
	}
	return definitions.ID{}
}

func withoutFederation(policy definitions.Item) definitions.Item {
	definition := maps.Clone(policy.Object("definition"))
	maps.DeleteFunc(definition, func(key string, _ any) bool { return strings.HasPrefix(key, "federation-") })
	policy.Properties = maps.Clone(policy.Properties)
	policy.Properties["definition"] = definition
	return policy
}
