package terminal

import (
	"fmt"
	"regexp"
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

// ShellJoin quotes words and joins them into a command line.
func ShellJoin(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = ShellQuote(word)
	}
	return strings.Join(quoted, " ")
}

func isPrintable(name string) bool {
	return utf8.ValidString(name) && !strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsPrint(r)
	})
}
