package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

const (
	argOverflow           = "x-overflow"
	argDeadLetterExchange = "x-dead-letter-exchange"
	argDeadLetterKey      = "x-dead-letter-routing-key"
	argDeadLetterStrategy = "x-dead-letter-strategy"
	argAlternateExchange  = "alternate-exchange"
)

// argument is what is known of an argument, or of a key of a policy.
type argument struct {
	form form
	// least is the least number that is taken; most the largest, or 0.
	least, most int64
	// positive says that negative numbers do harm before 4.0.
	positive bool
	// values are the words that are taken, if not any.
	values []string
	// pattern is what other text must look like; example is some.
	pattern *regexp.Regexp
	example string
	// queues are the types of queues that know the argument.
	queues []string
	// since and until are the first and the last series that know it; zero for all.
	since, until topology.Series
	// plugin is the plugin that brings it, if one does.
	plugin string
}

var (
	series4 = topology.Series{Major: 4}
	// series43 is the first series with delayed retries.
	series43 = topology.Series{Major: 4, Minor: 3}
)

// Sets of types of queues.
var (
	queueTypes       = []string{topology.ClassicQueue, topology.QuorumQueue, topology.StreamQueue}
	classicAndQuorum = []string{topology.ClassicQueue, topology.QuorumQueue}
	classicOnly      = []string{topology.ClassicQueue}
	quorumOnly       = []string{topology.QuorumQueue}
	streamOnly       = []string{topology.StreamQueue}
)

// queueArguments are the arguments of queues, as the servers' own modules list them
// (rabbit_classic_queue, rabbit_quorum_queue, rabbit_stream_queue: capabilities/0).
var queueArguments = map[string]argument{
	topology.QueueTypeArgument: {form: formText, values: queueTypes, queues: queueTypes},
	"x-expires":                {form: formNumber, least: 1, queues: classicAndQuorum},
	"x-message-ttl":            {form: formNumber, queues: classicAndQuorum},
	"x-max-length":             {form: formNumber, queues: classicAndQuorum},
	"x-max-length-bytes":       {form: formNumber, queues: queueTypes},
	argOverflow: {form: formText,
		values: []string{"drop-head", "reject-publish", "reject-publish-dlx"},
		queues: classicAndQuorum},
	argDeadLetterExchange: {form: formText, queues: classicAndQuorum},
	argDeadLetterKey:      {form: formText, queues: classicAndQuorum},
	argDeadLetterStrategy: {form: formText, values: []string{"at-most-once", "at-least-once"},
		queues: quorumOnly},
	"x-single-active-consumer": {form: formFlag, queues: classicAndQuorum},
	"x-max-priority": {form: formNumber, least: 1, most: 255,
		queues: classicOnly},
	"x-queue-mode": {form: formText, values: []string{"default", "lazy"},
		queues: classicOnly},
	"x-queue-version": {form: formNumber, least: 1, most: 2,
		queues: classicOnly},
	"x-queue-master-locator": {form: formText,
		values: []string{"min-masters", "client-local", "random"},
		queues: classicOnly},
	"x-queue-leader-locator": {form: formText, queues: queueTypes,
		values: []string{"client-local", "balanced", "random", "least-leaders"}},
	"x-quorum-initial-group-size": {form: formNumber, least: 1,
		queues: quorumOnly},
	"x-quorum-target-group-size": {form: formNumber, least: 1,
		queues: quorumOnly,
		since:  topology.Series{Major: 3, Minor: 13}},
	// Since 4.0, -1 means no limit. Before, it discards every message that comes back.
	"x-delivery-limit": {form: formNumber, least: -1, positive: true,
		queues: quorumOnly},
	// These two do nothing since 4.0, but every series takes them: a queue that has them keeps them for good.
	"x-max-in-memory-length": {form: formNumber, queues: quorumOnly},
	"x-max-in-memory-bytes":  {form: formNumber, queues: quorumOnly},
	"x-consumer-timeout": {form: formNumber, least: 1,
		queues: classicAndQuorum,
		since:  topology.Series{Major: 3, Minor: 12}},
	"x-consumer-disconnected-timeout": {form: formNumber, queues: quorumOnly,
		since: series43},
	"x-delayed-retry-type": {form: formText, queues: quorumOnly,
		since: series43},
	"x-delayed-retry-min": {form: formNumber, queues: quorumOnly,
		since: series43},
	"x-delayed-retry-max": {form: formNumber, queues: quorumOnly,
		since: series43},
	"x-max-age": {form: formText, queues: streamOnly,
		pattern: agePattern, example: anAge},
	"x-stream-max-segment-size-bytes": {form: formNumber, least: 1,
		queues: streamOnly},
	"x-initial-cluster-size": {form: formNumber, least: 1, queues: streamOnly},
	"x-stream-filter-size-bytes": {form: formNumber, least: 16, most: 255,
		queues: streamOnly,
		since:  topology.Series{Major: 3, Minor: 13}},
}

