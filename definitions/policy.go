package definitions

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

// series3 is the last series with mirrored queues.
var series3 = topology.Series{Major: 3, Minor: 13}

// policyKeys are the keys of a policy's definition.
var policyKeys = map[string]argument{
	"alternate-exchange":      {form: formText},
	"consumer-timeout":        {form: formNumber, least: 1},
	"dead-letter-exchange":    {form: formText},
	"dead-letter-routing-key": {form: formText},
	"dead-letter-strategy": {form: formText,
		values: []string{"at-most-once", "at-least-once"}},
	"delivery-limit":                {form: formNumber, least: -1, positive: true},
	"consumer-disconnected-timeout": {form: formNumber, since: series43},
	"delayed-retry-type":            {form: formText, since: series43},
	"delayed-retry-min":             {form: formNumber, since: series43},
	"delayed-retry-max":             {form: formNumber, since: series43},
	"federation-upstream-pattern":   {form: formPattern},
	"expires":                       {form: formNumber, least: 1},
	"federation-upstream":           {form: formText},
	"federation-upstream-set":       {form: formText},
	"ha-mode": {form: formText, values: []string{"all", "exactly", "nodes"},
		until: series3},
	"ha-params": {form: formAny, until: series3},
	"ha-sync-mode": {form: formText, values: []string{"automatic", "manual"},
		until: series3},
	"ha-sync-batch-size": {form: formNumber, least: 1, until: series3},
	"ha-promote-on-shutdown": {form: formText, values: []string{"always", "when-synced"},
		until: series3},
	"ha-promote-on-failure": {form: formText, values: []string{"always", "when-synced"},
		until: series3},
	"initial-cluster-size": {form: formNumber, least: 1},
	"max-age":              {form: formText, pattern: agePattern, example: anAge},
	"max-in-memory-bytes":  {form: formNumber},
	"max-in-memory-length": {form: formNumber},
	"max-length":           {form: formNumber},
	"max-length-bytes":     {form: formNumber},
	"message-ttl":          {form: formNumber},
	"overflow": {form: formText,
		values: []string{"drop-head", "reject-publish", "reject-publish-dlx"}},
	"queue-leader-locator": {form: formText,
		values: []string{"client-local", "balanced", "random", "least-leaders"}},
	"queue-master-locator": {form: formText,
		values: []string{"min-masters", "client-local", "random"}},
	"queue-mode":                    {form: formText, values: []string{"default", "lazy"}},
	"queue-version":                 {form: formNumber, least: 1, most: 2},
	"routing-key":                   {form: formText, plugin: shardingPlugin},
	"shards-per-node":               {form: formNumber, plugin: shardingPlugin},
	"stream-filter-size-bytes":      {form: formNumber, least: 16, most: 255, since: series3},
	"stream-max-segment-size-bytes": {form: formNumber, least: 1},
	"target-group-size":             {form: formNumber, least: 1, since: series3},
}

// operatorPolicyKeys are those that operators may decide over an application's head.
var operatorPolicyKeys = []string{
	"expires", "message-ttl", "max-length", "max-length-bytes", "max-in-memory-length", "max-in-memory-bytes",
	"delivery-limit", "target-group-size", "overflow", "ha-mode", "ha-params", "ha-sync-mode", "queue-version",
	"queue-master-locator", "delayed-retry-type", "delayed-retry-min", "delayed-retry-max",
}

// targets are what a policy may apply to, with the series from which on it can be said.
var targets = map[string]topology.Series{
	"all": {}, "queues": {}, "exchanges": {}, "streams": {},
	"classic_queues": {Major: 3, Minor: 12}, "quorum_queues": {Major: 3, Minor: 12},
}

func (p *parser) policy(e entry) {
	where := e.String()
	at := e.placesIn(keyDefinition)
	p.applyTo(e)
	known := slices.Sorted(maps.Keys(policyKeys))
	if e.Kind == OperatorPolicy {
		known = operatorPolicyKeys
	}
	properties := e.Object(keyDefinition)
	if len(properties) == 0 {
		p.add(e.place(keyDefinition), where, "has an empty definition",
			"write what it is to set")
	}
	for _, key := range slices.Sorted(maps.Keys(properties)) {
		argument := policyKeys[key]
		if !slices.Contains(known, key) {
			p.unknown(at(key), where, fmt.Sprintf("sets %q, which it can't", key),
				"remove it", strings.TrimPrefix(key, "x-"), known)
			continue
		}
		if ok, why := argument.known(p.target.Series); !ok {
			p.add(at(key), where, fmt.Sprintf("sets %q, which %s", key, why),
				"remove it; the cluster runs "+p.target.Series.String())
			continue
		}
		if argument.plugin != "" {
			p.needsPlugin(at(key), e.ID, fmt.Sprintf("sets %q", key), argument.plugin)
		}
		if wrong, remedy := argument.check(properties[key], p.target.Series); wrong != "" {
			p.add(at(key), where, fmt.Sprintf("sets %q, which %s", key, wrong), remedy)
		}
	}
	p.policyReferences(e, at)
}

func (p *parser) applyTo(e entry) {
	applyTo := e.Text(keyApplyTo)
	since, known := targets[applyTo]
	switch {
	case !known:
		names := slices.Sorted(maps.Keys(targets))
		p.add(e.place(keyApplyTo), e.String(), fmt.Sprintf("applies to %q", applyTo),
			writeOneOf(names, applyTo))
	case p.target.Series.Compare(since) < 0:
		p.add(e.place(keyApplyTo), e.String(),
			fmt.Sprintf("applies to %q, which is known from %s on", applyTo, since),
			"write queues; the cluster runs "+p.target.Series.String())
	}
}

// policyReferences reports names in a policy that don't exist, and keys that exclude each other.
func (p *parser) policyReferences(e entry, at func(string) Position) {
	properties := e.Object(keyDefinition)
	for _, key := range []string{"dead-letter-exchange", "alternate-exchange"} {
		if exchange := Text(properties[key]); exchange != "" {
			p.refersTo(Exchange, at(key), e.ID, "has as its "+key, exchange)
		}
	}
	upstream, set := Text(properties["federation-upstream"]), Text(
		properties["federation-upstream-set"])
	if upstream != "" && set != "" {
		p.add(at("federation-upstream-set"), e.String(),
			"has federation-upstream and federation-upstream-set", "remove one of them")
	}
	if upstream != "" {
		p.refersToParameter(at("federation-upstream"), e.ID, federationUpstream, upstream)
	}
	if set != "" && set != "all" {
		p.refersToParameter(at("federation-upstream-set"), e.ID, federationUpstreamSet, set)
	}
}

func (p *parser) refersToParameter(at Position, by ID, component, name string) {
	if p.has(ID{Kind: Parameter, VHost: by.VHost, Name: component + " " + name}) {
		return
	}
	var names []string
	for _, full := range p.names(Parameter, by.VHost) {
		if rest, ok := strings.CutPrefix(full, component+" "); ok {
			names = append(names, rest)
		}
	}
	p.add(at, by.String(), fmt.Sprintf("names the %s %q, which is not in the files", component, name),
		"add it to parameters"+suggest.DidYouMean(name, names))
}
