package monitoring

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/topology"
)

// alertmanagerFile is the configuration of Alertmanager. What an operator writes stays as it is written.
type alertmanagerFile struct {
	Global        *yaml.Node  `yaml:"global,omitempty"`
	Route         yaml.Node   `yaml:"route"`
	Receivers     []yaml.Node `yaml:"receivers"`
	InhibitRules  []yaml.Node `yaml:"inhibit_rules"`
	TimeIntervals []yaml.Node `yaml:"time_intervals,omitempty"`
}

type route struct {
	Receiver       string   `yaml:"receiver"`
	GroupBy        []string `yaml:"group_by,flow"`
	GroupWait      string   `yaml:"group_wait"`
	GroupInterval  string   `yaml:"group_interval"`
	RepeatInterval string   `yaml:"repeat_interval"`
	Matchers       []string `yaml:"matchers,omitempty,flow"`
}

type receiver struct {
	Name string `yaml:"name"`
}

// inhibit keeps alerts from being told while another one explains them.
type inhibit struct {
	Source []string `yaml:"source_matchers,flow"`
	Target []string `yaml:"target_matchers,flow"`
	Equal  []string `yaml:"equal,omitempty,flow"`
}

// inhibitions collects what the alerts inhibit. Alerts that inhibit the same share a rule.
func inhibitions() []inhibit {
	every := Rules(Stack{Queues: []string{".*"}}) // those about chosen queues too
	sources := slices.DeleteFunc(every, func(r Rule) bool { return r.Inhibits == nil })
	slices.SortStableFunc(sources, func(a, b Rule) int { return len(a.InhibitsOn) - len(b.InhibitsOn) })
	var all []inhibit
	for len(sources) > 0 {
		first := sources[0]
		var names []string
		sources = slices.DeleteFunc(sources, func(r Rule) bool {
			same := slices.Equal(r.Inhibits, first.Inhibits) && slices.Equal(r.InhibitsOn, first.InhibitsOn)
			if same {
				names = append(names, r.Name)
			}
			return same
		})
		all = append(all, inhibit{matchers(names), matchers(first.Inhibits), first.InhibitsOn})
	}
	return all
}

// matchers select alerts by their names.
func matchers(names []string) []string {
	if len(names) == 1 {
		return []string{`alertname="` + names[0] + `"`}
	}
	return []string{`alertname=~"` + strings.Join(names, "|") + `"`}
}

// AlertmanagerConf renders the configuration of Alertmanager with the receivers and the route that an
// operator has written: see stackconfig.ValidateReceivers. The watchdog alert goes to
// [topology.WatchdogReceiver] only. Other alerts go to the first of the other receivers, unless the route
// says otherwise. If there is no such receiver, the alert only appears on Alertmanager's web page.
func AlertmanagerConf(receivers string) (string, error) {
	var file alertmanagerFile
	if err := yaml.Unmarshal([]byte(receivers), &file); err != nil {
		return "", errors.New("the receivers of alerts can't be read") // the error may show a secret
	}
	defaultReceiver, hasWatchdog := "", false
	for _, written := range file.Receivers {
		var r receiver
		if err := written.Decode(&r); err != nil {
			return "", errors.New("a receiver of alerts has no name")
		}
		if r.Name == topology.WatchdogReceiver {
			hasWatchdog = true
		} else if defaultReceiver == "" {
			defaultReceiver = r.Name
		}
	}
	if defaultReceiver == "" {
		defaultReceiver = "page"
		file.Receivers = append(file.Receivers, node(receiver{defaultReceiver}))
	}
	if !hasWatchdog {
		file.Receivers = append(file.Receivers, node(receiver{topology.WatchdogReceiver}))
	}
	file.Route = withDefaults(file.Route, node(route{
		Receiver: defaultReceiver, GroupBy: []string{"alertname"},
		GroupWait: "10s", GroupInterval: "1m", RepeatInterval: "4h",
	}))
	prependRoute(&file.Route, watchdogRoute)
	for _, i := range slices.Backward(inhibitions()) {
		file.InhibitRules = slices.Insert(file.InhibitRules, 0, node(i))
	}
	return render(file), nil
}

// watchdogRoute sends a heartbeat about once a minute. Alertmanager only repeats a notification at a multiple
// of the group interval.
var watchdogRoute = route{
	Receiver: topology.WatchdogReceiver, Matchers: matchers([]string{Watchdog}), GroupBy: []string{"alertname"},
	GroupWait: "1s", GroupInterval: "30s", RepeatInterval: "50s",
}

// prependRoute makes a route the first one below another, so that no other route gets its alerts.
func prependRoute(parent *yaml.Node, first route) {
	const key = "routes"
	routes := []*yaml.Node{new(node(first))}
	var others []*yaml.Node
	for pair := range slices.Chunk(parent.Content, 2) {
		if pair[0].Value == key {
			routes = append(routes, pair[1].Content...)
		} else {
			others = append(others, pair...)
		}
	}
	others = append(others, new(node(key)), &yaml.Node{Kind: yaml.SequenceNode, Content: routes})
	parent.Content = others
}

// DefaultAlertmanagerConf is AlertmanagerConf without receivers.
func DefaultAlertmanagerConf() string {
	conf, err := AlertmanagerConf("")
	if err != nil {
		panic("monitoring: " + err.Error()) // nothing is read
	}
	return conf
}

// node is a value as YAML. It fails only for values that YAML does not have, which are not in these types.
func node(value any) yaml.Node {
	var n yaml.Node
	if err := n.Encode(value); err != nil {
		panic("monitoring: " + err.Error())
	}
	return n
}

// withDefaults is a map with the entries of another one that it lacks.
func withDefaults(m, defaults yaml.Node) yaml.Node {
	if m.Kind != yaml.MappingNode {
		return defaults
	}
	for i := 0; i < len(defaults.Content); i += 2 {
		has := false
		for j := 0; j < len(m.Content); j += 2 {
			has = has || m.Content[j].Value == defaults.Content[i].Value
		}
		if !has {
			m.Content = append(m.Content, defaults.Content[i:i+2]...)
		}
	}
	return m
}
