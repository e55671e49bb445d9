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

// Source is the content of a definitions file.
type Source struct {
	// Name identifies the file in error messages.
	Name string
	Text []byte
}

// Target describes the cluster that the definitions are meant for.
type Target struct {
	// Series determines what an import omits, and which warnings apply.
	Series topology.Series
	// Plugins lists the enabled plugins.
	Plugins []string
	// ReservedUsers lists the user names that an application must not declare, which are those of the
	// administrator and of Warren's internal users.
	ReservedUsers []string
}

// federationPlugin provides both exchange federation and queue federation. Since RabbitMQ 4.2, each of them
// is also available as a separate plugin that uses the same parameters.
const federationPlugin = "rabbitmq_federation"

// isReservedUser reports whether a user name belongs to the stack, so that an application must not declare
// it.
func (t Target) isReservedUser(user string) bool {
	return slices.Contains(t.ReservedUsers, user) || user == topology.AgentUsername
}

// HasPlugin reports whether the features of a plugin are available on the cluster.
func (t Target) HasPlugin(plugin string) bool {
	return slices.ContainsFunc(t.Plugins, func(enabled string) bool {
		isFederationPart := enabled == "rabbitmq_exchange_federation" || enabled == "rabbitmq_queue_federation"
		// Enabling a plugin's management extension also enables the plugin itself.
		return strings.HasPrefix(enabled, plugin) || plugin == federationPlugin && isFederationPart
	})
}

// Parse reads an application, which is a set of definitions such as users, queues and policies, from
// definitions files. The error is a [topology.Problems] that lists every syntax error, every invalid
// name or reference, and every empty file. Validating arguments and policy keys is left to RabbitMQ.
func Parse(target Target, sources ...Source) (*Application, error) {
	p := &parser{target: target, seen: map[ID]Item{}}
	for _, source := range sources {
		known := len(p.problems)
		root := p.parseDocument(source)
		p.parseSections(root)
		// An empty file is usually the result of a command that has failed, and --prune would remove everything.
		if len(p.problems) == known && !hasSection(root) {
			p.addProblem(Position{File: source.Name, Line: 1}, "the file", "is empty",
				"restore its contents, or write `queues: []` in it if it is meant to declare nothing")
		}
	}
	p.check()
	return p.result()
}

// hasSection reports whether a file has a section with a value, which may be an empty list.
func hasSection(root value) bool {
	return slices.ContainsFunc(sections, func(s section) bool { return root.object[s.Key].data != nil })
}

func (p *parser) result() (*Application, error) {
	if len(p.problems) > 0 {
		return nil, p.problems.Sorted()
	}
	return New(maps.Values(p.seen)), nil
}

// entry is an item together with the source positions of its keys.
type entry struct {
	Item
	members map[string]member
}

// positionOf returns the position of a key, or the position of the entry if the key is absent.
func (e entry) positionOf(key string) Position {
	if m, ok := e.members[key]; ok {
		return m.position
	}
	return e.Position
}

// parser collects the entries of definitions files and the problems in them.
type parser struct {
	target   Target
	problems topology.Problems
	// entries lists the accepted entries in the order in which they were parsed.
	entries []entry
	// seen contains every item that has been defined so far, to detect duplicates and resolve references.
	seen map[ID]Item
	// internalUsers lists Warren's internal users that appear in an export. Their permissions and limits are
	// not part of the application.
	internalUsers []string
	// lenient is set when parsing an export. Problems that RabbitMQ's own import tolerates then produce notes
	// instead of errors.
	lenient bool
	notes   []Note
}

// tolerate handles a problem that RabbitMQ's own import tolerates. Normally it reports an error that
// consists of problem and remedy, which tells the user what to do. In lenient mode it adds a note instead,
// which consists of problem and fallback, which says what the parser did about the problem.
func (p *parser) tolerate(position Position, subject, problem, remedy, fallback string) {
	if p.lenient {
		p.notes = append(p.notes, Note{Subject: subject, Text: problem + ": " + fallback})
		return
	}
	p.addProblem(position, subject, problem, remedy)
}

