package definitions

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/internal/suggest"
	"warren/topology"
)

// Source is the text of a file.
type Source struct {
	// Name is how messages call the file.
	Name string
	Text []byte
}

// Target is the cluster that an application is written for.
type Target struct {
	// Series decides what an import leaves out, and what is warned of.
	Series topology.Series
	// Plugins are those that are enabled.
	Plugins []string
	// Reserved are the users that an application can't have: the administrator and Warren's own.
	Reserved []string
}

// federationPlugin brings federation of exchanges and of queues. Since 4.2 each is also a plugin by itself,
// with the same parameters.
const federationPlugin = "rabbitmq_federation"

func (t Target) reserves(user string) bool {
	return slices.Contains(t.Reserved, user) || user == topology.AgentUsername
}

// Enables reports whether the cluster has what a plugin brings.
func (t Target) Enables(plugin string) bool {
	return slices.ContainsFunc(t.Plugins, func(on string) bool {
		half := on == "rabbitmq_exchange_federation" || on == "rabbitmq_queue_federation"
		// A plugin's management extension enables the plugin.
		return strings.HasPrefix(on, plugin) || plugin == federationPlugin && half
	})
}

// Parse reads an application from files. The error is [topology.Problems], with every mistake in their form
// and in the names that they use. Which arguments and policies there are, it leaves to RabbitMQ.
func Parse(target Target, sources ...Source) (*Application, error) {
	p := &parser{target: target, seen: map[ID]Item{}}
	for _, source := range sources {
		p.sections(p.document(source))
	}
	p.check()
	return p.result()
}

func (p *parser) result() (*Application, error) {
	if len(p.problems) > 0 {
		return nil, p.problems.Sorted()
	}
	return New(maps.Values(p.seen)), nil
}

// entry is an item with the positions of what is written of it.
type entry struct {
	Item
	written map[string]member
}

// place is where a key of the entry is written, or else where the entry begins.
func (e entry) place(key string) Position {
	if m, ok := e.written[key]; ok {
		return m.at
	}
	return e.At
}

// parser collects what files say, and what is wrong with it.
type parser struct {
	target   Target
	problems topology.Problems
	entries  []entry
	seen     map[ID]Item
	// own are users of Warren's own that an export names; nothing of theirs is the application's.
	own []string
	// lenient is set for exports: what RabbitMQ's own import overlooks gets a note, and is no mistake.
	lenient bool
	notes   []Note
}

// tolerate reports a problem of which an export only gets a note.
func (p *parser) tolerate(at Position, thing, wrong, remedy, instead string) {
	if p.lenient {
		p.notes = append(p.notes, Note{Thing: thing, Text: wrong + ": " + instead})
		return
	}
	p.add(at, thing, wrong, remedy)
}

// add reports a problem of a thing, such as "queue orders".
func (p *parser) add(at Position, thing, wrong, remedy string) {
	p.problems = append(p.problems,
		topology.Problem{File: at.File, Line: at.Line, Key: thing, Wrong: wrong, Remedy: remedy})
}

// document reads one file. It has no keys if the file is empty or can't be read.
func (p *parser) document(source Source) (root value) {
	text := bytes.TrimPrefix(source.Text, []byte("\ufeff"))
	if json.Valid(text) { // not all JSON is YAML
		return p.root(source, jsonNode(text))
	}
	var document, more yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return root // an empty file asks for nothing
	} else if err != nil {
		p.add(Position{File: source.Name, Line: lineOf(err)}, "the file",
			"is neither YAML nor JSON",
			strings.TrimPrefix(err.Error(), "yaml: "))
		return root
	}
	// What follows would be ignored, and --prune would remove it.
	if err := decoder.Decode(&more); !errors.Is(err, io.EOF) {
		line := more.Line
		if err != nil {
			line = lineOf(err)
		}
		p.add(Position{File: source.Name, Line: line}, "the file", "has a second document",
			"remove the line `---` before it")
	}
	return p.root(source, document.Content[0])
}

func (p *parser) root(source Source, node *yaml.Node) value {
	root := reader{p, source.Name, new(int)}.value(node, 0)
	if root.object == nil {
		p.add(root.at, "the file", "is no map", "write sections such as `queues:` with a list each")
	}
	return root
}

// sections reads the sections of a file.
func (p *parser) sections(root value) {
	for _, key := range slices.Sorted(maps.Keys(root.object)) {
		m := root.object[key]
		i := slices.IndexFunc(sections, func(s section) bool { return s.Key == key })
		switch {
		case i >= 0:
			p.section(sections[i], m)
		case !slices.Contains(ignored, key):
			p.tolerate(m.at, "the key "+strconv.Quote(key), "is unknown",
				"remove it"+suggest.DidYouMean(key, sectionKeys()), leftOut)
		}
	}
}

