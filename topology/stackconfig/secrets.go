package stackconfig

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/internal/suggest"
	"warren/topology"
)

// maxCookieLength is the longest cookie that an Erlang node takes.
const maxCookieLength = 255

var cookiePattern = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// ValidateSecrets reports every secret that could not be used as it is. It names none.
func ValidateSecrets(s topology.Secrets) error {
	var problems topology.Problems
	for _, secret := range []struct{ key, value string }{
		{"adminPassword", s.AdminPassword},
		{"statsPassword", s.StatsPassword},
		{"erlangCookie", s.ErlangCookie},
	} {
		switch {
		case secret.value == "":
			problems.Add(secret.key, "is empty", "set it, or leave the key out to have one generated")
		case !printable(secret.value):
			problems.Add(secret.key, "contains a control character", "use printable characters only")
		}
	}
	if len(s.ErlangCookie) > maxCookieLength {
		problems.Add("erlangCookie", fmt.Sprintf("is %d bytes long", len(s.ErlangCookie)),
			fmt.Sprintf("use at most %d", maxCookieLength))
	}
	if !cookiePattern.MatchString(s.ErlangCookie) && s.ErlangCookie != "" {
		problems.Add("erlangCookie",
			"contains a character that has a special meaning for the shell or Erlang",
			"use letters, digits, '-', '_' and '.' only")
	}
	return problems.Err()
}

// ReceiversKey is the configuration key of who is told of alerts. Its value is a secret.
const ReceiversKey = "alertReceivers"

// receiversExample is what to write.
const receiversExample = "write receivers and a route as Alertmanager takes them, such as " +
	`{receivers: [{name: ops, webhook_configs: [{url: "https://example.com/alerts"}]}], route: {receiver: ops}}`

// forOperators are the parts of Alertmanager's configuration that an operator may write. The others are files
// that its container does not have.
var forOperators = []string{"global", "receivers", "route", "inhibit_rules", "time_intervals"}

// receiversFile is what is looked at of the receivers and the route that an operator writes. What is in them,
// Alertmanager knows best.
type receiversFile struct {
	Receivers []struct {
		Name string `yaml:"name"`
	} `yaml:"receivers"`
	Route route `yaml:"route"`
}

type route struct {
	Receiver string  `yaml:"receiver"`
	Routes   []route `yaml:"routes"`
}

// ValidateReceivers reports every mistake in who is told of alerts: parts that are not for an operator to
// write, and receivers that are not there. The text is secret, and no error shows a value of it.
func ValidateReceivers(text string) error {
	var problems topology.Problems
	add := func(wrong, remedy string) { problems.Add(ReceiversKey, wrong, remedy) }
	var parts map[string]yaml.Node
	var written receiversFile
	err := yaml.Unmarshal([]byte(text), &parts)
	if err == nil {
		err = yaml.Unmarshal([]byte(text), &written)
	}
	if err != nil {
		add("can't be read"+whereInYAML(err), receiversExample)
		return problems.Err()
	}
	for _, part := range slices.Sorted(maps.Keys(parts)) {
		if !slices.Contains(forOperators, part) {
			add(fmt.Sprintf("has %s, which is not for you to set", strconv.Quote(part)), "remove it"+
				suggest.DidYouMean(part, forOperators))
		}
	}
	var names []string
	for i, r := range written.Receivers {
		switch {
		case r.Name == "":
			add(fmt.Sprintf("has no name for receiver number %d", i+1), "give it one")
		case slices.Contains(names, r.Name):
			add("has two receivers called "+strconv.Quote(r.Name), "rename one of them")
		}
		names = append(names, r.Name)
	}
	if len(names) == 0 {
		add("has no receivers", receiversExample)
		return problems.Err()
	}
	if written.Route.uses(topology.WatchdogReceiver) {
		add("has a route to the receiver "+strconv.Quote(topology.WatchdogReceiver),
			"remove that route: this receiver gets the watchdog alert without one, and must get no other alert")
	}
	for _, name := range written.Route.unknown(names) {
		add("has a route to "+strconv.Quote(name)+", which is no receiver", "name one of the receivers"+
			suggest.DidYouMean(name, names))
	}
	return problems.Err()
}

// unknown are the receivers of a route, and of those below it, that are not among names.
func (r route) unknown(names []string) []string {
	var unknown []string
	if r.Receiver != "" && !slices.Contains(names, r.Receiver) {
		unknown = append(unknown, r.Receiver)
	}
	for _, below := range r.Routes {
		unknown = append(unknown, below.unknown(names)...)
	}
	return unknown
}

// uses reports whether a route, or a route below it, leads to a receiver.
func (r route) uses(receiver string) bool {
	return r.Receiver == receiver ||
		slices.ContainsFunc(r.Routes, func(below route) bool { return below.uses(receiver) })
}

// whereInYAML says where a text stops being what it should be. What the library says of values shows them.
func whereInYAML(err error) string {
	text := strings.TrimPrefix(err.Error(), "yaml: ")
	var wrongType *yaml.TypeError
	if errors.As(err, &wrongType) {
		text = wrongType.Errors[0]
	}
	if line, _, found := strings.Cut(text, ":"); found && strings.HasPrefix(line, "line ") {
		return " (" + line + ")"
	}
	return ""
}
