package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/project"
	"warren/operate/messages"
	"warren/topology"
)

// linkPlugin is the plugin that runs the links and reports their state. A link is a shovel that moves the
// messages of one queue to the other cluster.
const linkPlugin = "rabbitmq_shovel_management"

// delayedExchange is the exchange type of the delayed message plugin.
const delayedExchange = "x-delayed-message"

// statefulExchanges describes what a migration loses for each exchange type whose routing depends on state.
var statefulExchanges = map[string]string{
	"x-consistent-hash":       "may send a routing key to a different queue in the stack",
	"x-modulus-hash":          "may send a routing key to a different queue in the stack",
	"x-recent-history":        "starts without its history in the stack",
	"x-lvc":                   "starts without its cached values in the stack",
	"x-message-deduplication": "starts with an empty cache in the stack, so it lets duplicates through",
	delayedExchange: "contains delayed messages that cannot be moved or counted: keep the migration running " +
		"until the longest delay has passed",
}

// Plan describes what a migration would do. Its notes explain which definitions change and what needs
// attention.
type Plan struct {
	definitions.Imported
	// Declares counts the definitions that the stack does not have yet, by kind.
	Declares map[definitions.Kind]int `json:"newDefinitions"`
	// Changes lists what cannot be preserved. Start refuses to run until the operator accepts these changes.
	Changes []string `json:"changesToAccept,omitempty"`
	Status  Status   `json:"status"`

	// maxMessageSize is the size in bytes of the largest message that the stack accepts.
	maxMessageSize int64
}

func (p *Plan) warn(subject any, text string) {
	p.Notes = append(p.Notes, definitions.Note{Subject: fmt.Sprint(subject), Text: text, NeedsAction: true})
}

// Plan computes and validates the migration plan without changing anything. The error explains why the
// migration cannot start. Even with an error, the returned plan is filled in and can be shown, unless its
// Application is nil.
func (m *Migration) Plan(ctx context.Context) (Plan, error) {
	snap, err := m.observe(ctx)
	if err != nil {
		return Plan{}, err
	}
	snap.record.MaxMessageSize, err = m.Stack.RabbitMQ().MaxMessageSize(ctx, m.New.Node().NodeName)
	if err != nil {
		return Plan{}, fmt.Errorf("reading the stack's max_message_size: %w", err)
	}
	globalPrefetchUsers, err := m.Old.DescribeGlobalPrefetchUsers(ctx)
	if err != nil {
		return Plan{}, fmt.Errorf("querying the old cluster's channels: %w", err)
	}
	plan := makePlan(snap, m.Options)
	for _, client := range globalPrefetchUsers {
		plan.warn(client, "with a global prefetch, which RabbitMQ 4.3 applies to each consumer instead. Before "+
			"4.3, quorum queues reject such consumers")
	}

	// These checks are independent, so all of them run and their errors are reported together.
	err = errors.Join(
		m.checkPlugins(snap.target, plan.Plugins),
		m.checkDistinct(ctx),
		m.checkReachable(ctx),
		m.checkResources(ctx, snap.old),
		refuse("the links would exceed a limit", exceededVHostLimits(snap, plan.Items)...),
	)
	if err != nil {
		return plan, err
	}
	return plan, m.New.Validate(ctx, m.Validator, plan.Items, plan.Application, m.New.Actual)
}

func (m *Migration) checkPlugins(target definitions.Target, needed []string) error {
	missing := slices.DeleteFunc(append([]string{linkPlugin}, needed...), target.HasPlugin)
	if len(missing) == 0 {
		return nil
	}
	stack := m.Stack.Outputs().QualifiedStack()
	return fmt.Errorf("the migration needs plugins that are not enabled. Add them in %s, and "+
		"run `warren up --stack %s`:\n  warren:plugins: [%s]", project.StackFile(stack), stack,
		strings.Join(missing, ", "))
}

// checkResources returns an error if the stack has a resource alarm, or not enough disk space for the old
// cluster's backlog.
func (m *Migration) checkResources(ctx context.Context, old clusterView) error {
	var backlog int64
	for _, q := range old.queues {
		if q.immovableReason() == "" {
			backlog += q.Bytes
		}
	}
	broker := messages.OnCluster(m.Stack)
	defer broker.Close()
	return broker.CheckResources(ctx, backlog)
}