var linePattern = regexp.MustCompile(`line (\d+)`)

// lineOf is the line that an error of the YAML library names, 1 if it names none.
func lineOf(err error) int {
	if m := linePattern.FindStringSubmatch(err.Error()); m != nil {
		line, _ := strconv.Atoi(m[1]) // the pattern admits digits only
		return line
	}
	return 1
}

// section reads the entries of one section.
func (p *parser) section(s section, m member) {
	if m.data == nil {
		return // `queues:` with nothing below asks for none
	}
	if _, isList := m.data.([]any); !isList && Canonical(m.data) != "{}" {
		p.add(m.at, "the section "+s.Key, "is no list", "write one entry a line, each with a `-`")
		return
	}
	for _, v := range m.list {
		if v.object == nil {
			p.add(v.at, "an entry of "+s.Key, "is no map",
				"write its keys, such as {"+strings.Join(s.RequiredKeys(), ": ..., ")+": ...}")
			continue
		}
		p.entry(s, v)
	}
}

// entry reads one entry.
func (p *parser) entry(s section, v value) {
	e := entry{Item: Item{Properties: map[string]any{}, At: v.at}, written: v.object}
	where := describe(s, v)
	sound := true
	for _, key := range slices.Sorted(maps.Keys(v.object)) {
		m := v.object[key]
		f, known := s.Fields[key]
		if !known {
			p.tolerate(m.at, where, "has the unknown key "+strconv.Quote(key),
				"remove it"+suggest.DidYouMean(key, s.Keys()), "the key is left out")
			continue
		}
		if m.data == nil && !f.Required && p.lenient {
			continue
		}
		data, ok := f.Read(m.data)
		if !ok && p.lenient {
			data, ok = f.Read(f.coerce(m.data))
		}
		if !ok {
			p.add(m.at, where, fmt.Sprintf("has %s as %q", Canonical(m.data), key),
				"write "+string(f.Form))
			sound = false
			continue
		}
		if empty, isText := data.(string); isText && empty == "" && f.Required && !f.MayBeEmpty {
			p.tolerate(m.at, where, fmt.Sprintf("has an empty %q", key), "write "+string(f.Form), leftOut)
			sound = false
		}
		e.Properties[key] = data
	}
	for _, key := range s.RequiredKeys() {
		if _, set := v.object[key]; !set {
			p.add(v.at, where, fmt.Sprintf("has no %q", key), "write "+string(s.Fields[key].Form))
			sound = false
		}
	}
	if !sound {
		p.remember(s, e)
		return
	}
	s.Complete(e.Properties)
	for _, item := range s.Normalize(e.Item) {
		p.accept(entry{item, e.written})
	}
}

// remember keeps the names of an entry with mistakes, so that what refers to it is not reported as well.
func (p *parser) remember(s section, e entry) {
	s.Complete(e.Properties)
	id := s.Identify(e.Properties)
	if _, twice := p.seen[id]; !twice && id.Name != "" && !p.lenient {
		p.seen[id] = Item{ID: id, Properties: e.Properties, At: e.At}
	}
}

// accept takes an entry up, unless it is there twice or Warren's own.
func (p *parser) accept(e entry) {
	if e.Kind == User && slices.Contains(e.Tags(), topology.ManagedTag) && !p.lenient {
		p.own = append(p.own, e.Name)
		return
	}
	// An export has these, and nobody can declare them.
	if e.Internal() {
		if p.lenient && e.Kind == GlobalParameter {
			p.notes = append(p.notes, Note{Thing: e.String(), Text: "belongs to the old cluster: " + leftOut})
		}
		return
	}
	if first, twice := p.seen[e.ID]; twice {
		// An export has a virtual host's limits in two places.
		if e.Kind != VHostLimits ||
			Canonical(first.Properties) != Canonical(e.Properties) {
			p.tolerate(e.At, e.String(), "was written before, in "+first.At.String(), "keep one of them",
				"the first one is kept")
		}
		return
	}
	p.seen[e.ID] = e.Item
	p.entries = append(p.entries, e)
}

// describe names an entry for messages, as far as its name can be read.
func describe(s section, v value) string {
	for _, key := range []string{"name", "user", "source"} {
		if m, ok := v.object[key]; ok && Text(m.data) != "" {
			return string(s.Kind) + " " + Text(m.data)
		}
	}
	return string(s.Kind)
}

// ignored are the keys of RabbitMQ's export that say nothing of the application.
var ignored = []string{
	"rabbit_version", "rabbitmq_version", "product_name", "product_version", "rabbitmq_definition_format",
	"original_cluster_name", "explanation",
}

// sectionKeys are the keys that a file may have.
func sectionKeys() []string {
	var keys []string
	for _, s := range sections {
		keys = append(keys, s.Key)
	}
	return keys
}
