package stackconfig

import (
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"warren/topology"
	"warren/topology/render"
)

func checkRabbitMQConf(c checker, lines string) {
	if lines != "" {
		*c.problems = append(*c.problems, confProblems(lines, renderedValues(c.Cluster), portUses(c.Cluster))...)
	}
}

// confProblems checks the operator's own lines of rabbitmq.conf. rendered are the values that Warren renders
// itself, by key, and ports the uses of the ports that are taken inside a node's container. What other keys
// mean is RabbitMQ's to judge.
func confProblems(lines string, rendered map[string]string, ports map[int]string) topology.Problems {
	settings, problems := parseConf(lines)
	firstLine := map[string]int{}
	for _, s := range settings {
		refuse := func(why, remedy string) {
			problems.Add("rabbitmqConf", fmt.Sprintf("sets %s on line %d%s", s.Key, s.Line, why), remedy)
		}
		value, isRendered := rendered[s.Canonical]
		changes := !isRendered || value != s.Value
		r, reserved := reservedKey(s.Canonical)
		use, taken := ports[listenerPort(s)]
		switch first, twice := firstLine[s.Canonical]; {
		case changes && reserved:
			refuse(", which "+r.effect, r.advice())
		case changes && isRendered && !slices.Contains(OverridableKeys, s.Canonical):
			refuse(", which Warren sets itself", "leave it out")
		case changes && taken:
			refuse(", which takes the port of "+use, "use another port")
		case twice:
			refuse(fmt.Sprintf(" and before on line %d", first), "leave one of them out")
		default:
			firstLine[s.Canonical] = s.Line
		}
	}
	return problems
}

var (
	listenerKey = regexp.MustCompile(`(^|\.)(listeners\.|(tcp|ssl)\.port$)`)
	endingPort  = regexp.MustCompile(`(^|:)([0-9]+)$`)
)

// listenerPort is the port that a setting has a plugin listen on; 0 if it is about something else.
func listenerPort(s confSetting) int {
	m := endingPort.FindStringSubmatch(s.Value)
	if m == nil || !listenerKey.MatchString(s.Canonical) {
		return 0
	}
	port, _ := strconv.Atoi(m[2]) // out of range is no port of ours
	return port
}

// renderedValues are the settings in the nodes' rabbitmq.conf, without the operator's own lines. The value is
// empty for those that differ between nodes, or that something else stands for.
func renderedValues(c *topology.Cluster) map[string]string {
	without := *c
	without.RabbitMQConf = ""
	values := map[string]string{}
	if c.HasHosts() { // the virtual machine's arguments
		values["stream.replication.port_range.min"], values["stream.replication.port_range.max"] = "", ""
	}
	// The trial has no other address than the loopback one, and would not notice.
	values["loopback_users."+topology.AgentUsername], values["loopback_users."+c.Username] = "false", "false"
	for _, n := range c.Nodes {
		settings, _ := parseConf(render.RabbitMQConf(&without, n))
		for _, s := range settings {
			if other, twice := values[s.Canonical]; twice && other != s.Value {
				s.Value = ""
			}
			values[s.Canonical] = s.Value
		}
	}
	return values
}

// Blame returns a complaint of RabbitMQ's together with the operator's own lines that it names, and without
// the passwords in those.
func Blame(c *topology.Cluster, complaint string) string {
	settings, _ := parseConf(c.RabbitMQConf)
	var lines strings.Builder
	for _, s := range settings {
		if s.Value != "" && secretSetting.MatchString(s.Canonical+"="+s.Value) {
			complaint, s.Value = strings.ReplaceAll(complaint, s.Value, "(hidden)"), "(hidden)"
		}
		wholeKey := regexp.MustCompile(`(^|[^\w.])` + regexp.QuoteMeta(s.Key) + `\.?($|[^\w.])`)
		// RabbitMQ complains of a key that it has renamed by the new name, but it quotes the value.
		if wholeKey.MatchString(complaint) || strings.Contains(complaint, `"`+s.Value+`" cannot be converted`) {
			fmt.Fprintf(&lines, "\nLine %d of warren:rabbitmqConf is: %s = %s", s.Line, s.Key, s.Value)
		}
	}
	return complaint + lines.String()
}

