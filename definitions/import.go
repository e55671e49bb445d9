package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/topology"
)

// Note says what an import has changed of a thing, and why.
type Note struct {
	// Thing is such as "queue orders in vhost /". Text continues the sentence.
	Thing string `json:"thing"`
	Text  string `json:"text"`
	// Care reports that programs may stop working, or messages be dropped, unless somebody acts.
	Care bool `json:"care,omitempty"`
}

func (n Note) String() string { return n.Thing + " " + n.Text }

const leftOut = "it is left out"

// ParseExport reads definitions as RabbitMQ exports them since 3.6, and as people then edit them. The notes
// say what it has overlooked. The error is [topology.Problems], with what RabbitMQ can't import either.
//
// The export of a single virtual host does not name it in its entries. They get vhost, or else the name that
// the export has for it, or else "/".
func ParseExport(source Source, vhost string) (*Application, []Note, error) {
	p := &parser{seen: map[ID]Item{}, lenient: true}
	root := p.document(source)
	vhost = cmp.Or(vhost, Text(root.object["original_vhost_name"].data), topology.DefaultVirtualHost)
	named := member{value: value{data: vhost}}
	for _, s := range sections {
		for _, v := range root.object[s.Key].list {
			if _, inVHost := s.Fields["vhost"]; inVHost && v.object != nil && v.object["vhost"].data == nil {
				v.object["vhost"] = named
			}
		}
	}
	if _, single := root.object["original_vhost_name"]; single { // it has the virtual host's own keys on top
		own := value{at: root.at, object: map[string]member{"name": named}}
		for _, key := range []string{"description", "metadata", KeyLimits} {
			own.object[key] = root.object[key]
			delete(root.object, key)
		}
		delete(root.object, "original_vhost_name")
		p.entry(sectionOf(VHost), own)
	}
	p.sections(root)
	app, err := p.result()
	return app, p.notes, err
}

// Imported is an application that was made of another cluster's definitions.
type Imported struct {
	*Application `json:"-"`
	// Notes say what differs from the definitions, and why.
	Notes []Note `json:"notes"`
	// Passwords are those that the definitions had in plain text, by user. The application has none of them.
	Passwords map[string]string `json:"-"`
	// Plugins are those that the application needs and the cluster lacks, sorted.
	Plugins []string `json:"plugins"`
}

// Import makes the definitions of another cluster fit a target, in which some things exist already. Those
// are not in the result, which may refer to them. Whatever else it changes or leaves out has a note.
func Import(old *Application, target Target, existing *Application) Imported {
	m := &importer{
		Imported: Imported{Passwords: map[string]string{}}, old: old, target: target, existing: existing,
		kept: map[ID]Item{}, users: map[string]string{},
		policies: policiesOf(old.Of(Policy)), operatorPolicies: policiesOf(old.Of(OperatorPolicy)),
	}
	for _, item := range old.Items { // each refers only to those before it
		item.Properties, _ = mapText(item.Properties, func(s string) string { return s }).(map[string]any)
		if !item.OfMigration() && m.convert(&item) {
			m.keep(item)
		}
	}
	m.Application = New(maps.Values(m.kept))
	slices.Sort(m.Plugins)
	m.Plugins = slices.Compact(m.Plugins)
	return m.Imported
}

// importer is an import under way.
type importer struct {
	Imported
	old, existing *Application
	target        Target
	kept          map[ID]Item
	// users are the new names of the old users, and empty for those that are left out.
	users map[string]string
	// policies and operatorPolicies are the old ones, and remaining the policies that the queues get.
	policies, operatorPolicies, remaining policies
}

func (m *importer) note(item Item, format string, args ...any) {
	m.Notes = append(m.Notes, Note{Thing: item.String(), Text: fmt.Sprintf(format, args...)})
}

// warn is note for what needs care.
func (m *importer) warn(item Item, format string, args ...any) {
	m.note(item, format, args...)
	m.Notes[len(m.Notes)-1].Care = true
}

// leave notes why an item is left out, and returns false.
func (m *importer) leave(item Item, why string) bool {
	m.note(item, "%s: %s", why, leftOut)
	return false
}

func (m *importer) has(id ID) bool {
	_, kept := m.kept[id]
	_, exists := m.existing.Find(id)
	return kept || exists || id.Kind == Exchange && Predeclared(id.Name) ||
		id == ID{Kind: VHost, Name: topology.DefaultVirtualHost}
}

