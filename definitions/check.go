package definitions

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

// maxNameLength is how many bytes a name in AMQP 0-9-1 may have.
const maxNameLength = 255

// check reports what is wrong with entries that are well-formed, each by itself and in what they refer to.
func (p *parser) check() {
	p.dropOwn()
	for _, e := range p.entries {
		if len(e.Text("name")) > maxNameLength {
			p.add(e.place("name"), string(e.Kind), fmt.Sprintf("has a name of %d bytes", len(e.Text("name"))),
				fmt.Sprintf("use at most %d", maxNameLength))
			continue
		}
		if e.VHost != "" {
			p.refersToVHost(e)
		}
		p.checkKind(e)
	}
}

func (p *parser) checkKind(e entry) {
	switch e.Kind {
	case VHost:
		p.vhost(e)
	case User:
		p.user(e)
	case VHostLimits:
		p.limits(e, "max-connections", "max-queues")
	case UserLimits:
		p.limits(e, "max-connections", "max-channels")
	case Permission, TopicPermission:
		p.permission(e)
	case Exchange:
		p.notReserved(e)
		p.exchange(e)
	case Queue:
		p.notReserved(e)
		p.queue(e)
	case Binding:
		p.binding(e)
	case Policy, OperatorPolicy:
		p.policy(e)
	case Parameter:
		p.parameter(e)
	}
}

// dropOwn leaves out the rights and limits of Warren's own users, which an export has.
func (p *parser) dropOwn() {
	mine := func(e entry) bool {
		user := e.Text("user")
		if e.Kind == UserLimits {
			user = e.Name
		}
		return user != "" && slices.Contains(p.own, user)
	}
	for _, e := range p.entries {
		if mine(e) {
			delete(p.seen, e.ID)
		}
	}
	p.entries = slices.DeleteFunc(p.entries, mine)
}