// secretSetting matches key=value if the key names a secret, or the value is a URL with one.
var secretSetting = regexp.MustCompile(`^[^=]*(pass|password|passphrase|secret|token|_key)=|://[^/]*@`)

// portUses are the ports that are taken inside a node's container.
func portUses(c *topology.Cluster) map[int]string {
	uses := map[int]string{
		topology.EPMDPort:         "epmd, the Erlang port mapper",
		topology.AMQPPort:         "AMQP",
		topology.ManagementPort:   "the management interface",
		topology.PrometheusPort:   "the metrics",
		topology.DistributionPort: "the Erlang distribution",
	}
	if c.HasTLS() {
		uses[topology.AMQPTLSPort], uses[topology.ManagementTLSPort] = "AMQP over TLS", "the management "+
			"interface over TLS"
		uses[topology.PrometheusTLSPort] = "the metrics over TLS"
	}
	return uses
}

// confSetting is one setting in a text of rabbitmq.conf.
type confSetting struct {
	Line int
	// Key is as written. Canonical is the form in which keys are compared.
	Key, Canonical, Value string
}

// settingLine takes a line apart as RabbitMQ's parser does (cuttlefish's conf_parse.peg): words of a key may
// contain letters, digits, '-', '_' and dots after a backslash, and only blanks and tabs are space.
var settingLine = regexp.MustCompile(`^[ \t]*(` + word + `(?:\.` + word + `)*)[ \t]*=[ \t]*(.*)$`)

const word = `(?:\\\.|[A-Za-z0-9_-])+`

// includeLine reads another file in place of the line.
var includeLine = regexp.MustCompile(`^[ \t]*include[ \t]`)

// parseConf finds the settings in a text of rabbitmq.conf. It looks at the beginning of every line, whatever
// the lines before contain, so that no setting is missed. A value must end on its line. Since 4.0 RabbitMQ
// lets a value in quotes continue on the next one, but other series would not start.
func parseConf(text string) (settings []confSetting, problems topology.Problems) {
	for number, line := range numbered(text) {
		content := strings.Trim(line, " \t")
		parts := settingLine.FindStringSubmatch(line)
		key := ""
		if parts != nil {
			key = parts[1]
		}
		mistake := func(wrong string) { // without the line itself, which may have a password
			place := strings.TrimSuffix(fmt.Sprintf("has the line %d for %s", number, key), " for ")
			problems.Add("rabbitmqConf", place+", which "+wrong, "write key = value on one line, or # and a comment")
		}
		switch {
		case content == "" || content[0] == '#':
		case !utf8.ValidString(line):
			mistake("is not UTF-8")
		case strings.ContainsFunc(line, isControl):
			mistake("contains a control character")
		case includeLine.MatchString(line) && parts == nil:
			mistake("includes a file, whose settings nobody checks")
		case parts == nil:
			mistake("is no setting")
		default:
			value, problem := valueOf(parts[2])
			if problem != "" {
				mistake(problem)
			}
			settings = append(settings, confSetting{number, key, canonicalKey(key), value})
		}
	}
	return settings, problems
}

// valueOf cuts off the comment behind a value and the quotes around it.
func valueOf(text string) (value, problem string) {
	if quoted, found := strings.CutPrefix(text, "'"); found {
		value, rest, closed := strings.Cut(quoted, "'")
		rest = strings.TrimLeft(rest, " \t")
		if !closed || strings.HasPrefix(text, "'''") || rest != "" && rest[0] != '#' {
			return "", "has a value that does not end with its quote on the same line"
		}
		return value, ""
	}
	value, _, _ = strings.Cut(text, "#")
	if value = strings.TrimRight(value, " \t"); value == "" {
		return "", "has no value"
	}
	return value, ""
}

// canonicalKey is a key in the form in which keys are compared. RabbitMQ tells upper case from lower case and
// escaped dots from others, and then knows no such key.
func canonicalKey(key string) string { return strings.ToLower(strings.ReplaceAll(key, `\.`, ".")) }

// numbered yields the lines of a text without their ends, with their numbers.
func numbered(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		number := 0
		for line := range strings.Lines(text) {
			number++
			line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
			if !yield(number, line) {
				return
			}
		}
	}
}

func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }
