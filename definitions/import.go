package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/topology"
)

// Note explains how and why an import changed a definition.
type Note struct {
	// Subject names the definition, such as "queue orders in vhost /". It is the subject of a sentence, and
	// Text is the rest of that sentence.
	Subject string `json:"subject"`
	Text    string `json:"text"`
	// NeedsAction is true if applications may stop working, or messages may be dropped, unless the operator
	// acts on the note.
	NeedsAction bool `json:"needsAction,omitempty"`
}

func (n Note) String() string { return n.Subject + " " + n.Text }

const notImported = "it was not imported"

// ParseExport parses definitions exported by RabbitMQ 3.6 or later, which may have been edited by hand. The
// notes describe the problems that ParseExport tolerated. The error is a [topology.Problems] that lists the
// problems for which RabbitMQ would also reject the file.
//
// In the export of a single virtual host, the entries do not name their virtual host. They are assigned to
// the vhost argument if that is not empty, otherwise to the virtual host recorded in the export, and
// otherwise to "/".
func ParseExport(source Source, vhost string) (*Application, []Note, error) {
	p := &parser{seen: map[ID]Item{}, lenient: true}
	root := p.parseDocument(source)
	vhost = cmp.Or(vhost, Text(root.object["original_vhost_name"].data), topology.DefaultVirtualHost)
	vhostName := member{value: value{data: vhost}}
	for _, s := range sections {
		for _, v := range root.object[s.Key].list {
			if _, inVHost := s.Fields["vhost"]; inVHost && v.object != nil && v.object["vhost"].data == nil {
				v.object["vhost"] = vhostName
			}
		}
	}
	// The export of a single virtual host has the properties of that virtual host at the top level.
	if _, single := root.object["original_vhost_name"]; single {
		vhostEntry := value{position: root.position, object: map[string]member{"name": vhostName}}
		for _, key := range []string{"description", "metadata", KeyLimits} {
			vhostEntry.object[key] = root.object[key]
			delete(root.object, key)
		}
		delete(root.object, "original_vhost_name")
		p.parseEntry(sectionOf(VHost), vhostEntry)
	}
	p.parseSections(root)
	app, err := p.result()
	return app, p.notes, err
}

// Imported is the result of importing the definitions of another cluster.
type Imported struct {
	*Application `json:"-"`
	// Notes explain how and why the result differs from the original definitions.
	Notes []Note `json:"notes"`
	// Passwords contains the plaintext passwords from the original definitions, by user name. They have been
	// removed from Application.
	Passwords map[string]string `json:"-"`
	// Plugins lists the required plugins that the target cluster has not enabled, in sorted order.
	Plugins []string `json:"missingPlugins"`
}

// ItemsToValidate returns the items of app that were imported, except for those that need a plugin that the
// target does not have yet.
func (i Imported) ItemsToValidate(app *Application, target Target) []Item {
	return slices.DeleteFunc(slices.Clone(app.Items), func(item Item) bool {
		_, isNew := i.Find(item.ID)
		return !isNew || item.MissingPlugin(target) != ""
	})
}

// Import adapts old, the definitions of another cluster, to the target cluster. existing contains the
// definitions that the target already has. The result does not repeat those, but may refer to them. Every
// other change or omission is explained in a note.
func Import(old *Application, target Target, existing *Application) Imported {
	m := &importer{
		Imported: Imported{Passwords: map[string]string{}}, old: old, target: target, existing: existing,
		kept: map[ID]Item{}, newUserNames: map[string]string{},
		oldPolicies:         compilePolicies(old.OfKind(Policy)),
		oldOperatorPolicies: compilePolicies(old.OfKind(OperatorPolicy)),
	}
	// The items are in declaration order, so each item refers only to earlier items.
	for _, item := range old.Items {
		// Work on a deep copy, because the conversion modifies the properties.
		item.Properties, _ = mapScalars(item.Properties, func(s string) string { return s }).(map[string]any)
		if !item.BelongsToMigration() && m.convert(&item) {
			m.keep(item)
		}
	}
	m.Application = New(maps.Values(m.kept))
	slices.Sort(m.Plugins)
	m.Plugins = slices.Compact(m.Plugins)
	return m.Imported
}

