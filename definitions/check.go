package definitions

import (
	"fmt"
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
	case User:
		p.user(e)
	case Permission, TopicPermission:
		if user := e.Text("user"); !p.has(ID{Kind: User, Name: user}) {
			p.add(e.place("user"), e.String(), fmt.Sprintf("names the user %q, which is not in the files", user),
				"add it to users"+suggest.DidYouMean(user, p.names(User, "")))
		}
	case Exchange, Queue:
		p.notReserved(e)
		if written := Text(e.written["type"].data); e.Kind == Queue && written != "" && written != e.QueueType() {
			p.add(e.place("type"), e.String(), fmt.Sprintf("has the type %s and %s: %s", written,
				topology.QueueTypeArgument, e.QueueType()), "keep one of them")
		}
	case Binding:
		p.binding(e)
	case Parameter:
		if e.hasPassword() {
			p.add(e.place("value"), e.String(), "has a password in an address",
				"write ${NAME} in its place, where NAME is a variable of the environment of `warren up`")
		}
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

func (p *parser) user(e entry) {
	where := e.String()
	if _, said := e.written["password"]; said {
		p.add(e.place("password"), where, "has its password in the file",
			"remove it, and the stack generates one. Or run `warren import`, which makes it a secret")
	}
	if p.target.reserves(e.Name) {
		p.add(e.place("name"), where, "is a user of the stack's own",
			"use another name; the stack's configuration has the administrator's name and password")
	}
	if hash := e.Text(KeyPasswordHash); hash != "" && hashingOf(hash) == "" {
		p.add(e.place(KeyPasswordHash), where, "has an invalid password_hash",
			"write what `rabbitmqctl hash_password` or an export shows, or leave it out")
	}
	if hashing := e.Text(KeyHashing); hashing != "" &&
		!slices.Contains(Hashings, hashing) {
		p.add(e.place(KeyHashing), where, fmt.Sprintf("has the hashing_algorithm %q", hashing),
			writeOneOf(Hashings, hashing))
	}
}

func (p *parser) binding(e entry) {
	p.refersTo(Exchange, e.place("source"), e.ID, "begins at", e.Text("source"))
	if kind := e.Text("destination_type"); kind == "queue" || kind == "exchange" {
		p.refersTo(Kind(kind), e.place("destination"), e.ID, "leads to", e.Text("destination"))
	} else {
		p.add(e.place("destination_type"), e.String(), fmt.Sprintf("has the destination_type %q", kind),
			"write queue or exchange"+suggest.DidYouMean(kind, []string{"queue", "exchange"}))
	}
}

// writeOneOf is the remedy for a word that is none of those there are.
func writeOneOf(words []string, written string) string {
	return "write one of " + strings.Join(words, ", ") + suggest.DidYouMean(written, words)
}