// addProblem reports a problem with a subject such as "queue orders".
func (p *parser) addProblem(position Position, subject, problem, remedy string) {
	p.problems = append(p.problems,
		topology.Problem{File: position.File, Line: position.Line, Key: subject, Description: problem,
			Remedy: remedy})
}

// parseDocument parses one file. The result has no keys if the file is empty or invalid.
func (p *parser) parseDocument(source Source) (root value) {
	if !p.accepts(source, excessOfText(source.Text)) {
		return root
	}
	text := bytes.TrimPrefix(source.Text, []byte("\ufeff"))
	// JSON is parsed separately, because not all JSON is valid YAML.
	if json.Valid(text) {
		return p.parseRoot(source, jsonNode(text), true)
	}
	var document, extra yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	err := decoder.Decode(&document)
	if errors.Is(err, io.EOF) {
		return root
	}
	if err != nil {
		p.addProblem(Position{File: source.Name, Line: errorLine(err)}, "the file",
			"is neither YAML nor JSON",
			strings.TrimPrefix(err.Error(), "yaml: "))
		return root
	}
	// A second document would be ignored silently, and --prune would then remove its definitions.
	if err := decoder.Decode(&extra); !errors.Is(err, io.EOF) {
		line := extra.Line
		if err != nil {
			line = errorLine(err)
		}
		p.addProblem(Position{File: source.Name, Line: line}, "the file", "contains a second YAML document",
			"remove the `---` line that starts it")
	}
	return p.parseRoot(source, document.Content[0], false)
}

func (p *parser) parseRoot(source Source, node *yaml.Node, isJSON bool) value {
	if !p.accepts(source, new(expansion).add(node, 0)) {
		return value{}
	}
	root := yamlReader{p, source.Name, isJSON}.readValue(node)
	if root.object == nil && (root.data != nil || p.lenient) {
		p.addProblem(root.position, "the file", "is not a map",
			"use sections such as `queues:`, each containing a list")
	}
	return root
}

// parseSections parses the sections of a file.
func (p *parser) parseSections(root value) {
	for _, key := range slices.Sorted(maps.Keys(root.object)) {
		m := root.object[key]
		i := slices.IndexFunc(sections, func(s section) bool { return s.Key == key })
		switch {
		case i >= 0:
			p.parseSection(sections[i], m)
		case !slices.Contains(ignoredKeys, key):
			p.tolerate(m.position, "the key "+strconv.Quote(key), "is unknown",
				"remove it"+suggest.DidYouMean(key, sectionKeys()), notImported)
		}
	}
}

var linePattern = regexp.MustCompile(`line (\d+)`)

// errorLine returns the line number in an error from the YAML library, or 1 if the error contains none.
func errorLine(err error) int {
	if m := linePattern.FindStringSubmatch(err.Error()); m != nil {
		line, _ := strconv.Atoi(m[1]) // The pattern matches only digits.
		return line
	}
	return 1
}

// parseSection parses the entries of one section.
func (p *parser) parseSection(s section, m member) {
	if m.data == nil {
		return // An empty section declares nothing.
	}
	if _, isList := m.data.([]any); !isList && Canonical(m.data) != "{}" {
		p.addProblem(m.position, "the section "+s.Key, "is not a list", "start each entry on a new line with `-`")
		return
	}
	for _, v := range m.list {
		if v.object == nil {
			p.addProblem(v.position, "an entry of "+s.Key, "is not a map",
				"use keys and values, such as {"+strings.Join(s.RequiredKeys(), ": ..., ")+": ...}")
			continue
		}
		p.parseEntry(s, v)
	}
}