// importer holds the state of an import.
type importer struct {
	Imported
	// old contains the definitions to import, and existing contains the definitions that the target already
	// has.
	old, existing *Application
	target        Target
	// kept contains the converted items that will be imported.
	kept map[ID]Item
	// newUserNames maps each old user name to its new name, or to "" if the user is not imported.
	newUserNames map[string]string
	// oldPolicies and oldOperatorPolicies are the policies of the old cluster. newPolicies are the policies that
	// will apply to the queues after the import.
	oldPolicies, oldOperatorPolicies, newPolicies policies
}

// note adds a note about an item to the result.
func (m *importer) note(item Item, format string, args ...any) {
	m.Notes = append(m.Notes, Note{Subject: item.String(), Text: fmt.Sprintf(format, args...)})
}

// warn adds a note that the operator needs to act on.
func (m *importer) warn(item Item, format string, args ...any) {
	m.note(item, format, args...)
	m.Notes[len(m.Notes)-1].NeedsAction = true
}

// skip adds a note that explains why an item is not imported. It always returns false, so that a convert
// method can return its result.
func (m *importer) skip(item Item, reason string) bool {
	m.note(item, "%s: %s", reason, notImported)
	return false
}

// willExist reports whether a definition will exist after the import, because it has been imported, already
// exists in the target, or is built into RabbitMQ.
func (m *importer) willExist(id ID) bool {
	_, kept := m.kept[id]
	_, exists := m.existing.Find(id)
	return kept || exists || id.Kind == Exchange && isPredeclared(id.Name) ||
		id == ID{Kind: VHost, Name: topology.DefaultVirtualHost}
}

// keep adds an item to the result unless it already exists in the target. It also adds the item's virtual
// host if that is missing.
func (m *importer) keep(item Item) {
	if current, exists := m.existing.Find(item.ID); exists {
		diffs := differences(item, current)
		if item.Kind == User && (len(diffs) > 0 || m.Passwords[item.Name] != "") {
			delete(m.Passwords, item.Name)
			m.warn(item, "already exists in the stack, and keeps its current password and tags")
			return
		}
		for _, d := range diffs {
			m.note(item, "already exists in the stack, so its %s remains %s instead of %s", d.Property, d.Found,
				d.Want)
		}
		return
	}
	vhost := item.VHost
	if item.Kind == VHostLimits {
		vhost = item.Name
	}
	// In a definitions file, limits are part of the entry of their user or virtual host, so they cannot be
	// imported if that entry already exists. For an item that is not a set of limits, the ID has no kind and
	// matches nothing.
	limitsHolder := ID{Kind: map[Kind]Kind{VHostLimits: VHost, UserLimits: User}[item.Kind], Name: item.Name}
	if _, exists := m.existing.Find(limitsHolder); exists {
		m.warn(item, "were not imported, because that %s already exists in the stack: add %s to its entry",
			limitsHolder.Kind,
			Canonical(item.Object(KeyLimits)))
		return
	}
	if item.Kind == Parameter {
		m.warn(item,
			"starts running as soon as it is declared, in addition to its counterpart on the old cluster: remove "+
				"it from the file until its clients have moved")
	}
	vhostItem := NewItem(VHost, map[string]any{"name": vhost})
	if vhost != "" && !m.willExist(vhostItem.ID) || limitsHolder == vhostItem.ID &&
		m.kept[limitsHolder].Name == "" {
		m.note(vhostItem, "is used but not defined: it was added")
		m.kept[vhostItem.ID] = vhostItem
	}
	if plugin := item.MissingPlugin(m.target); plugin != "" {
		m.note(item, "needs the plugin %s", plugin)
		m.Plugins = append(m.Plugins, plugin)
	}
	m.kept[item.ID] = item
}

// convert adapts an item to the target, and reports whether the item should be imported.
func (m *importer) convert(item *Item) bool {
	switch item.Kind {
	case User:
		return m.convertUser(item)
	case UserLimits, Permission, TopicPermission:
		return m.convertUserReference(item)
	case Policy, OperatorPolicy:
		return m.convertPolicy(item)
	case Exchange, Queue:
		if isGeneratedName(item.Name) {
			return m.skip(*item, "has a name that is reserved by RabbitMQ")
		}
		if item.Kind == Queue {
			m.convertQueue(*item)
		}
	case Binding:
		for _, end := range []ID{
			{Exchange, item.VHost, item.Text("source")},
			{Kind(item.Text("destination_type")), item.VHost, item.Text("destination")},
		} {
			if !m.willExist(end) {
				return m.skip(*item, fmt.Sprintf("refers to the missing %s %q", end.Kind, end.Name))
			}
		}
	}
	return true
}