// keep adds an item, with its virtual host, unless the target has it.
func (m *importer) keep(item Item) {
	if found, exists := m.existing.Find(item.ID); exists {
		unlike := differences(item, found)
		if item.Kind == User && (len(unlike) > 0 || m.Passwords[item.Name] != "") {
			delete(m.Passwords, item.Name)
			m.warn(item, "is in the stack already, and keeps the password and the tags that it has there")
			return
		}
		for _, d := range unlike {
			m.note(item, "is in the stack already, where its %s stays %s instead of %s", d.Property, d.Found, d.Want)
		}
		return
	}
	vhost := item.VHost
	if item.Kind == VHostLimits {
		vhost = item.Name
	}
	// A file has limits in the entry of their owner.
	owner := ID{Kind: map[Kind]Kind{VHostLimits: VHost, UserLimits: User}[item.Kind], Name: item.Name}
	if _, exists := m.existing.Find(owner); exists {
		m.warn(item, "are left out, because the stack has that %s already: write %s into its entry", owner.Kind,
			Canonical(item.Object(KeyLimits)))
		return
	}
	if item.Kind == Parameter {
		m.warn(item,
			"works as soon as it is declared, beside the old cluster's: leave it out until its clients move")
	}
	missing := NewItem(VHost, map[string]any{"name": vhost})
	if vhost != "" && !m.has(missing.ID) || owner == missing.ID && m.kept[owner].Name == "" {
		m.note(missing, "is used and not defined: it is added")
		m.kept[missing.ID] = missing
	}
	if plugin := item.MissingPlugin(m.target); plugin != "" {
		m.note(item, "needs the plugin %s", plugin)
		m.Plugins = append(m.Plugins, plugin)
	}
	m.kept[item.ID] = item
}

// convert changes an item to fit the target, and reports whether anything is left of it.
func (m *importer) convert(item *Item) bool {
	switch item.Kind {
	case User:
		return m.user(item)
	case UserLimits, Permission, TopicPermission:
		return m.rights(item)
	case Policy, OperatorPolicy:
		return m.policy(item)
	case Exchange, Queue:
		if generated(item.Name) {
			return m.leave(*item, "has a name that only RabbitMQ can give")
		}
		if item.Kind == Queue {
			m.queue(*item)
		}
	case Binding:
		for _, end := range []ID{
			{Exchange, item.VHost, item.Text("source")},
			{Kind(item.Text("destination_type")), item.VHost, item.Text("destination")},
		} {
			if !m.has(end) {
				return m.leave(*item, fmt.Sprintf("lacks its %s %q", end.Kind, end.Name))
			}
		}
	}
	return true
}

func (m *importer) user(user *Item) bool {
	p, name := user.Properties, user.Name
	password := user.Text("password")
	hash, hashed := user.PasswordHash()
	delete(p, "password")
	delete(p, KeyHashing)
	m.users[name] = ""
	switch {
	case slices.Contains(user.Tags(), topology.ManagedTag) || name == topology.AgentUsername:
		m.note(*user, "is Warren's own in the old cluster: %s, with its permissions", leftOut)
		return false
	case name == "guest" && (password == name || Verify(hash, hashingOf(hash), name)):
		m.warn(*user, "has the password that everybody knows: %s, with its permissions. Its programs need "+
			"another user", leftOut)
		return false
	case m.target.reserves(name):
		m.warn(*user, "has the name of the stack's administrator: it becomes %s-imported", name)
		p["name"], user.Name = name+"-imported", name+"-imported"
	}
	m.users[name] = user.Name
	switch {
	case hashingOf(hash) != "":
		p[KeyHashing] = hashingOf(hash)
	case password != "":
		delete(p, KeyPasswordHash)
		m.Passwords[user.Name] = password
		m.note(*user, "has its password in plain text: that becomes a secret of the stack")
	case hash != "":
		delete(p, KeyPasswordHash)
		m.warn(*user, "has a password_hash that is no hash: the stack generates a password")
	case !hashed:
		m.note(*user, "has no password: the stack generates one")
	}
	return true
}

