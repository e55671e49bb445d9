package monitoring

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// Severity says who must know of an alert, and how soon.
type Severity string

const (
	// Critical means that clients are affected now.
	Critical Severity = "critical"
	// Warning means that clients are served, and that less may fail than before, or that something is about to
	// run out.
	Warning Severity = "warning"
)

// Rule is an alert: what must hold, for how long, and what it means. Summary and Fix are templates of
// Prometheus, in which labels of the expression stand for nodes and containers.
type Rule struct {
	Name string
	// When says in words, in Markdown, when it fires. The table in docs/monitoring.md is generated from it.
	When string
	// Expr is an expression of PromQL. The alert fires for every series that it returns.
	Expr string
	// For is how long a series must be there before the alert fires.
	For      time.Duration
	Severity Severity
	// Labels are added to those of the series.
	Labels map[string]string
	// Summary says in one line what was seen.
	Summary string
	// Description says what that does to the cluster and its clients.
	Description string
	// Fix are the commands to run first, in order.
	Fix []string
	// Inhibits are the alerts that this one explains: Alertmanager holds them back while it fires. If
	// InhibitsOn names labels, it does so only for those that have the same values there.
	Inhibits, InhibitsOn []string
}

// How long something must last before an alert fires. A roll fires none: it stops one node after the other,
// and each is away for less than a minute, or for two on a slow machine.
const (
	// scrapeInterval is between two readings of the metrics. Nodes count theirs every five seconds.
	scrapeInterval = 5 * time.Second
	// atOnce is for what no deployment brings about.
	atOnce = 0
	// soon outlasts a reading that failed, and the seconds in which the parts of a cluster see the same
	// failure one after the other.
	soon = 3 * scrapeInterval
	// twoObservations outlasts one look of an agent at the queues, which it takes every 15 s, and which may have
	// seen an election.
	twoObservations = 30 * time.Second
	// afterRestart outlasts the restart of a node.
	afterRestart = 2 * time.Minute
	// lasting is for what takes a while to tell from a peak.
	lasting = 10 * time.Minute
)

// Rules are the alerts of a stack.
func Rules(s Stack) []Rule {
	rules := slices.Concat(nodeRules(s), resourceRules(s), queueRules(s), chosenQueueRules(s), balancerRules(s),
		agentRules(s), certificateRules(s))
	if s.Prefix == "" { // another Prometheus watches itself
		rules = append(rules, watchRules(s)...)
	}
	for i, r := range rules {
		rules[i].Expr = s.scoped(r.Expr)
	}
	return rules
}

// doctor is the command that tells more than any alert.
func (s Stack) doctor() string { return "warren doctor --stack " + s.Name }

// logs are the last lines of the container that an alert names.
const logs = "docker logs --tail 50 {{ $labels.container }}"

// ruleFile is a file of rules as Prometheus reads it.
type ruleFile struct {
	Groups []ruleGroup `yaml:"groups"`
}

type ruleGroup struct {
	Name string `yaml:"name"`
	// Interval is given because another Prometheus may evaluate less often than the alerts need.
	Interval string      `yaml:"interval"`
	Rules    []alertRule `yaml:"rules"`
}

type alertRule struct {
	Alert       string            `yaml:"alert"`
	Expr        string            `yaml:"expr"`
	For         string            `yaml:"for,omitempty"`
	Labels      map[string]string `yaml:"labels"`
	Annotations map[string]string `yaml:"annotations"`
}

// The annotations of an alert.
const (
	AnnotationSummary     = "summary"
	AnnotationDescription = "description"
	AnnotationFix         = "fix"
	// LabelSeverity is the label with an alert's severity, LabelStack that with the name of its stack.
	LabelSeverity = "severity"
	LabelStack    = "stack"
)

// RuleGroup is the name of the group with the alerts of a stack.
func RuleGroup(stack string) string { return "warren-" + stack }

// RuleFile renders alerts of a stack as a file of rules.
func RuleFile(stack string, rules []Rule) string {
	return render(ruleFile{[]ruleGroup{groupOf(stack, rules)}})
}

// Watchdog is the name of the alert that always fires. A dead man's switch that stops receiving it knows that
// Prometheus or Alertmanager is down. It is not one of the [Rules], and is not exported to another
// Prometheus.
const Watchdog = "Watchdog"

// OwnRuleFile renders the rule file of the stack's own Prometheus, which includes the watchdog alert.
func OwnRuleFile(s Stack) string {
	watchdog := ruleGroup{Name: "watchdog", Interval: duration(scrapeInterval), Rules: []alertRule{{
		Alert: Watchdog, Expr: "vector(1)", Labels: map[string]string{LabelSeverity: "none"},
		Annotations: map[string]string{AnnotationSummary: "This alert always fires, to show that alerting works."},
	}}}
	return render(ruleFile{[]ruleGroup{groupOf(s.Name, Rules(s)), watchdog}})
}

func groupOf(stack string, rules []Rule) ruleGroup {
	group := ruleGroup{Name: RuleGroup(stack), Interval: duration(scrapeInterval)}
	for _, r := range rules {
		labels := map[string]string{LabelSeverity: string(r.Severity), LabelStack: stack}
		maps.Copy(labels, r.Labels)
		group.Rules = append(group.Rules, alertRule{
			Alert:  r.Name,
			Expr:   r.Expr,
			For:    duration(r.For),
			Labels: labels,
			Annotations: map[string]string{
				AnnotationSummary: r.Summary, AnnotationDescription: r.Description,
				AnnotationFix: strings.Join(r.Fix, "\n"),
			},
		})
	}
	return group
}

// duration writes whole seconds as Prometheus takes them; none is empty.
func duration(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	default:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	}
}

// header tells who opens a file where it comes from.
const header = "# Generated by Warren: change the stack's configuration, not this file.\n"

// render writes a file as YAML. It fails only for values that YAML does not have, which are not in these
// types.
func render(file any) string {
	var text bytes.Buffer
	text.WriteString(header)
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(file); err != nil {
		panic("monitoring: " + err.Error())
	}
	return text.String()
}