// convertUser adapts a user's name and password to the target, and reports whether the user should be
// imported.
func (m *importer) convertUser(user *Item) bool {
	properties := user.Properties
	name := user.Name
	password := user.Text("password")
	hash, hashed := user.PasswordHash()
	delete(properties, "password")
	delete(properties, KeyHashingAlgorithm)
	m.newUserNames[name] = ""
	switch {
	case slices.Contains(user.Tags(), topology.ManagedTag) || name == topology.AgentUsername:
		m.note(*user, "is an internal Warren user of the old cluster: %s, nor were its permissions", notImported)
		return false
	case name == "guest" && (password == name || VerifyPassword(hash, detectAlgorithm(hash), name)):
		m.warn(*user, "has the well-known default password: %s, nor were its permissions. Applications that log "+
			"in as guest need another user", notImported)
		return false
	case m.target.isReservedUser(name):
		m.warn(*user, "has the same name as the stack's administrator: it was renamed to %s-imported", name)
		user.Name = name + "-imported"
		properties["name"] = user.Name
	}
	m.newUserNames[name] = user.Name
	_, exists := m.existing.Find(user.ID)
	switch {
	case name == topology.DefaultUsername && exists:
		delete(properties, KeyPasswordHash)
		m.note(*user, "is also the user in this stack's amqpUrl, and keeps the password that it has there")
	case m.target.cannotVerify(hash):
		delete(properties, KeyPasswordHash)
		m.warn(*user, "has a PBKDF2 password_hash, which RabbitMQ %s cannot verify: the stack will generate a "+
			"password", m.target.Series)
	case detectAlgorithm(hash) != "":
		properties[KeyHashingAlgorithm] = detectAlgorithm(hash)
	case password != "":
		delete(properties, KeyPasswordHash)
		m.Passwords[user.Name] = password
		m.note(*user, "has a plaintext password: the password becomes a secret in the stack's configuration")
	case hash != "":
		delete(properties, KeyPasswordHash)
		m.warn(*user, "has an invalid password_hash: the stack will generate a password")
	case !hashed:
		m.note(*user, "has no password: the stack will generate one")
	}
	return true
}

// convertUserReference points a permission or a user limit at the new name of its user, and reports whether
// the item should be imported.
func (m *importer) convertUserReference(item *Item) bool {
	key := "user"
	if item.Kind == UserLimits {
		key = "name"
	}
	user, isInExport := m.newUserNames[item.Text(key)]
	switch {
	case !isInExport:
		if m.willExist(ID{Kind: User, Name: item.Text(key)}) && !m.target.isReservedUser(item.Text(key)) {
			return true
		}
		return m.skip(*item, "is for a user that is not defined")
	case user == "":
		// The user was not imported, and the note about the user covers this item too.
		return false
	}
	item.Name = user + strings.TrimPrefix(item.Name, item.Text(key))
	item.Properties[key] = user
	return true
}

// convertPolicy removes the obsolete keys from a policy, and reports whether the policy should be imported.
func (m *importer) convertPolicy(policy *Item) bool {
	definition := policy.Object(keyDefinition)
	var obsolete []string
	for _, key := range slices.Sorted(maps.Keys(definition)) {
		// RabbitMQ does not apply a policy to a quorum queue if one of its keys is for classic queues.
		argument := "x-" + key
		isClassicKey := IsForOtherQueueTypes(topology.QuorumQueue, argument) &&
			!IsForOtherQueueTypes(topology.ClassicQueue, argument)
		if strings.HasPrefix(key, "ha-") || isClassicKey {
			obsolete = append(obsolete, key)
			delete(definition, key)
		}
	}
	switch {
	case len(definition) == 0 && len(obsolete) == 0:
		return m.skip(*policy, "has an empty definition")
	case len(definition) == 0:
		return m.skip(*policy, "contains only obsolete keys ("+strings.Join(obsolete, ", ")+")")
	case len(obsolete) > 0:
		m.note(*policy, "contains obsolete keys, which were removed: %s", strings.Join(obsolete, ", "))
	}
	if slices.Contains(obsolete, "ha-mode") && policy.Text(keyApplyTo) == "classic_queues" {
		policy.Properties[keyApplyTo] = "queues"
		m.note(*policy, "now applies to all queue types, because the queues that it mirrored become quorum queues")
	}
	return true
}

