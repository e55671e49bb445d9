// Package terminal makes untrusted text safe to print in a terminal or to paste into a shell. A queue name,
// for example, can contain any character.
package terminal

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"
)

// Is reports whether a reader or a writer is a terminal.
func Is(stream any) bool {
	file, ok := stream.(interface{ Fd() uintptr })
	return ok && term.IsTerminal(int(file.Fd()))
}

// Escape replaces unprintable characters with Go escape sequences. Unprintable characters include control
// characters, line breaks, characters that change the text direction, and invalid UTF-8. Everything else,
// including spaces, is left unchanged.
func Escape(text string) string {
	if !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case !needsEscape(r):
			b.WriteRune(r)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case r < utf8.RuneSelf:
			fmt.Fprintf(&b, `\x%02x`, r)
		case r <= 0xffff:
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			fmt.Fprintf(&b, `\U%08x`, r)
		}
		text = text[size:]
	}
	return b.String()
}

// needsEscape reports whether r must be escaped. It includes the replacement character, because invalid
// UTF-8 decodes to it.
func needsEscape(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }

// EscapeLines is like [Escape], but keeps line breaks and tabs.
func EscapeLines(text string) string {
	var b strings.Builder
	for {
		i := strings.IndexAny(text, "\n\t")
		if i < 0 {
			return b.String() + Escape(text)
		}
		b.WriteString(Escape(text[:i]) + text[i:i+1])
		text = text[i+1:]
	}
}
