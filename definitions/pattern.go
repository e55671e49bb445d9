package definitions

import (
	"fmt"
	"regexp/syntax"
	"slices"
)

// permitsAllOf reports whether the permission pattern next matches every name that the pattern previous
// matches. It returns false if it cannot tell, as for a pattern with a lookahead, so a caller errs on the
// side of treating a change as a restriction.
//
// It runs the automata of both patterns side by side over all possible names, and looks for a name that only
// previous accepts.
func permitsAllOf(next, previous string) bool {
	const maxStates = 10_000
	if next == previous || next == ".*" {
		return true
	}
	before, beforeErr := compilePermission(previous)
	after, afterErr := compilePermission(next)
	if beforeErr != nil || afterErr != nil {
		return false
	}

	// A state is what remains of a name's prefix: the instructions that it has led to, and its last character.
	type state struct {
		before, after []uint32
		last          rune
	}
	const none = -1 // This stands for the start or the end of the name.
	alphabet := distinctRunes(before, after)
	pending := []state{{[]uint32{uint32(before.Start)}, []uint32{uint32(after.Start)}, none}}
	seen := map[string]bool{}
	for len(pending) > 0 && len(seen) < maxStates {
		s := pending[0]
		pending = pending[1:]
		_, matchedBefore := advance(before, s.before, s.last, none)
		_, matchesAfter := advance(after, s.after, s.last, none)
		if matchedBefore && !matchesAfter && s.last != none { // The empty name does not exist.
			return false
		}
		for _, r := range alphabet {
			following := state{last: r}
			following.before, _ = advance(before, s.before, s.last, r)
			following.after, _ = advance(after, s.after, s.last, r)
			key := fmt.Sprint(following.before, following.after, syntax.EmptyOpContext(r, none))
			if !seen[key] {
				seen[key] = true
				pending = append(pending, following)
			}
		}
	}
	return len(pending) == 0
}

// compilePermission returns a program that accepts the names that a permission pattern matches anywhere.
func compilePermission(pattern string) (*syntax.Prog, error) {
	if pattern == "" {
		pattern = "^$" // As in RabbitMQ, the empty pattern permits nothing.
	}
	parsed, err := syntax.Parse("(?s:.*)(?:"+pattern+")(?s:.*)", syntax.Perl)
	if err != nil {
		return nil, err
	}
	return syntax.Compile(parsed.Simplify())
}

// distinctRunes returns at least one character of each group that the programs can tell apart.
func distinctRunes(programs ...*syntax.Prog) []rune {
	var runes []rune
	for r := range rune(128) { // This covers word boundaries, and patterns that ignore case.
		runes = append(runes, r)
	}
	for _, program := range programs {
		for _, instruction := range program.Inst {
			for _, r := range instruction.Rune {
				runes = append(runes, r, r+1)
			}
		}
	}
	slices.Sort(runes)
	return slices.Compact(runes)
}

// advance returns the instructions that a program reaches from the given ones by reading the character r,
// which follows the character last. It also reports whether the program accepts the text before r.
func advance(program *syntax.Prog, from []uint32, last, r rune) (to []uint32, accepts bool) {
	visited := map[uint32]bool{}
	var visit func(uint32)
	visit = func(i uint32) {
		if visited[i] {
			return
		}
		visited[i] = true
		switch instruction := &program.Inst[i]; instruction.Op {
		case syntax.InstMatch:
			accepts = true
		case syntax.InstAlt, syntax.InstAltMatch:
			visit(instruction.Out)
			visit(instruction.Arg)
		case syntax.InstNop, syntax.InstCapture:
			visit(instruction.Out)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(instruction.Arg)&^syntax.EmptyOpContext(last, r) == 0 {
				visit(instruction.Out)
			}
		case syntax.InstRune, syntax.InstRune1, syntax.InstRuneAny, syntax.InstRuneAnyNotNL:
			if instruction.MatchRune(r) {
				to = append(to, instruction.Out)
			}
		}
	}
	for _, i := range from {
		visit(i)
	}
	slices.Sort(to)
	return slices.Compact(to), accepts
}