// exceededVHostLimits returns a line for each virtual host limit that the links would exceed. The declared
// items are about to be added to the stack.
func exceededVHostLimits(snap snapshot, declared []definitions.Item) []string {
	planned := definitions.New(slices.Values(slices.Concat(snap.stack.definitions.Items, declared)))
	linkCounts := map[string]int{}
	oldClientCounts := map[string]int{}
	stackQueueCounts := map[string]int{}
	for _, q := range snap.old.queues {
		if q.immovableReason() == "" {
			linkCounts[q.VHost]++
		}
	}
	for _, client := range snap.old.clients {
		oldClientCounts[client.VHost]++
	}
	for _, q := range planned.OfKind(definitions.Queue) {
		if !q.BelongsToMigration() {
			stackQueueCounts[q.VHost]++
		}
	}
	var lines []string
	for _, vhost := range slices.Sorted(maps.Keys(linkCounts)) {
		check := func(all *definitions.Application, cluster, name string, needed int) {
			limits, _ := all.Find(definitions.ID{Kind: definitions.VHostLimits, Name: vhost})
			limit, limited := limits.Object(definitions.KeyLimits)[name].(int64)
			if limited && limit >= 0 && int64(needed) > limit {
				lines = append(lines, fmt.Sprintf("vhost %s of %s has %s %d: raise it to at least %d", vhost,
					cluster, name, limit, needed))
			}
		}
		// Each link has a connection to both clusters. The links of a virtual host also share one extra queue in
		// the stack, the catch-all queue, which receives the messages whose destination queue is gone.
		check(snap.old.definitions, "the old cluster", "max-connections", linkCounts[vhost]+oldClientCounts[vhost])
		check(planned, "the stack", "max-connections", linkCounts[vhost]+oldClientCounts[vhost])
		check(planned, "the stack", "max-queues", stackQueueCounts[vhost]+1)
	}
	return lines
}

// makePlan determines which definitions to declare and which warnings to show.
func makePlan(snap snapshot, options Options) Plan {
	plan := Plan{
		Imported: importDefinitions(snap), Declares: map[definitions.Kind]int{}, Changes: unacceptedChanges(snap),
		Status: makeStatus(snap, options), maxMessageSize: snap.record.MaxMessageSize,
	}
	for i, item := range plan.Items {
		plan.Items[i].Position.File = "the old cluster"
		plan.Declares[item.Kind]++
	}
	planned := definitions.New(slices.Values(slices.Concat(snap.stack.definitions.Items, plan.Items)))
	for _, problem := range planned.Lint(snap.target.Series, plan.Items) {
		plan.warn(problem.Key, problem.Description+": "+problem.Remedy)
	}
	plan.warnAboutQueues(snap)
	plan.warnAboutClients(snap)
	return plan
}

func (p *Plan) warnAboutQueues(snap snapshot) {
	for _, q := range snap.old.sortedQueues() {
		switch {
		case q.Type == topology.StreamQueue:
			p.warn(q.id(), q.immovableReason()+": let its consumers read it to the end before you move them")
		case q.belongsToClient():
			p.warn(q.id(), q.immovableReason()+": move that client together with its producers")
		case q.Bytes > p.maxMessageSize && q.series.DefaultMaxMessageSize() > p.maxMessageSize:
			p.warn(q.id(), fmt.Sprintf("may contain messages that exceed the stack's limit of %d bytes, and its "+
				"link would stop at such a message. To prevent this, set max_message_size = %d in warren:rabbitmqConf",
				p.maxMessageSize, q.series.DefaultMaxMessageSize()))
		}
	}
}

