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
		*c.problems = append(*c.problems, confProblems(lines, renderedValues(c.Cluster), portsInUse(c.Cluster))...)
	}
}

// confProblems validates the operator's additional rabbitmq.conf lines. The rendered map contains the
// values that Warren sets itself, by key. The ports map describes the ports that are already in use inside
// a node's container. It reports syntax errors, duplicates and conflicts with Warren's own settings.
// Whether a key or a value is otherwise valid is left to RabbitMQ.
func confProblems(lines string, rendered map[string]string, ports map[int]string) topology.Problems {
	settings, problems := parseConf(lines)
	firstLine := map[string]int{}
	for _, s := range settings {
		refuse := func(reason, remedy string) {
			problems.Add("rabbitmqConf", fmt.Sprintf("sets %s on line %d%s", s.Key, s.Line, reason), remedy)
		}
		value, isRendered := rendered[s.Canonical]
		changesValue := !isRendered || value != s.Value
		r, reserved := reservationForConfKey(s.Canonical)
		portPurpose, taken := ports[listenerPort(s)]
		first, isDuplicate := firstLine[s.Canonical]
		switch {
		case changesValue && reserved:
			refuse(", which "+r.effect, r.advice())
		case changesValue && isRendered && !slices.Contains(OverridableKeys, s.Canonical):
			refuse(", which Warren sets itself", "remove it")
		case changesValue && taken:
			refuse(", which conflicts with the port of "+portPurpose, "use another port")
		case isDuplicate:
			refuse(fmt.Sprintf(" and also on line %d", first), "remove one of the lines")
		default:
			firstLine[s.Canonical] = s.Line
		}
	}
	return problems
}

var (
	listenerKeyPattern  = regexp.MustCompile(`(^|\.)(listeners\.|(tcp|ssl)\.port$)`)
	trailingPortPattern = regexp.MustCompile(`(^|:)([0-9]+)$`)
)

// listenerPort returns the port of a listener setting, or 0 if the setting does not configure a listener.
func listenerPort(s confSetting) int {
	m := trailingPortPattern.FindStringSubmatch(s.Value)
	if m == nil || !listenerKeyPattern.MatchString(s.Canonical) {
		return 0
	}
	port, _ := strconv.Atoi(m[2]) // An out-of-range number cannot match a port in use.
	return port
}

// renderedValues returns the settings that Warren renders into the nodes' rabbitmq.conf, without the
// operator's additional lines. The value is empty for a setting that differs between nodes or that Warren
// applies in some other way.
func renderedValues(c *topology.Cluster) map[string]string {
	base := *c
	base.RabbitMQConf = ""
	values := map[string]string{}
	// Warren sets the port range for stream replication through the Erlang virtual machine's arguments.
	if c.HasHosts() {
		values["stream.replication.port_range.min"] = ""
		values["stream.replication.port_range.max"] = ""
	}
	// Warren's users must not be restricted to loopback connections. The temporary node that validates new
	// settings would not detect such a restriction, because it has only a loopback address.
	values["loopback_users."+topology.AgentUsername] = "false"
	values["loopback_users."+c.Username] = "false"
	for _, n := range c.Nodes {
		settings, _ := parseConf(render.RabbitMQConf(&base, n))
		for _, s := range settings {
			if other, seen := values[s.Canonical]; seen && other != s.Value {
				s.Value = ""
			}
			values[s.Canonical] = s.Value
		}
	}
	return values
}

// AnnotateConfError returns an error message from RabbitMQ, followed by the lines of warren:rabbitmqConf
// that the message refers to. Secret values from warren:rabbitmqConf are hidden in the result.
func AnnotateConfError(c *topology.Cluster, message string) string {
	settings, _ := parseConf(c.RabbitMQConf)
	var lines strings.Builder
	for _, s := range settings {
		if s.Value != "" && secretSettingPattern.MatchString(s.Canonical+"="+s.Value) {
			message = strings.ReplaceAll(message, s.Value, "(hidden)")
			s.Value = "(hidden)"
		}
		wholeKey := regexp.MustCompile(`(^|[^\w.])` + regexp.QuoteMeta(s.Key) + `\.?($|[^\w.])`)
		// If RabbitMQ has renamed a key, its message uses the new name, which does not match the operator's line.
		// So also search the message for the quoted value.
		if wholeKey.MatchString(message) || strings.Contains(message, `"`+s.Value+`" cannot be converted`) {
			fmt.Fprintf(&lines, "\nLine %d of warren:rabbitmqConf is: %s = %s", s.Line, s.Key, s.Value)
		}
	}
	return message + lines.String()
}