// agePattern is what RabbitMQ takes as the age of a stream's messages.
var agePattern = regexp.MustCompile(`^0*[1-9][0-9]*[YMDhms]$`)

// anAge is an example, for messages.
const anAge = "a number and one of the units Y, M, D, h, m and s, such as 7D"

// known reports whether a series knows the argument, and if not, why.
func (a argument) known(series topology.Series) (bool, string) {
	var none topology.Series
	switch {
	case a.since != none && series.Compare(a.since) < 0:
		return false, "is known from " + a.since.String() + " on"
	case a.until != none && series.Compare(a.until) > 0:
		return false, "is known up to " + a.until.String()
	}
	return true, ""
}

// HasArgument reports whether queues of a type have an argument in a series.
func HasArgument(series topology.Series, queueType, name string) bool {
	a, named := queueArguments[name]
	known, _ := a.known(series)
	return named && known && slices.Contains(a.queues, queueType)
}

// check says what is wrong with a value in a series, and what to write; nothing if it is right.
func (a argument) check(v any, series topology.Series) (wrong, remedy string) {
	if _, ok := (field{Form: a.form}).Read(v); !ok {
		return "is " + Canonical(v), "write " + string(a.form)
	}
	if n, isNumber := v.(int64); isNumber {
		return a.checkNumber(n, series)
	}
	if s, isText := v.(string); isText && len(a.values) > 0 && !slices.Contains(a.values, s) {
		return fmt.Sprintf("is %q", s),
			"write one of " + strings.Join(a.values, ", ") + suggest.DidYouMean(s, a.values)
	}
	if s, isText := v.(string); isText && a.pattern != nil && !a.pattern.MatchString(s) {
		return fmt.Sprintf("is %q", s), "write " + a.example
	}
	return "", ""
}

func (a argument) checkNumber(n int64, series topology.Series) (wrong, remedy string) {
	const exact = 1 << 53 // above it, numbers in JSON are rounded on their way to RabbitMQ
	wrong = fmt.Sprintf("is %d", n)
	switch {
	case n < 0 && a.positive && series.Compare(series4) < 0:
		return wrong + ", and before 4.0 that discards every message that comes back",
			"remove it: there is no limit then"
	case n > exact:
		return wrong + ", and would be rounded", fmt.Sprintf("write a number up to %d", exact)
	case a.most > 0 && (n < a.least || n > a.most):
		return wrong, fmt.Sprintf("write a number from %d to %d", a.least, a.most)
	case n < a.least:
		return wrong, fmt.Sprintf("write a number from %d on", a.least)
	}
	return "", ""
}