// rights gives permissions and limits to their user under its new name.
func (m *importer) rights(item *Item) bool {
	key := "user"
	if item.Kind == UserLimits {
		key = "name"
	}
	user, converted := m.users[item.Text(key)]
	switch {
	case !converted:
		return m.has(ID{Kind: User, Name: item.Text(key)}) && !m.target.reserves(item.Text(key)) ||
			m.leave(*item, "is for a user that is not defined")
	case user == "": // whose note says so
		return false
	}
	item.Name = user + strings.TrimPrefix(item.Name, item.Text(key))
	item.Properties[key] = user
	return true
}

func (m *importer) policy(policy *Item) bool {
	definition := policy.Object(keyDefinition)
	var gone []string
	for _, key := range slices.Sorted(maps.Keys(definition)) {
		// RabbitMQ does not apply a policy to a quorum queue if one of its keys is for classic queues.
		if strings.HasPrefix(key, "ha-") || OfOtherQueues(topology.QuorumQueue, "x-"+key) &&
			!OfOtherQueues(topology.ClassicQueue, "x-"+key) {
			gone = append(gone, key)
			delete(definition, key)
		}
	}
	switch {
	case len(definition) == 0 && len(gone) == 0:
		return m.leave(*policy, "sets nothing")
	case len(definition) == 0:
		return m.leave(*policy, "sets only what is gone ("+strings.Join(gone, ", ")+")")
	case len(gone) > 0:
		m.note(*policy, "loses what is gone: %s", strings.Join(gone, ", "))
	}
	if slices.Contains(gone, "ha-mode") && policy.Text(keyApplyTo) == "classic_queues" {
		policy.Properties[keyApplyTo] = "queues"
		m.note(*policy, "applies to all types of queues now, because its own become quorum queues")
	}
	return true
}

// queue gives a queue its type, and takes from it what that type or the target's series refuses.
func (m *importer) queue(queue Item) {
	arguments := queue.Object("arguments")
	was := m.old.defaultQueueType(queue.VHost)
	usual := was // the type that the queue's programs get if they name none
	if _, exists := m.existing.Find(ID{Kind: VHost, Name: queue.VHost}); exists {
		usual = m.existing.defaultQueueType(queue.VHost)
	}
	queueType := queue.QueueType()
	if queueType == "" || queueType == "undefined" {
		queueType = topology.ClassicQueue
	}
	if m.remaining == nil { // policies come before queues
		m.remaining = policiesOf(slices.Concat(m.existing.Of(Policy), New(maps.Values(m.kept)).Of(Policy)))
	}
	before := m.policies.of(queue.ID, queueType)
	if queueType == topology.ClassicQueue {
		deliberate := queue.QueueType() == topology.ClassicQueue && was == topology.QuorumQueue
		queueType = m.replicate(queue, before, usual == topology.QuorumQueue && !deliberate)
	}
	arguments[topology.QueueTypeArgument] = queueType
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		switch {
		case OfOtherQueues(queueType, name):
			m.note(queue, "loses %s, which a %s queue does not have", name, queueType)
		case denied(m.target.Series, name, arguments[name]):
			m.warn(queue, "loses %s, which RabbitMQ %s refuses. Its programs must not declare that either", name,
				m.target.Series)
		default:
			continue
		}
		delete(arguments, name)
	}
	now := m.remaining.of(queue.ID, queueType)
	if now.Name != "" && now.Name != before.Name && !now.OfMigration() {
		m.warn(queue, "gets the policy %s, which it did not have: %s", now.Name,
			Canonical(now.Object(keyDefinition)))
	}
}

