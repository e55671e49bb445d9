package definitions

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

// maxNameLength is the maximum length of a name in AMQP 0-9-1, in bytes.
const maxNameLength = 255

// check validates the contents of the well-formed entries, and the references between them.
func (p *parser) check() {
	p.dropInternalUserEntries()
	for _, e := range p.entries {
		if len(e.Text("name")) > maxNameLength {
			p.addProblem(e.positionOf("name"), string(e.Kind),
				fmt.Sprintf("has a name of %d bytes", len(e.Text("name"))),
				fmt.Sprintf("use at most %d", maxNameLength))
			continue
		}
		if e.VHost != "" {
			p.checkVHostReference(e)
		}
		p.checkKind(e)
		p.checkQuotedNumbers(e)
	}
}

// checkKind runs the checks that are specific to the entry's kind.
func (p *parser) checkKind(e entry) {
	switch e.Kind {
	case User:
		p.checkUser(e)
	case Permission, TopicPermission:
		if user := e.Text("user"); !p.isDefined(ID{Kind: User, Name: user}) {
			p.addProblem(e.positionOf("user"), e.String(),
				fmt.Sprintf("refers to the user %q, which is not in the definitions files", user),
				"add it to users"+suggest.DidYouMean(user, p.definedNames(User, "")))
		}
	case Exchange, Queue:
		p.checkNameNotReserved(e)
		// A queue's type can be given both by the key "type" and by a queue argument, and the two must agree.
		declaredType := Text(e.members["type"].data)
		if e.Kind == Queue && declaredType != "" && declaredType != e.QueueType() {
			conflict := fmt.Sprintf("has the type %s, which conflicts with %s: %s", declaredType,
				topology.QueueTypeArgument, e.QueueType())
			p.addProblem(e.positionOf("type"), e.String(), conflict, "keep only one of them")
		}
	case Binding:
		p.checkBinding(e)
	case Parameter:
		if e.hasPassword() {
			p.addProblem(e.positionOf("value"), e.String(), "contains a URI with a password",
				"replace the password with ${NAME}, and set the environment variable NAME when you run `warren up`")
		}
	}
}

// numericKey matches the keys of policies, and the known queue arguments, whose values are numbers.
var numericKey = regexp.MustCompile(`(ttl|expires|length|bytes|limit|priority|timeout|size)$`)

// checkQuotedNumbers reports values such as "5" where RabbitMQ wants 5, which it would reject in Erlang's
// terms.
func (p *parser) checkQuotedNumbers(e entry) {
	for _, field := range []string{"definition", "arguments"} {
		for key, m := range e.members[field].object {
			_, isKnown := queueArguments[key]
			isSetting := e.Kind == Policy || e.Kind == OperatorPolicy || e.Kind == Queue && isKnown
			text, _ := m.data.(string)
			_, isQuotedNumber := ParseScalar(text).(int64)
			if isSetting && isQuotedNumber && numericKey.MatchString(key) {
				p.addProblem(m.position, e.String(), fmt.Sprintf("has the text %q for %s", text, key),
					"remove the quotes, because it must be a number")
			}
		}
	}
}

// dropInternalUserEntries discards the permissions and limits of the users that Warren creates for itself.
// Such entries appear in definitions that were exported from a running stack.
func (p *parser) dropInternalUserEntries() {
	belongsToInternalUser := func(e entry) bool {
		return e.Kind != User && slices.Contains(p.internalUsers, e.User())
	}
	for _, e := range p.entries {
		if belongsToInternalUser(e) {
			delete(p.seen, e.ID)
		}
	}
	p.entries = slices.DeleteFunc(p.entries, belongsToInternalUser)
}

// definedNames returns the sorted names of the entries of one kind in a virtual host.
func (p *parser) definedNames(kind Kind, vhost string) []string {
	var names []string
	for id := range p.seen {
		if id.Kind == kind && id.VHost == vhost {
			names = append(names, id.Name)
		}
	}
	slices.Sort(names)
	return names
}