// convertQueue chooses the type of a queue, and removes the arguments that this type or the target's
// release series does not support. It modifies the queue's arguments in place.
func (m *importer) convertQueue(queue Item) {
	arguments := queue.Object("arguments")
	oldDefault := m.old.defaultQueueType(queue.VHost)
	// newDefault is the type that applications get if they declare the queue without a type.
	newDefault := oldDefault
	if _, exists := m.existing.Find(ID{Kind: VHost, Name: queue.VHost}); exists {
		newDefault = m.existing.defaultQueueType(queue.VHost)
	}
	queueType := queue.QueueType()
	if queueType == "" || queueType == "undefined" {
		queueType = topology.ClassicQueue
	}
	// Policies come before queues in declaration order, so all policies have been converted by now.
	if m.newPolicies == nil {
		m.newPolicies = compilePolicies(slices.Concat(m.existing.OfKind(Policy),
			New(maps.Values(m.kept)).OfKind(Policy)))
	}
	oldPolicy := m.oldPolicies.match(queue.ID, queueType)
	if queueType == topology.ClassicQueue {
		// If the old virtual host defaulted to quorum queues, a queue whose type is explicitly classic was made
		// classic on purpose.
		deliberate := queue.QueueType() == topology.ClassicQueue && oldDefault == topology.QuorumQueue
		queueType = m.chooseQueueType(queue, oldPolicy, newDefault == topology.QuorumQueue && !deliberate)
	}
	arguments[topology.QueueTypeArgument] = queueType
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		switch {
		case IsForOtherQueueTypes(queueType, name):
			m.note(queue, "has the argument %s, which a %s queue does not support: the argument was removed", name,
				queueType)
		case isUnsupported(m.target.Series, name, arguments[name]):
			m.warn(queue, "has the argument %s, which RabbitMQ %s rejects: the argument was removed. Applications "+
				"must stop using it when they declare the queue", name, m.target.Series)
		default:
			continue
		}
		delete(arguments, name)
	}
	newPolicy := m.newPolicies.match(queue.ID, queueType)
	if newPolicy.Name != "" && newPolicy.Name != oldPolicy.Name && !newPolicy.BelongsToMigration() {
		m.warn(queue, "is now matched by the policy %s, which did not apply to it before: %s", newPolicy.Name,
			Canonical(newPolicy.Object(keyDefinition)))
	}
}

// chooseQueueType returns the type that a classic queue should have after the import. defaultsToQuorum is
// true if applications get a quorum queue when they declare the queue without a type.
func (m *importer) chooseQueueType(queue, policy Item, defaultsToQuorum bool) (queueType string) {
	mirrored := func(policy Item) bool { return policy.Object(keyDefinition)["ha-mode"] != nil }
	// reason is why the queue should become a quorum queue, obstacle is why it cannot, and advice is what the
	// operator must do if it cannot.
	var reason, obstacle, advice string
	operatorPolicy := m.oldOperatorPolicies.match(queue.ID, topology.ClassicQueue)
	switch {
	case mirrored(policy):
		reason = "is mirrored by the policy " + policy.Name
	case mirrored(operatorPolicy):
		reason = "is mirrored by the operator policy " + operatorPolicy.Name
	case defaultsToQuorum:
		reason = "is in a vhost whose default_queue_type is quorum"
	default:
		return topology.ClassicQueue
	}
	if defaultsToQuorum {
		advice = ". RabbitMQ will reject applications that declare it, unless they specify x-queue-type: " +
			"classic or you set the vhost's default_queue_type to classic"
	}
	switch {
	case queue.Properties["durable"] != true:
		obstacle = "is not durable"
		advice = ""
	case queue.Properties["auto_delete"] == true:
		obstacle = "is an auto-delete queue"
		advice = ""
	case effectiveSetting(queue, policy, "max-priority") != nil:
		obstacle = "has x-max-priority"
	case effectiveSetting(queue, policy, "overflow") == "reject-publish-dlx":
		obstacle = "uses the overflow mode reject-publish-dlx"
	case m.expires(queue, policy):
		obstacle = "expires, and redeclaring a quorum queue would not renew its expiry"
		if defaultsToQuorum {
			advice += ". Similar queues that applications declare later will be quorum queues, and can expire with " +
				"delayed messages in them"
		}
	}
	if obstacle != "" {
		m.note(queue, "%s, but %s: it remains a classic queue, without replicas%s", reason, obstacle, advice)
		m.Notes[len(m.Notes)-1].NeedsAction = advice != ""
		return topology.ClassicQueue
	}

	// Keep the classic queue's unlimited redeliveries by setting x-delivery-limit to -1. RabbitMQ rejects a
	// redeclaration that lacks this argument, but only if the application declares a quorum queue. The
	// argument is therefore not added where applications get a quorum queue by default.
	suffix := ""
	if !defaultsToQuorum && m.target.Series.LimitsDeliveries() {
		queue.Object("arguments")["x-delivery-limit"] = int64(-1)
		suffix = ", still without a delivery limit"
	}
	m.note(queue, "%s: it becomes a quorum queue%s", reason, suffix)
	return topology.QuorumQueue
}