// names are the names of what the files have of a kind in a virtual host.
func (p *parser) names(kind Kind, vhost string) []string {
	var names []string
	for id := range p.seen {
		if id.Kind == kind && id.VHost == vhost {
			names = append(names, id.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (p *parser) has(id ID) bool { _, has := p.seen[id]; return has }

func (p *parser) refersToVHost(e entry) {
	if e.VHost == topology.DefaultVirtualHost || p.has(ID{Kind: VHost, Name: e.VHost}) {
		return
	}
	vhosts := append(p.names(VHost, ""), topology.DefaultVirtualHost)
	p.add(e.place("vhost"), e.String(), "names a virtual host that is not in the files",
		"add it to vhosts"+suggest.DidYouMean(e.VHost, vhosts))
}

// refersTo reports an exchange or a queue that something refers to, if it is not in the files.
func (p *parser) refersTo(kind Kind, at Position, by ID, does, name string) {
	if kind == Exchange && Predeclared(name) || p.has(ID{Kind: kind, VHost: by.VHost, Name: name}) {
		return
	}
	p.add(at, by.String(), fmt.Sprintf("%s the %s %q, which is not in the files", does, kind, name),
		"add it to "+sectionOf(kind).Key+suggest.DidYouMean(name, p.names(kind, by.VHost)))
}

func (p *parser) notReserved(e entry) {
	if strings.HasPrefix(e.Name, "amq.") {
		p.add(e.place("name"), e.String(),
			"has a name that begins with \"amq.\", which RabbitMQ keeps for itself",
			"use another name, or leave it out")
	}
}

func (p *parser) vhost(e entry) {
	if e.Properties[KeyProtected] == true && p.target.Series.Compare(series4) < 0 {
		p.add(e.place(KeyProtected), e.String(),
			"is protected from deletion, which is known from 4.0.6 on",
			"remove "+KeyProtected+"; the cluster runs "+p.target.Series.String())
	}
	kind := e.Text("default_queue_type")
	if kind != "" && !slices.Contains(queueTypes, kind) {
		p.add(e.place("default_queue_type"), e.String(),
			fmt.Sprintf("has the default_queue_type %q", kind),
			writeOneOf(queueTypes, kind))
	}
}

func (p *parser) user(e entry) {
	where := e.String()
	if _, said := e.written["password"]; said {
		p.add(e.place("password"), where, "has its password in the file",
			"remove it: the stack generates one; change a password that was in git")
	}
	switch {
	case e.Name == "guest":
		p.add(e.place("name"), where, "is RabbitMQ's well-known default user", "use another name")
	case slices.Contains(p.target.Reserved, e.Name), e.Name == topology.AgentUsername:
		p.add(e.place("name"), where, "is a user of the stack's own",
			"use another name; the stack's configuration has the administrator's name and password")
	}
	if hash := e.Text(KeyPasswordHash); hash != "" && !isHash(hash) {
		p.add(e.place(KeyPasswordHash), where, "has an invalid password_hash",
			"write what `rabbitmqctl hash_password` or an export shows, or leave it out")
	}
	if hashing := e.Text(KeyHashing); hashing != "" &&
		!slices.Contains(Hashings, hashing) {
		p.add(e.place(KeyHashing), where, fmt.Sprintf("has the hashing_algorithm %q", hashing),
			writeOneOf(Hashings, hashing))
	}
}

func (p *parser) permission(e entry) {
	user := e.Text("user")
	if !p.has(ID{Kind: User, Name: user}) {
		p.add(e.place("user"), e.String(),
			fmt.Sprintf("names the user %q, which is not in the files", user),
			"add it to users"+suggest.DidYouMean(user, p.names(User, "")))
	}
	if exchange := e.Text("exchange"); e.Kind == TopicPermission && exchange != "" {
		p.refersTo(Exchange, e.place("exchange"), e.ID, "names", exchange)
	}
}

func (p *parser) limits(e entry, known ...string) {
	at := e.place(KeyLimits)
	for key, limit := range e.Object(KeyLimits) {
		if !slices.Contains(known, key) {
			p.add(at, e.String(), fmt.Sprintf("have the unknown limit %q", key),
				writeOneOf(known, key))
		} else if _, ok := limit.(int64); !ok {
			p.add(at, e.String(), fmt.Sprintf("have %s as %q", Canonical(limit), key),
				"write a whole number; a negative one is no limit")
		}
	}
}

// exchangeTypes are the types of exchanges, with the plugin that brings them.
var exchangeTypes = map[string]string{
	"direct": "", "fanout": "", "topic": "", "headers": "", "x-local-random": "",
	"x-consistent-hash": "rabbitmq_consistent_hash_exchange", "x-modulus-hash": shardingPlugin,
	"x-random": "rabbitmq_random_exchange", "x-recent-history": "rabbitmq_recent_history_exchange",
	delayedMessage: "rabbitmq_delayed_message_exchange", "x-jms-topic": "rabbitmq_jms_topic_exchange",
}

const (
	// delayedMessage is a type whose plugin does not come with RabbitMQ.
	delayedMessage = "x-delayed-message"
	shardingPlugin = "rabbitmq_sharding"
)

func (p *parser) exchange(e entry) {
	kind := e.Text("type")
	plugin, known := exchangeTypes[kind]
	switch {
	case !known:
		usual := []string{"direct", "fanout", "topic", "headers"}
		p.unknown(e.place("type"), e.String(), fmt.Sprintf("has the unknown type %q", kind),
			"write one of "+strings.Join(usual, ", "), kind, usual)
	case kind == "x-modulus-hash" && p.target.Series.Compare(series43) >= 0: // which has it without the plugin
	case kind == delayedMessage && !p.target.Enables(plugin):
		p.add(e.place("type"), e.String(),
			"has the type "+kind+", whose plugin does not come with RabbitMQ",
			"bring it by warren:pluginFiles and name it in warren:plugins; or let messages expire in a queue with "+
				"x-message-ttl and "+argDeadLetterExchange)
	case plugin != "":
		p.needsPlugin(e.place("type"), e.ID, "has the type "+kind, plugin)
	case kind == "x-local-random" && p.target.Series.Compare(series4) < 0:
		p.add(e.place("type"), e.String(), "has the type x-local-random, which is known from 4.0 on",
			"use another type; the cluster runs "+p.target.Series.String())
	}
	for key, v := range e.Object("arguments") {
		switch at := e.placesIn("arguments")(key); {
		case key == argAlternateExchange:
			p.refersTo(Exchange, at, e.ID, "has as its alternate", Text(v))
		case plugin == "" && known:
			p.add(at, e.String(), "has the argument "+key+", which RabbitMQ does not know",
				"remove it"+suggest.DidYouMean(key, []string{argAlternateExchange}))
		}
	}
}

// needsPlugin reports that a plugin is needed that is not enabled.
func (p *parser) needsPlugin(at Position, id ID, why, plugin string) {
	if !p.target.Enables(plugin) {
		p.add(at, id.String(), why+", for which the plugin "+plugin+" is not enabled",
			"add it to warren:plugins")
	}
}

// matches are the values of x-match.
var matches = []string{"all", "any", "all-with-x", "any-with-x"}

func (p *parser) binding(e entry) {
	p.refersTo(Exchange, e.place("source"), e.ID, "begins at", e.Text("source"))
	if kind := e.Text("destination_type"); kind == "queue" || kind == "exchange" {
		p.refersTo(Kind(kind), e.place("destination"), e.ID, "leads to", e.Text("destination"))
	} else {
		p.add(e.place("destination_type"), e.String(), fmt.Sprintf("has the destination_type %q", kind),
			"write queue or exchange"+suggest.DidYouMean(kind, []string{"queue", "exchange"}))
	}
	if match, said := e.Object("arguments")["x-match"]; said &&
		!slices.Contains(matches, Text(match)) {
		p.add(e.place("arguments"), e.String(), "has x-match "+Canonical(match),
			writeOneOf(matches, Text(match)))
	}
}

// writeOneOf is the remedy for a word that is none of those there are.
func writeOneOf(words []string, written string) string {
	return "write one of " + strings.Join(words, ", ") + suggest.DidYouMean(written, words)
}

// perlOnly are the groups that RabbitMQ's regular expressions (PCRE) know and Go's don't. For a check of the
// rest of an expression an ordinary group stands for each.
var perlOnly = strings.NewReplacer("(?!", "(?:", "(?=", "(?:", "(?<!", "(?:", "(?<=", "(?:", "(?>", "(?:",
	"(?|", "(?:")

// pcreErrors are the mistakes that are mistakes in PCRE as well. What else Go does not understand may be
// right.
var pcreErrors = map[syntax.ErrorCode]string{
	syntax.ErrMissingParen:          "a parenthesis is not closed",
	syntax.ErrUnexpectedParen:       "a parenthesis is closed that was not opened",
	syntax.ErrMissingBracket:        "a bracket is not closed",
	syntax.ErrInvalidCharRange:      "a range of characters runs backwards",
	syntax.ErrTrailingBackslash:     "it ends with a backslash",
	syntax.ErrMissingRepeatArgument: "there is nothing to repeat before *, + or ?",
	syntax.ErrInvalidRepeatSize:     "a number of repetitions is wrong",
}

// pattern reports a regular expression that RabbitMQ would refuse.
func (p *parser) pattern(at Position, where, key, expression string) {
	_, err := syntax.Parse(perlOnly.Replace(expression), syntax.Perl)
	var mistake *syntax.Error
	if !errors.As(err, &mistake) {
		return
	}
	if what, ours := pcreErrors[mistake.Code]; ours {
		p.add(at, where, "has the regular expression "+Canonical(expression)+" as "+
			Canonical(key), what)
	}
}