// isDefined reports whether the definitions files contain an entry with the given ID.
func (p *parser) isDefined(id ID) bool {
	_, ok := p.seen[id]
	return ok
}

func (p *parser) checkVHostReference(e entry) {
	if e.VHost == topology.DefaultVirtualHost || p.isDefined(ID{Kind: VHost, Name: e.VHost}) {
		return
	}
	vhosts := append(p.definedNames(VHost, ""), topology.DefaultVirtualHost)
	p.addProblem(e.positionOf("vhost"), e.String(),
		"refers to a virtual host that is not in the definitions files",
		"add it to vhosts"+suggest.DidYouMean(e.VHost, vhosts))
}

// checkReference reports a problem at position if the named exchange or queue is not defined. referrer is
// the entry that uses the name, and relation is the phrase for that use in the error message, such as
// "routes to".
func (p *parser) checkReference(kind Kind, position Position, referrer ID, relation, name string) {
	if kind == Exchange && isPredeclared(name) ||
		p.isDefined(ID{Kind: kind, VHost: referrer.VHost, Name: name}) {
		return
	}
	p.addProblem(position, referrer.String(),
		fmt.Sprintf("%s the %s %q, which is not in the definitions files", relation, kind, name),
		"add it to "+sectionOf(kind).Key+suggest.DidYouMean(name, p.definedNames(kind, referrer.VHost)))
}

func (p *parser) checkNameNotReserved(e entry) {
	if strings.HasPrefix(e.Name, "amq.") {
		p.addProblem(e.positionOf("name"), e.String(),
			"has a name that begins with \"amq.\", which is reserved by RabbitMQ",
			"use another name, or remove the entry")
	}
}

func (p *parser) checkUser(e entry) {
	subject := e.String()
	if _, ok := e.members["password"]; ok {
		p.addProblem(e.positionOf("password"), subject, "has a plaintext password",
			"remove it to have the stack generate one, or run `warren import` to store it as a secret")
	}
	if p.target.isReservedUser(e.Name) {
		p.addProblem(e.positionOf("name"), subject, "has a name that is reserved by the stack",
			"use another name; the administrator's name and password are set in the stack's configuration")
	}
	if hash := e.Text(KeyPasswordHash); hash != "" && detectAlgorithm(hash) == "" {
		p.addProblem(e.positionOf(KeyPasswordHash), subject, "has an invalid password_hash",
			"use a hash from `rabbitmqctl hash_password` or from an export, or remove the key")
	}
	if p.target.cannotVerify(e.Text(KeyPasswordHash)) {
		p.addProblem(e.positionOf(KeyPasswordHash), subject,
			fmt.Sprintf("has a PBKDF2 password_hash, which RabbitMQ %s cannot verify", p.target.Series),
			"upgrade the stack to RabbitMQ 4.4, or use a SHA-256 hash")
	}
	if hashing := e.Text(KeyHashingAlgorithm); hashing != "" &&
		!slices.Contains(HashingAlgorithms, hashing) {
		p.addProblem(e.positionOf(KeyHashingAlgorithm), subject,
			fmt.Sprintf("has the unknown hashing_algorithm %q", hashing),
			suggestOneOf(HashingAlgorithms, hashing))
	}
}

func (p *parser) checkBinding(e entry) {
	p.checkReference(Exchange, e.positionOf("source"), e.ID, "routes from", e.Text("source"))
	if kind := e.Text("destination_type"); kind == "queue" || kind == "exchange" {
		p.checkReference(Kind(kind), e.positionOf("destination"), e.ID, "routes to", e.Text("destination"))
	} else {
		p.addProblem(e.positionOf("destination_type"), e.String(),
			fmt.Sprintf("has the invalid destination_type %q", kind),
			"use queue or exchange"+suggest.DidYouMean(kind, []string{"queue", "exchange"}))
	}
}

// suggestOneOf returns the remedy for a value that is not one of the allowed words.
func suggestOneOf(words []string, value string) string {
	return "use one of " + strings.Join(words, ", ") + suggest.DidYouMean(value, words)
}