func (p *Plan) warnAboutClients(snap snapshot) {
	if len(snap.old.clients) > 0 {
		p.warn("an RPC server", "cannot reply to callers in the other cluster. If you have one, run it in both "+
			"clusters, move its callers, and only then stop it in the old cluster")
	}
	warned := map[Client]bool{}
	for _, client := range snap.old.clients {
		// Derive the plugin's name from the protocol. For example, "Web MQTT 3.1.1" needs rabbitmq_web_mqtt.
		protocol, _, _ := strings.Cut(strings.ReplaceAll(strings.ToLower(client.Protocol), "web ", "web_"), " ")
		plugin := "rabbitmq_" + protocol
		_, shipped := topology.ShippedPlugins[plugin]
		if shipped && !snap.target.HasPlugin(plugin) && !warned[client] {
			p.warn(client, "uses "+client.Protocol+": add "+plugin+" to warren:plugins")
			warned[client] = true
		}
	}
}

// unacceptedChanges describes everything that the migration cannot preserve, except for the changes that
// the operator has already accepted.
func unacceptedChanges(snap snapshot) []string {
	var lines []string
	for _, exchange := range snap.old.definitions.OfKind(definitions.Exchange) {
		if loss, stateful := statefulExchanges[exchange.Text("type")]; stateful {
			lines = append(lines, fmt.Sprintf("%s (%s) %s", exchange.ID, exchange.Text("type"), loss))
		}
	}
	if snap.old.series.StoresNativeMessages() && len(snap.old.queues) > 0 {
		lines = append(lines, "messages that were published with AMQP 1.0, MQTT 5 or a stream client are "+
			"converted to AMQP 0-9-1, and lose the properties that AMQP 0-9-1 does not support. Warren cannot "+
			"detect whether the old cluster contains such messages")
	}
	if !slices.Contains(snap.record.Accepted, bccChange) {
		lines = append(lines, bccChanges(snap.old.queues)...)
	}
	return slices.DeleteFunc(lines, func(line string) bool {
		return slices.Contains(snap.record.Accepted, line)
	})
}

// bccChange describes the loss of BCC routing keys. Like every description of a change, its exact text is
// stored in the migration record when the operator accepts the change. If you reword a description, running
// migrations therefore ask for --accept-changes again. This text does not name queues, so that it stays
// accepted when applications declare more of them.
const bccChange = "messages that were published with a BCC header lose those routing keys, and can then be " +
	"dead-lettered to another queue or to none. Warren cannot detect whether the old cluster contains such " +
	"messages. Nothing changes if your publishers do not use BCC"

// bccChanges returns bccChange and a line that lists the affected queues, or nil if no queue is affected.
func bccChanges(queues map[definitions.ID]queue) []string {
	var names []string
	for id, q := range queues {
		if q.deadLettersWithOriginalKeys() && q.immovableReason() == "" {
			names = append(names, id.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	const shown = 5
	return []string{
		bccChange, "the loss of BCC keys affects these queues, which have no dead-letter routing key: " +
			strings.Join(english.Truncate(names, shown), ", "),
	}
}

// importDefinitions converts the old cluster's definitions that the stack does not have yet.
func importDefinitions(snap snapshot) definitions.Imported {
	// This Plan only collects warnings.
	var notes Plan
	var items []definitions.Item
	for _, item := range snap.old.definitions.Items {
		// The definitions and the queue list are read at different times, so a temporary queue may appear in only
		// one of them.
		defined, _ := snap.old.definitions.Find(queueOf(item))
		temporary := defined.Properties["auto_delete"] == true || snap.old.queues[queueOf(item)].belongsToClient()
		switch {
		case item.BelongsToMigration(), temporary:
			continue
		case item.Kind == definitions.Parameter:
			notes.warn(item.ID, "is not declared, because it would then run in both clusters. Move it as you would "+
				"a client. `warren import` writes its definition to a file")
			continue
		case item.Kind == definitions.Policy && item.MissingPlugin(definitions.Target{}) == "rabbitmq_federation":
			notes.warn(item.ID,
				"is declared without its federation upstreams, or is omitted if it has no other settings")
			item = withoutFederation(item)
		}
		items = append(items, item)
	}
	imported := definitions.Import(&definitions.Application{Items: items}, snap.target, snap.stack.definitions)
	imported.Notes = append(imported.Notes, notes.Notes...)
	return imported
}

// queueOf returns the ID of the queue that an item defines or binds to. It returns the zero ID for other
// items.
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
