package definitions

import (
	"cmp"
	"maps"
	"slices"
)

// message contains the parts of a message by which exchanges route it.
type message struct {
	key string
	// headers stands for a set of headers that matches the bindings with these arguments, in canonical form.
	headers string
}

// binding is the part of a binding's definition that matters for routing.
type binding struct {
	id                  ID
	source, destination ID
	// match has the binding's routing key, and the headers that it asks for.
	match message
}

// router determines which queues the exchanges of an application route a message to.
type router struct {
	app      *Application
	policies policies
	// from and to contain the bindings by their source and by their destination.
	from, to map[ID][]binding
	// These maps remember results, because thousands of queues can share a route.
	reached    map[delivery][]string
	alternates map[ID][]string
	types      map[ID]string
	// exampleKeys and exampleHeaders contain the results of examples.
	exampleKeys, exampleHeaders map[ID][]string
}

// delivery is a message that is sent to an exchange.
type delivery struct {
	exchange ID
	message
}

func newRouter(app *Application) *router {
	r := &router{
		app: app, policies: app.allPolicies(), from: map[ID][]binding{}, to: map[ID][]binding{},
		reached: map[delivery][]string{}, alternates: map[ID][]string{}, types: map[ID]string{},
		exampleKeys: map[ID][]string{}, exampleHeaders: map[ID][]string{},
	}
	for _, item := range app.OfKind(Binding) {
		b := binding{id: item.ID, match: message{key: item.Text("routing_key")}}
		b.source, b.destination = item.Ends()
		headers := maps.Clone(item.Object("arguments"))
		delete(headers, "x-match")
		if len(headers) > 0 {
			b.match.headers = Canonical(headers)
		}
		r.from[b.source] = append(r.from[b.source], b)
		r.to[b.destination] = append(r.to[b.destination], b)
	}
	return r
}

// Ends returns the source and the destination of a binding.
func (i Item) Ends() (source, destination ID) {
	return ID{Kind: Exchange, VHost: i.VHost, Name: i.Text("source")},
		ID{Kind: Kind(i.Text("destination_type")), VHost: i.VHost, Name: i.Text("destination")}
}

// settingsOf returns the settings that a queue or an exchange can have.
func (r *router) settingsOf(item Item) []settings {
	queueType := r.app.typeOf(item)
	return possibleSettings(item, queueType, r.policies.covering(item.ID, queueType))
}

// exchange returns the definition of an exchange, which may be one that RabbitMQ creates itself.
func (r *router) exchange(id ID) (Item, bool) {
	if !isPredeclared(id.Name) {
		return r.app.Find(id)
	}
	types := map[string]string{
		"amq.direct": "direct", "amq.fanout": "fanout", "amq.headers": "headers", "amq.match": "headers",
	}
	return Item{ID: id, Properties: map[string]any{"type": cmp.Or(types[id.Name], "topic")}}, true
}

// exchangeType returns the type by which an exchange routes, or "" if it does not exist.
func (r *router) exchangeType(id ID) string {
	if _, known := r.types[id]; !known {
		exchange, _ := r.exchange(id)
		r.types[id] = cmp.Or(Text(exchange.Object("arguments")["x-delayed-type"]), exchange.Text("type"))
	}
	return r.types[id]
}

// matches reports whether a binding of an exchange of the given type can pass a message on. For the types of
// plugins, every binding is taken to match.
func (b binding) matches(exchangeType string, m message) bool {
	switch exchangeType {
	case "direct":
		return b.match.key == m.key
	case "topic":
		return matchesTopic(b.match.key, m.key)
	case "headers":
		return b.match.headers == "" || b.match.headers == m.headers
	}
	return exchangeType != ""
}

// alternatesOf returns the alternate exchanges that an exchange can have.
func (r *router) alternatesOf(id ID) []string {
	names, known := r.alternates[id]
	if exchange, exists := r.exchange(id); exists && !known {
		for _, s := range r.settingsOf(exchange) {
			if route, isSet := s.route(); isSet {
				names = append(names, route.exchange.Name)
			}
		}
		r.alternates[id] = names
	}
	return names
}

