package agentbinary

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// listedPackage is a package as `go list` describes it.
type listedPackage struct {
	ImportPath, Dir     string
	GoFiles, EmbedFiles []string
	// Module is nil for a package of the standard library.
	Module *listedModule
}

// listedModule is a module as `go list` describes it.
type listedModule struct {
	Path, Version string
	Replace       *listedModule
}

// part is something that the agent is built from: a top-level declaration, an embedded file or a library.
type part struct {
	// names lists the identifiers by which code can refer to the part. A part without names is always used.
	names []string
	// tokens is the content of the part.
	tokens []string
}

// hash returns the agent's [Binary.Hash]. It is computed from the sources, because the binary changes with
// every release of Go, and even with the line numbers.
func (b builder) hash(ctx context.Context) (string, error) {
	list, err := b.run(ctx, "list", "-deps", "-json=ImportPath,Dir,GoFiles,EmbedFiles,Module",
		modulePath+"/"+agentPackage)
	if err != nil {
		return "", fmt.Errorf("listing the agent's packages: %w", err)
	}
	var all []part
	for decoder := json.NewDecoder(bytes.NewReader(list)); decoder.More(); {
		var pkg listedPackage
		if err := decoder.Decode(&pkg); err != nil {
			return "", fmt.Errorf("decoding the list of the agent's packages: %w", err)
		}
		parts, err := pkg.parts()
		if err != nil {
			return "", fmt.Errorf("reading the agent's sources: %w", err)
		}
		all = append(all, parts...)
	}
	hash := sha256.New()
	for _, p := range usedParts(all) {
		fmt.Fprintf(hash, "%q\n", p.tokens)
	}
	return fmt.Sprintf("%x", hash.Sum(nil)), nil
}

// erlangComments matches the comment lines and blank lines in Erlang source code.
var erlangComments = regexp.MustCompile(`(?m)^[ \t]*(%.*)?\n`)

// parts returns what the package contributes to the agent.
func (p listedPackage) parts() ([]part, error) {
	module := p.Module
	if module == nil {
		return nil, nil
	}
	if module.Replace != nil {
		module = module.Replace
	}
	// A library is identified by its version. It has none if it is replaced with a directory.
	if p.Module.Path != modulePath && module.Version != "" {
		return []part{{tokens: []string{module.Path, module.Version}}}, nil
	}

	parts := []part{{tokens: []string{p.ImportPath}}}
	for _, name := range p.GoFiles {
		declarations, err := readDeclarations(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		parts = append(parts, declarations...)
	}
	for _, name := range p.EmbedFiles {
		text, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		if filepath.Ext(name) == ".erl" {
			text = erlangComments.ReplaceAll(text, nil)
		}
		parts = append(parts, part{tokens: []string{name, string(text)}})
	}
	return parts, nil
}

// readDeclarations returns the top-level declarations of a Go file.
func readDeclarations(file string) ([]part, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var parts []part
	// A part starts where the previous one ends, so that it includes the compiler directives above it.
	start := 0
	for _, declaration := range parsed.Decls {
		end := int(declaration.End() - parsed.FileStart)
		parts = append(parts, part{names: namesOf(declaration), tokens: tokenize(text[start:end])})
		start = end
	}
	return parts, nil
}

// namesOf returns the identifiers that make a declaration count as used. It returns none for imports and
// variables, whose initialization can have side effects.
func namesOf(declaration ast.Decl) (names []string) {
	switch d := declaration.(type) {
	case *ast.FuncDecl:
		if d.Recv == nil {
			return []string{d.Name.Name}
		}
		// A library can call a method through an interface, so a method is used whenever its type is.
		for node := range ast.Preorder(d.Recv.List[0].Type) {
			if identifier, ok := node.(*ast.Ident); ok {
				names = append(names, identifier.Name)
			}
		}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			if typeSpec, ok := spec.(*ast.TypeSpec); ok {
				names = append(names, typeSpec.Name.Name)
			}
			if valueSpec, ok := spec.(*ast.ValueSpec); ok && d.Tok == token.CONST {
				for _, identifier := range valueSpec.Names {
					names = append(names, identifier.Name)
				}
			}
		}
	}
	return names
}

// tokenize splits Go source code into tokens. It omits all comments except compiler directives.
func tokenize(source []byte) (tokens []string) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, scanner.ScanComments)
	for {
		_, kind, text := s.Scan()
		switch {
		case kind == token.EOF:
			return tokens
		case kind.IsLiteral() || strings.HasPrefix(text, "//go:"):
			tokens = append(tokens, text)
		case kind != token.COMMENT:
			tokens = append(tokens, kind.String())
		}
	}
}

// usedParts returns the parts that the program refers to, directly or indirectly. The agent shares packages
// with the warren command, and a change to code that only the command uses should not restart any node.
// Names are compared without their packages, so the result can include too much, but never too little.
func usedParts(all []part) []part {
	mentioned := map[string]bool{"main": true, "init": true}
	isMentioned := func(name string) bool { return mentioned[name] }
	for {
		known := len(mentioned)
		var used []part
		for _, p := range all {
			if len(p.names) == 0 || slices.ContainsFunc(p.names, isMentioned) {
				used = append(used, p)
				for _, text := range p.tokens {
					mentioned[text] = true
				}
			}
		}
		if len(mentioned) == known {
			return used
		}
	}
}