// replicate returns the type that a classic queue is to have. expected reports that its programs get a quorum
// queue when they declare it without a type.
func (m *importer) replicate(queue, policy Item, expected bool) (queueType string) {
	mirrored := func(policy Item) bool { return policy.Object(keyDefinition)["ha-mode"] != nil }
	var why, whyNot, more string
	switch operator := m.operatorPolicies.of(queue.ID, topology.ClassicQueue); {
	case mirrored(policy):
		why = "is mirrored by the policy " + policy.Name
	case mirrored(operator):
		why = "is mirrored by the operator policy " + operator.Name
	case expected:
		why = "is in a vhost whose default_queue_type is quorum"
	default:
		return topology.ClassicQueue
	}
	if expected {
		more = ". Programs that declare it are refused, unless they say x-queue-type: classic or you set the " +
			"vhost's default_queue_type to classic"
	}
	switch {
	case queue.Properties["durable"] != true:
		whyNot, more = "is not durable", ""
	case queue.Properties["auto_delete"] == true:
		whyNot, more = "deletes itself", ""
	case setting(queue, policy, "max-priority") != nil:
		whyNot = "has x-max-priority"
	case setting(queue, policy, "overflow") == "reject-publish-dlx":
		whyNot = "overflows by reject-publish-dlx"
	case m.expires(queue, policy):
		whyNot = "expires, and redeclaring a quorum queue would not renew its expiry"
		if expected {
			more += ". Similar queues that they declare later become quorum queues, and can expire with delayed " +
				"messages in them"
		}
	}
	if whyNot != "" {
		m.note(queue, "%s, but %s: it stays classic, without replicas%s", why, whyNot, more)
		m.Notes[len(m.Notes)-1].Care = more != ""
		return topology.ClassicQueue
	}
	// RabbitMQ compares this argument only with programs that ask for a quorum queue.
	if more = ""; !expected && m.target.Series.LimitsDeliveries() {
		queue.Object("arguments")["x-delivery-limit"] = int64(-1)
		more = ", still without a delivery limit"
	}
	m.note(queue, "%s: it becomes a quorum queue%s", why, more)
	return topology.QuorumQueue
}

// expires reports whether a classic queue has an expiry, or would get one from a policy as a quorum queue.
func (m *importer) expires(queue, policy Item) bool {
	candidates := []Item{
		policy, m.remaining.of(queue.ID, topology.QuorumQueue),
		m.operatorPolicies.of(queue.ID, topology.ClassicQueue),
		m.operatorPolicies.of(queue.ID, topology.QuorumQueue),
	}
	return slices.ContainsFunc(candidates, func(p Item) bool { return setting(queue, p, "expires") != nil })
}

// denied reports whether a series refuses an argument of a queue or a key of a policy that older ones took.
func denied(series topology.Series, name string, value any) bool {
	switch key := strings.TrimPrefix(name, "x-"); {
	case strings.HasPrefix(name, "ha-"):
		return !series.HasMirroredQueues()
	case key == "queue-master-locator", key == "queue-version" && value == int64(1):
		return series.DeniesDeprecatedFeatures()
	}
	return false
}

// Denied returns what the queues and policies of a cluster have, and a newer series no longer takes.
func (a *Application) Denied(series topology.Series) (problems topology.Problems) {
	for _, item := range slices.Concat(a.Of(Policy), a.Of(OperatorPolicy), a.Of(Queue)) {
		settings, remedy := item.Object(keyDefinition), "remove that from the policy"
		if item.Kind == Queue {
			settings, remedy = item.Object("arguments"), "move it to a queue without, by `warren move-queue`"
		}
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			if denied(series, name, settings[name]) {
				problems = append(problems,
					item.Problem(fmt.Sprintf("has %s, which RabbitMQ %s refuses", name, series), remedy))
			}
		}
	}
	return problems
}

// plugins bring the types of exchanges, components of parameters and keys of policies that begin with these
// words.
var plugins = map[string]string{
	"federation-": federationPlugin, "shovel": "rabbitmq_shovel", "shards-per-node": "rabbitmq_sharding",
	"x-consistent-hash": "rabbitmq_consistent_hash_exchange", "x-random": "rabbitmq_random_exchange",
	"x-recent-history": "rabbitmq_recent_history_exchange", "x-jms-topic": "rabbitmq_jms_topic_exchange",
	"x-delayed-message":       "rabbitmq_delayed_message_exchange",
	"x-message-deduplication": "rabbitmq_message_deduplication", "x-lvc": "rabbitmq_lvc_exchange",
}

// MissingPlugin returns the plugin that an item is known to need and a cluster lacks; empty if there is none.
func (i Item) MissingPlugin(target Target) string {
	words := append(slices.Sorted(maps.Keys(i.Object(keyDefinition))), i.Text("type"), i.Text("component"))
	for _, word := range words {
		for prefix, plugin := range plugins {
			if strings.HasPrefix(word, prefix) && !target.Enables(plugin) {
				return plugin
			}
		}
	}
	return ""
}

// Variables returns the names of the environment's variables that stand for passwords in a file, sorted.
func Variables(file []byte) (names []string) {
	for _, match := range placeholder.FindAllSubmatch(file, -1) {
		names = append(names, string(match[1]))
	}
	slices.Sort(names)
	return slices.Compact(names)
}
