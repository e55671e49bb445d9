// Package agentbinary provides the agent that runs in the containers of a cluster, for the processor of
// their engine. It is built from the module that this program is built from.
package agentbinary

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"warren/internal/engine"
)

// Package is the agent's.
const Package = "warren/agent"

// folder is where the agent is built, below the working directory of the Pulumi program. Pulumi gives the
// Docker provider, which reads it, the same one: that of `main` in Pulumi.yaml, which need not be the
// project's root. The path is in the state, and so must be the same in every clone.
const folder = ".warren/agent"

// Binary is an agent that was built.
type Binary struct {
	// Source is the file, as the Docker provider takes it.
	Source string
	// Hash identifies what it does: its code, the code that it uses, and Go. It does not change with a comment,
	// nor with code that the agent does not reach. Another one replaces every container.
	Hash string
}

// architectures are Go's names for what engines call the processors of their machines.
var architectures = map[string]string{
	"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64", "armv7l": "arm",
	"ppc64le": "ppc64le",
	"s390x":   "s390x", "riscv64": "riscv64",
}

// GivenOrBuilt returns the agent for an engine, built in the project's folder, if none is given.
func GivenOrBuilt(
	ctx context.Context, project string, docker *engine.Client, given *Binary,
) (*Binary, error) {
	if given != nil {
		return given, nil
	}
	info, err := docker.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("ask the engine for its architecture: %w", err)
	}
	built, err := Build(ctx, project, info.Architecture)
	return &built, err
}

// Build builds the agent in the project's folder, unless it is there already. machine is what the engine
// calls the processor of its machine.
func Build(ctx context.Context, project, machine string) (Binary, error) {
	architecture, known := architectures[machine]
	if !known {
		return Binary{}, fmt.Errorf("build the agent: Warren does not support the processor of the engine's "+
			"machine, %q", machine)
	}
	b := builder{project: project, env: []string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=" + architecture}}
	source := filepath.Join(folder, "linux-"+architecture)
	hash, err := b.build(ctx, filepath.Join(project, source))
	if err != nil {
		return Binary{}, fmt.Errorf("build the agent: %w", err)
	}
	return Binary{Source: source, Hash: hash}, nil
}

// builder runs Go in the project's folder, for one processor.
type builder struct {
	project string
	env     []string
}

func (b builder) run(ctx context.Context, args ...string) ([]byte, error) {
	command := exec.CommandContext(ctx, "go", args...)
	command.Dir, command.Env = b.project, append(os.Environ(), b.env...)
	var complaint strings.Builder
	command.Stderr = &complaint
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, complaint.String())
	}
	return output, nil
}

// build builds the agent into a file, and returns its hash. Go knows best when that is there already.
func (b builder) build(ctx context.Context, file string) (string, error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return "", err
	}
	flags := []string{"build", "-trimpath", "-buildvcs=false"}
	if _, err := b.run(ctx, append(flags, "-ldflags=-s -w", "-o", file, Package)...); err != nil {
		return "", err
	}
	built, err := hashOf(file)
	if err != nil {
		return "", err
	}
	stamp := file + ".hash"
	if text, err := os.ReadFile(stamp); err == nil {
		if hash, current := strings.CutPrefix(string(text), built); current {
			return hash, nil
		}
	}
	// A program has the numbers of its lines. So the hash is that of a second one, from sources without lines.
	temporary, err := os.MkdirTemp("", "warren-agent-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(temporary)
	overlay, err := b.overlay(ctx, temporary)
	if err != nil {
		return "", err
	}
	bare := filepath.Join(temporary, "agent")
	flags = append(flags, "-ldflags=-s -w -buildid=", "-overlay", overlay, "-o", bare, Package)
	if _, err := b.run(ctx, flags...); err != nil {
		return "", err
	}
	hash, err := hashOf(bare)
	return hash, errors.Join(err, os.WriteFile(stamp, []byte(built+hash), 0o644))
}

func hashOf(file string) (string, error) {
	content, err := os.ReadFile(file)
	return fmt.Sprintf("%x", sha256.Sum256(content)), err
}

// overlay writes the agent's sources in this module to a folder, without comments and lines. It returns the
// file that tells `go build` of them.
func (b builder) overlay(ctx context.Context, into string) (string, error) {
	const ownFiles = `{{if and .Module (eq .Module.Path "warren")}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}` +
		`{{range .EmbedFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	files, err := b.run(ctx, "list", "-deps", "-f", ownFiles, Package)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for file := range strings.FieldsFuncSeq(string(files), func(r rune) bool { return r == '\n' }) {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		switch filepath.Ext(file) {
		case ".go":
			text = tokens(text)
		case ".erl":
			text = erlangComments.ReplaceAll(text, nil)
		}
		replace[file] = filepath.Join(into, strconv.Itoa(len(replace)))
		if err := os.WriteFile(replace[file], text, 0o600); err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	overlay := filepath.Join(into, "overlay.json")
	return overlay, errors.Join(err, os.WriteFile(overlay, text, 0o600))
}

var erlangComments = regexp.MustCompile(`(?m)^[ \t]*(%.*)?\n`)

// tokens returns Go source on one line. Only directives keep their own.
func tokens(source []byte) []byte {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, scanner.ScanComments)
	var line []byte
	for {
		switch _, kind, text := s.Scan(); {
		case kind == token.EOF:
			return line
		case kind == token.COMMENT && strings.HasPrefix(text, "//go:"):
			line = fmt.Appendf(line, "\n%s\n", text)
		case kind == token.COMMENT:
		case kind == token.STRING && text[0] == '`':
			line = strconv.AppendQuote(line, text[1:len(text)-1])
		case kind.IsLiteral():
			line = append(line, text+" "...)
		default:
			line = append(line, kind.String()+" "...)
		}
	}
}