// parseEntry parses one entry of a section.
func (p *parser) parseEntry(s section, v value) {
	e := entry{Item: Item{Properties: map[string]any{}, Position: v.position}, members: v.object}
	subject := describeEntry(s, v)
	valid := true
	for _, key := range slices.Sorted(maps.Keys(v.object)) {
		m := v.object[key]
		f, known := s.Fields[key]
		if !known {
			p.tolerate(m.position, subject, "has the unknown key "+strconv.Quote(key),
				"remove it"+suggest.DidYouMean(key, s.Keys()), "the key was ignored")
			continue
		}
		if m.data == nil && !f.Required && p.lenient {
			continue
		}
		data, ok := f.convert(m.data)
		if !ok && p.lenient {
			data, ok = f.convert(f.coerce(m.data))
		}
		if !ok {
			p.addProblem(m.position, subject, fmt.Sprintf("has the invalid value %s for %q", Canonical(m.data), key),
				"specify "+string(f.Type))
			valid = false
			continue
		}
		if text, isText := data.(string); isText && text == "" && f.Required && !f.MayBeEmpty {
			p.tolerate(m.position, subject, fmt.Sprintf("has an empty %q", key), "specify "+string(f.Type),
				notImported)
			valid = false
		}
		e.Properties[key] = data
	}
	for _, key := range s.RequiredKeys() {
		if _, set := v.object[key]; !set {
			p.addProblem(v.position, subject, fmt.Sprintf("is missing the key %q", key),
				"specify "+string(s.Fields[key].Type))
			valid = false
		}
	}
	if !valid {
		p.recordInvalid(s, e)
		return
	}
	s.applyDefaults(e.Properties)
	for _, item := range s.Normalize(e.Item) {
		p.accept(entry{item, e.members})
	}
}

// recordInvalid records the ID of an invalid entry, so that references to it are not reported as further
// problems.
func (p *parser) recordInvalid(s section, e entry) {
	s.applyDefaults(e.Properties)
	id := s.Identify(e.Properties)
	if _, duplicate := p.seen[id]; !duplicate && id.Name != "" && !p.lenient {
		p.seen[id] = Item{ID: id, Properties: e.Properties, Position: e.Position}
	}
}

// accept adds an entry to the result, unless it is a duplicate or internal to RabbitMQ or Warren.
func (p *parser) accept(e entry) {
	if e.Kind == User && slices.Contains(e.Tags(), topology.ManagedTag) && !p.lenient {
		p.internalUsers = append(p.internalUsers, e.Name)
		return
	}
	// A file exported from RabbitMQ contains internal definitions, which an application cannot declare. Skip
	// them.
	if e.isInternal() {
		if p.lenient && e.Kind == GlobalParameter {
			p.notes = append(p.notes, Note{Subject: e.String(), Text: "belongs to the old cluster: " + notImported})
		}
		return
	}
	if first, duplicate := p.seen[e.ID]; duplicate {
		// An export lists the limits of a virtual host in two places, so identical limits are not reported as
		// duplicates.
		if e.Kind != VHostLimits ||
			Canonical(first.Properties) != Canonical(e.Properties) {
			p.tolerate(e.Position, e.String(), "is already defined in "+first.Position.String(),
				"keep only one of them",
				"the first definition was kept")
		}
		return
	}
	p.seen[e.ID] = e.Item
	p.entries = append(p.entries, e)
}

// describeEntry returns the kind and, if it can be read, the name of an entry for use in error messages.
func describeEntry(s section, v value) string {
	for _, key := range []string{"name", "user", "source"} {
		if m, ok := v.object[key]; ok && Text(m.data) != "" {
			return string(s.Kind) + " " + Text(m.data)
		}
	}
	return string(s.Kind)
}

// ignoredKeys lists the top-level keys of RabbitMQ's exports that contain only metadata.
var ignoredKeys = []string{
	"rabbit_version", "rabbitmq_version", "product_name", "product_version", "rabbitmq_definition_format",
	"original_cluster_name", "explanation",
}

// sectionKeys returns the valid top-level keys of a file.
func sectionKeys() []string {
	var keys []string
	for _, s := range sections {
		keys = append(keys, s.Key)
	}
	return keys
}