// reach returns the names of the queues that keep a message that is sent to an exchange.
func (r *router) reach(exchange ID, m message) []string {
	queues, known := r.reached[delivery{exchange, m}]
	if !known {
		queues = r.follow(exchange, m, map[ID]bool{})
		r.reached[delivery{exchange, m}] = queues
	}
	return queues
}

func (r *router) follow(id ID, m message, seen map[ID]bool) (queues []string) {
	if id.Kind == Exchange && id.Name == "" {
		id = ID{Kind: Queue, VHost: id.VHost, Name: m.key}
	}
	if seen[id] {
		return nil
	}
	seen[id] = true
	if id.Kind == Queue {
		if queue, exists := r.app.Find(id); exists && !queue.isTemporary() {
			return []string{id.Name}
		}
		return nil
	}

	exchangeType := r.exchangeType(id)
	matched := false
	for _, b := range r.from[id] {
		if b.matches(exchangeType, m) {
			matched = true
			queues = append(queues, r.follow(b.destination, m, seen)...)
		}
	}
	if matched {
		return queues
	}
	for _, name := range r.alternatesOf(id) {
		queues = append(queues, r.follow(ID{Kind: Exchange, VHost: id.VHost, Name: name}, m, seen)...)
	}
	return queues
}

// downstream returns the bindings of an exchange, and those of the exchanges that it can pass messages to.
func (r *router) downstream(exchange ID) []binding { return r.collectBindings(exchange, map[ID]bool{}) }

func (r *router) collectBindings(id ID, seen map[ID]bool) (bindings []binding) {
	if id.Kind != Exchange || seen[id] {
		return nil
	}
	seen[id] = true
	for _, b := range r.from[id] {
		bindings = append(append(bindings, b), r.collectBindings(b.destination, seen)...)
	}
	for _, name := range r.alternatesOf(id) {
		bindings = append(bindings, r.collectBindings(ID{Kind: Exchange, VHost: id.VHost, Name: name}, seen)...)
	}
	return bindings
}

// exampleKey returns a routing key that a binding matches.
func (r *router) exampleKey(b binding) string {
	if r.exchangeType(b.source) == "topic" {
		return topicExample(b.match.key)
	}
	return b.match.key
}

// examples returns routing keys and headers that together exercise every binding downstream of an exchange.
func (r *router) examples(exchange ID) (keys, headers []string) {
	if keys, known := r.exampleKeys[exchange]; known {
		return keys, r.exampleHeaders[exchange]
	}
	keys, headers = []string{anyWord}, []string{""}
	for _, b := range r.downstream(exchange) {
		keys = append(keys, r.exampleKey(b))
		headers = append(headers, b.match.headers)
	}
	slices.Sort(keys)
	slices.Sort(headers)
	r.exampleKeys[exchange], r.exampleHeaders[exchange] = slices.Compact(keys), slices.Compact(headers)
	return r.exampleKeys[exchange], r.exampleHeaders[exchange]
}

// ownKeys returns examples of the routing keys with which messages arrive in a queue.
func (r *router) ownKeys(queue ID) []string {
	keys := []string{queue.Name}
	for _, b := range r.to[queue] {
		keys = append(keys, r.exampleKey(b))
	}
	return keys
}

// receivedKeys returns routing keys like the given example that the bindings of a queue let in. Any message
// can arrive at an exchange.
func (r *router) receivedKeys(source ID, example string) (keys []string) {
	if source.Kind == Exchange {
		return []string{example}
	}
	for _, b := range r.to[source] {
		switch exchangeType := r.exchangeType(b.source); {
		case b.matches(exchangeType, message{example, b.match.headers}):
			return []string{example}
		case exchangeType == "topic":
			if key, exists := commonExample(topicExample(b.match.key), example); exists {
				keys = append(keys, key)
			}
		}
	}
	return keys
}
