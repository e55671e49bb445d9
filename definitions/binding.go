package definitions

import "maps"

// BindingsOf reads the bindings of a queue as the management API lists them. It leaves out the one that every
// queue has by its name.
func BindingsOf(listed []map[string]any) []Item {
	section := sectionOf(Binding)
	var items []Item
	for _, properties := range listed {
		if Text(properties["source"]) != "" {
			items = append(items, section.Normalise(Item{Properties: section.known(properties)})...)
		}
	}
	return items
}

// LeadingTo returns a binding like this one that leads to another queue.
func (i Item) LeadingTo(queue string) Item {
	properties := maps.Clone(i.Properties)
	properties["destination"] = queue
	return Item{ID: sectionOf(Binding).Identify(properties), Properties: properties}
}

// SameBinding tells whether a binding has a routing key and arguments as the management API shows them.
func SameBinding(binding Item, routingKey string, arguments map[string]any) bool {
	if arguments == nil {
		arguments = map[string]any{}
	}
	return binding.Text("routing_key") == routingKey &&
		Canonical(binding.Object("arguments")) == Canonical(arguments)
}