// expires reports whether a classic queue has an expiry, or would get one from a policy as a quorum queue.
func (m *importer) expires(queue, policy Item) bool {
	candidates := []Item{
		policy, m.newPolicies.match(queue.ID, topology.QuorumQueue),
		m.oldOperatorPolicies.match(queue.ID, topology.ClassicQueue),
		m.oldOperatorPolicies.match(queue.ID, topology.QuorumQueue),
	}
	return slices.ContainsFunc(candidates,
		func(p Item) bool { return effectiveSetting(queue, p, "expires") != nil })
}

// isUnsupported reports whether a release series rejects a queue argument or a policy key that older series
// accepted.
func isUnsupported(series topology.Series, name string, value any) bool {
	switch key := strings.TrimPrefix(name, "x-"); {
	case strings.HasPrefix(name, "ha-"):
		return !series.HasMirroredQueues()
	case key == "queue-master-locator", key == "queue-version" && value == int64(1):
		return series.DeniesDeprecatedFeatures()
	}
	return false
}

// Unsupported returns a problem for each queue argument and policy key that the given release series no
// longer accepts.
func (a *Application) Unsupported(series topology.Series) (problems topology.Problems) {
	for _, item := range slices.Concat(a.OfKind(Policy), a.OfKind(OperatorPolicy), a.OfKind(Queue)) {
		settings := item.Object(keyDefinition)
		remedy := "remove the key from the policy"
		if item.Kind == Queue {
			settings = item.Object("arguments")
			remedy = "use `warren move-queue` to move it to a queue without that argument"
		}
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			if isUnsupported(series, name, settings[name]) {
				problems = append(problems,
					item.Problem(fmt.Sprintf("has %s, which RabbitMQ %s rejects", name, series), remedy))
			}
		}
	}
	return problems
}

// pluginsByPrefix maps the prefixes of exchange types, parameter components and policy keys to the plugins
// that provide them.
var pluginsByPrefix = map[string]string{
	"federation-": federationPlugin, "shovel": "rabbitmq_shovel", "shards-per-node": "rabbitmq_sharding",
	"x-consistent-hash": "rabbitmq_consistent_hash_exchange", "x-random": "rabbitmq_random_exchange",
	"x-recent-history": "rabbitmq_recent_history_exchange", "x-jms-topic": "rabbitmq_jms_topic_exchange",
	"x-delayed-message":       "rabbitmq_delayed_message_exchange",
	"x-message-deduplication": "rabbitmq_message_deduplication", "x-lvc": "rabbitmq_lvc_exchange",
}

// MissingPlugin returns the name of a plugin that the item is known to require and that the target has not
// enabled. It returns "" if there is none.
func (i Item) MissingPlugin(target Target) string {
	words := append(slices.Sorted(maps.Keys(i.Object(keyDefinition))), i.Text("type"), i.Text("component"))
	for _, word := range words {
		for prefix, plugin := range pluginsByPrefix {
			if strings.HasPrefix(word, prefix) && !target.HasPlugin(plugin) {
				return plugin
			}
		}
	}
	return ""
}

// Variables returns the sorted names of the environment variables that a file uses as password
// placeholders.
func Variables(file []byte) (names []string) {
	for _, match := range placeholder.FindAllSubmatch(file, -1) {
		names = append(names, string(match[1]))
	}
	slices.Sort(names)
	return slices.Compact(names)
}
