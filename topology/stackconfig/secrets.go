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

// maxCookieLength is the maximum length of an Erlang cookie.
const maxCookieLength = 255

var cookiePattern = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// ValidateSecrets reports every secret that is unusable. The error never contains the value of a secret.
func ValidateSecrets(s topology.Secrets) error {
	var problems topology.Problems
	for _, secret := range []struct{ key, value string }{
		{"adminPassword", s.AdminPassword},
		{"statsPassword", s.StatsPassword},
		{"erlangCookie", s.ErlangCookie},
	} {
		switch {
		case secret.value == "":
			problems.Add(secret.key, "is empty", "set it, or remove the setting to have a value generated")
		case !isPrintable(secret.value):
			problems.Add(secret.key, "contains a control character", "use printable characters only")
		}
	}
	if len(s.ErlangCookie) > maxCookieLength {
		problems.Add("erlangCookie", fmt.Sprintf("is %d bytes long", len(s.ErlangCookie)),
			fmt.Sprintf("use at most %d bytes", maxCookieLength))
	}
	if !cookiePattern.MatchString(s.ErlangCookie) && s.ErlangCookie != "" {
		problems.Add("erlangCookie",
			"contains a character that has a special meaning for the shell or Erlang",
			"use letters, digits, '-', '_' and '.' only")
	}
	return problems.Err()
}

// ReceiversSetting is the setting that configures the receivers of alerts. Its value is a secret.
const ReceiversSetting = "alertReceivers"

// receiversExample is the advice that is given for an unusable value of ReceiversSetting.
const receiversExample = "define receivers and a route in Alertmanager's format, such as " +
	`{receivers: [{name: ops, webhook_configs: [{url: "https://example.com/alerts"}]}], route: {receiver: ops}}`

// allowedSections lists the sections of Alertmanager's configuration that the user may set. The other
// sections refer to files that do not exist in Alertmanager's container.
var allowedSections = []string{"global", "receivers", "route", "inhibit_rules", "time_intervals"}

// receiversFile contains the parts of the operator's Alertmanager configuration that Warren validates. The
// rest is left to Alertmanager.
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

// ValidateReceivers reports every problem in the operator's Alertmanager configuration, such as sections
// that are not allowed and routes to unknown receivers. Because the text is secret, the error quotes only
// the names of sections and receivers.
func ValidateReceivers(text string) error {
	var problems topology.Problems
	add := func(description, remedy string) { problems.Add(ReceiversSetting, description, remedy) }
	parseError := func(err error) error {
		add("cannot be parsed"+yamlErrorLocation(err), receiversExample)
		return problems.Err()
	}

	var sections map[string]yaml.Node
	if err := yaml.Unmarshal([]byte(text), &sections); err != nil {
		return parseError(err)
	}
	var file receiversFile
	if err := yaml.Unmarshal([]byte(text), &file); err != nil {
		return parseError(err)
	}

	for _, section := range slices.Sorted(maps.Keys(sections)) {
		if !slices.Contains(allowedSections, section) {
			add(fmt.Sprintf("contains %s, which is not an allowed section", strconv.Quote(section)), "remove it"+
				suggest.DidYouMean(section, allowedSections))
		}
	}

	var names []string
	for i, r := range file.Receivers {
		switch {
		case r.Name == "":
			add(fmt.Sprintf("has no name for receiver number %d", i+1), "add a name")
		case slices.Contains(names, r.Name):
			add("has two receivers called "+strconv.Quote(r.Name), "rename one of them")
		}
		names = append(names, r.Name)
	}
	if len(names) == 0 {
		add("has no receivers", receiversExample)
		return problems.Err()
	}

	// The watchdog alert always fires, to show that alerting works. Its receiver is reserved for that alert.
	if file.Route.uses(topology.WatchdogReceiver) {
		add("has a route to the receiver "+strconv.Quote(topology.WatchdogReceiver),
			"remove that route: this receiver is sent the watchdog alert automatically, and must not receive any "+
				"other alert")
	}
	for _, name := range file.Route.unknownReceivers(names) {
		add("has a route to "+strconv.Quote(name)+", which is not a receiver", "use one of the receivers"+
			suggest.DidYouMean(name, names))
	}
	return problems.Err()
}

// unknownReceivers returns the receivers of the route and its child routes that are not in names.
func (r route) unknownReceivers(names []string) []string {
	var unknown []string
	if r.Receiver != "" && !slices.Contains(names, r.Receiver) {
		unknown = append(unknown, r.Receiver)
	}
	for _, child := range r.Routes {
		unknown = append(unknown, child.unknownReceivers(names)...)
	}
	return unknown
}

// uses reports whether the route or any of its child routes sends alerts to the receiver.
func (r route) uses(receiver string) bool {
	return r.Receiver == receiver ||
		slices.ContainsFunc(r.Routes, func(child route) bool { return child.uses(receiver) })
}

// yamlErrorLocation returns the line number of a YAML error as " (line N)", or an empty string if it has
// none. The rest of the error is dropped, because it may quote secret values.
func yamlErrorLocation(err error) string {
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