// queue reports what is wrong with a queue's arguments.
func (p *parser) queue(e entry) {
	where := e.String()
	arguments := e.Object("arguments")
	at := e.placesIn("arguments")
	kind := cmp.Or(e.QueueType(), p.seen[ID{Kind: VHost, Name: e.VHost}].Text("default_queue_type")) // or none
	for _, key := range slices.Sorted(maps.Keys(arguments)) {
		a, known := queueArguments[key]
		named := "has the argument " + key
		if !known {
			p.unknown(at(key), where, named+", which RabbitMQ does not know",
				"remove it", key, slices.Sorted(maps.Keys(queueArguments)))
			continue
		}
		if ok, why := a.known(p.target.Series); !ok {
			p.add(at(key), where, named+", which "+why,
				"remove it; the cluster runs "+p.target.Series.String())
			continue
		}
		if wrong, remedy := a.check(arguments[key], p.target.Series); wrong != "" {
			p.add(at(key), where, named+", which "+wrong, remedy)
			continue
		}
		if slices.Contains(queueTypes, kind) && !slices.Contains(a.queues, kind) {
			p.add(at(key), where, named+", which a "+kind+" queue does not have",
				"remove it, or write "+topology.QueueTypeArgument+": "+a.queues[0])
		}
	}
	p.contradictions(e, kind, at)
	p.deadLetters(e, at)
}

// contradictions reports arguments that exclude each other.
func (p *parser) contradictions(e entry, kind string, at func(string) Position) {
	where, arguments := e.String(), e.Object("arguments")
	if written := Text(e.written["type"].data); written != "" && written != kind {
		p.add(e.place("type"), where, fmt.Sprintf("has the type %s and %s: %s", written,
			topology.QueueTypeArgument, kind), "keep one of them")
	}
	if kind == topology.QuorumQueue || kind == topology.StreamQueue {
		if durable, _ := e.Properties["durable"].(bool); !durable {
			p.add(e.place("durable"), where, "is a "+kind+" queue and not durable",
				"remove `durable: false`, or write "+topology.QueueTypeArgument+": classic")
		}
		if autoDelete, _ := e.Properties["auto_delete"].(bool); autoDelete {
			p.add(e.place("auto_delete"), where, "is a "+kind+" queue that is to be deleted automatically",
				"remove `auto_delete: true`, or write "+topology.QueueTypeArgument+": classic")
		}
	}
	overflow, exchange := Text(arguments[argOverflow]), arguments[argDeadLetterExchange]
	if kind == topology.QuorumQueue && overflow == "reject-publish-dlx" {
		p.add(at(argOverflow), where, "is a quorum queue with x-overflow reject-publish-dlx",
			"write drop-head or reject-publish")
	}
	if _, said := arguments[argDeadLetterKey]; said && exchange == nil {
		p.add(at(argDeadLetterKey), where, "has a dead-letter routing key and no dead-letter exchange",
			"add "+argDeadLetterExchange)
	}
	if Text(arguments[argDeadLetterStrategy]) == "at-least-once" {
		if exchange == nil {
			p.add(at(argDeadLetterStrategy), where,
				"dead-letters at least once and has no dead-letter exchange", "add "+argDeadLetterExchange)
		}
		if overflow != "reject-publish" {
			p.add(at(argDeadLetterStrategy), where,
				"dead-letters at least once, which RabbitMQ does only with x-overflow reject-publish",
				"add `x-overflow: reject-publish`")
		}
	}
}

// deadLetters reports a dead-letter exchange that is not there: RabbitMQ would drop the messages silently.
func (p *parser) deadLetters(e entry, at func(string) Position) {
	arguments := e.Object("arguments")
	exchange, said := arguments[argDeadLetterExchange].(string)
	switch {
	case !said:
	case exchange != "":
		p.refersTo(Exchange, at(argDeadLetterExchange), e.ID, "dead-letters to", exchange)
	case Text(arguments[argDeadLetterKey]) != "":
		// The default exchange routes to the queue of that name.
		p.refersTo(Queue, at(argDeadLetterKey), e.ID, "dead-letters to", Text(arguments[argDeadLetterKey]))
	}
}