// secretSettingPattern matches key=value if the key refers to a secret, or if the value is a URL with
// credentials.
var secretSettingPattern = regexp.MustCompile(`^[^=]*(pass|password|passphrase|secret|token|_key)=|://[^/]*@`)

// portsInUse maps the ports that are in use inside a node's container to their purposes.
func portsInUse(c *topology.Cluster) map[int]string {
	uses := map[int]string{
		topology.EPMDPort:         "epmd, the Erlang port mapper",
		topology.AMQPPort:         "AMQP",
		topology.ManagementPort:   "the management API",
		topology.PrometheusPort:   "the metrics endpoint",
		topology.DistributionPort: "the Erlang distribution",
	}
	if c.HasTLS() {
		uses[topology.AMQPTLSPort] = "AMQP over TLS"
		uses[topology.ManagementTLSPort] = "the management API over TLS"
		uses[topology.PrometheusTLSPort] = "the metrics endpoint over TLS"
	}
	return uses
}

// confSetting is one key = value line of rabbitmq.conf.
type confSetting struct {
	Line int
	// Key is the key as it was written. Canonical is its normalized form, which is used for comparisons.
	Key, Canonical, Value string
}

// settingLinePattern splits a line into its key and its value in the same way as RabbitMQ's parser
// (conf_parse.peg in cuttlefish). The words of a key may contain letters, digits, '-', '_' and escaped
// dots. Only spaces and tabs count as white space.
var settingLinePattern = regexp.MustCompile(`^[ \t]*(` + keyWordPattern + `(?:\.` + keyWordPattern + `)*)[ \t]*=[ \t]*(.*)$`)

// keyWordPattern matches one of the dot-separated words of a key.
const keyWordPattern = `(?:\\\.|[A-Za-z0-9_-])+`

// includeLinePattern matches a directive that includes another file.
var includeLinePattern = regexp.MustCompile(`^[ \t]*include[ \t]`)

// parseConf returns the settings in rabbitmq.conf text. It parses each line independently of the previous
// lines, so that a reserved setting cannot escape validation by appearing to be part of a multi-line value.
// A value must therefore end on the line where it starts. RabbitMQ 4.0 and later allow a quoted value to
// span lines, but older series would fail to start.
func parseConf(text string) (settings []confSetting, problems topology.Problems) {
	for number, line := range numberedLines(text) {
		content := strings.Trim(line, " \t")
		parts := settingLinePattern.FindStringSubmatch(line)
		key := ""
		if parts != nil {
			key = parts[1]
		}
		// The message does not quote the line, because the line may contain a password.
		report := func(problem string) {
			// If the line has no key, omit the trailing " for ".
			location := strings.TrimSuffix(fmt.Sprintf("has an error on line %d for %s", number, key), " for ")
			problems.Add("rabbitmqConf", location+": the line "+problem,
				"write key = value on one line, or start a comment with #")
		}
		switch {
		case content == "" || content[0] == '#':
		case !utf8.ValidString(line):
			report("is not valid UTF-8")
		case strings.ContainsFunc(line, isControl):
			report("contains a control character")
		case includeLinePattern.MatchString(line) && parts == nil:
			report("includes a file whose settings cannot be validated")
		case parts == nil:
			report("is not a setting")
		default:
			value, problem := parseValue(parts[2])
			if problem != "" {
				report(problem)
			}
			settings = append(settings, confSetting{number, key, canonicalKey(key), value})
		}
	}
	return settings, problems
}

// parseValue strips the trailing comment and the surrounding quotes from a value. If the value is
// malformed, it returns a description of the problem instead.
func parseValue(text string) (value, problem string) {
	if quoted, found := strings.CutPrefix(text, "'"); found {
		value, rest, closed := strings.Cut(quoted, "'")
		rest = strings.TrimLeft(rest, " \t")
		if !closed || strings.HasPrefix(text, "'''") || rest != "" && rest[0] != '#' {
			return "", "has a quoted value that does not end with a closing quote on the same line"
		}
		return value, ""
	}
	value, _, _ = strings.Cut(text, "#")
	if value = strings.TrimRight(value, " \t"); value == "" {
		return "", "has no value"
	}
	return value, ""
}

// canonicalKey normalizes a key for comparison by lower-casing it and unescaping its dots. RabbitMQ itself
// does not normalize keys, and would treat a key with capitals or escaped dots as a different, unknown key.
func canonicalKey(key string) string { return strings.ToLower(strings.ReplaceAll(key, `\.`, ".")) }

// numberedLines yields each line of text without its line ending, together with its 1-based number.
func numberedLines(text string) iter.Seq2[int, string] {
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

// isControl reports whether r is an ASCII control character other than a tab.
func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }
