package terminal

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

var plainWord = regexp.MustCompile(`^[A-Za-z0-9@%+=:,./_-]+$`)

// IsShellWord reports whether name can be used in a shell command without quoting.
func IsShellWord(name string) bool { return plainWord.MatchString(name) }

// ShellQuote quotes name for a command that will be pasted into a shell. The result is a single word that
// contains no control characters.
func ShellQuote(name string) string {
	switch {
	case IsShellWord(name):
		return name
	case isPrintable(name):
		return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	// Use the shell's $'...' quoting, in which unprintable bytes can be written as \xNN.
	var b strings.Builder
	b.WriteString("$'")
	for i := 0; i < len(name); {
		r, size := utf8.DecodeRuneInString(name[i:])
		switch {
		case r == '\'' || r == '\\':
			fmt.Fprintf(&b, `\%c`, r)
		case r != utf8.RuneError && unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			for _, c := range []byte(name[i : i+size]) {
				fmt.Fprintf(&b, `\x%02x`, c)
			}
		}
		i += size
	}
	b.WriteString("'")
	return b.String()
}

// nameOptions lists the options of RabbitMQ's tools whose values are names that someone else has chosen.
var nameOptions = []string{"--vhost", "--user"}

// ShellJoin quotes words and joins them into a command line. If the value of one of the nameOptions begins
// with a dash, it is attached to the option with "=", because it would otherwise be taken for an option too.
func ShellJoin(words ...string) string {
	var quoted []string
	for i := 0; i < len(words); i++ {
		word := words[i]
		if slices.Contains(nameOptions, word) && i+1 < len(words) && strings.HasPrefix(words[i+1], "-") {
			i++
			word += "=" + words[i]
		}
		quoted = append(quoted, ShellQuote(word))
	}
	return strings.Join(quoted, " ")
}

// Operands returns names for the end of a command line. They follow "--" if one of them begins with a dash.
func Operands(names ...string) []string {
	if slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "-") }) {
		return append([]string{"--"}, names...)
	}
	return names
}

func isPrintable(name string) bool {
	return utf8.ValidString(name) && !strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsPrint(r)
	})
}
