// Package agentbinary provides the agent that runs in the containers of a cluster, for the processor of
// their engine, and the programs in the images of faults. A release has them inside. Any other build of
// Warren builds them from its own sources.
package agentbinary

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
)

// module is the path of Warren's module.
var module = strings.TrimSuffix(reflect.TypeFor[Binary]().PkgPath(), "/infra/agentbinary")

// embedded has the programs of a release as "<name>-<architecture>"; nil in any other build.
var embedded fs.FS

// agent is the agent's package in the module, and hashSuffix ends the name of the file with its hash.
const agent, hashSuffix = "agent", ".hash"

// FaultTools are the packages of the programs in the images of faults, by the folder of the image.
var FaultTools = map[string]string{
	"nettools": "verify/fault/netfault", "disktools": "verify/fault/faultydisk",
}

// folder is where the agent is put, below the working directory of the Pulumi program. Pulumi gives the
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

// Get puts the agent into a folder, unless it is there already. machine is what the engine calls the
// processor of its machine.
func Get(ctx context.Context, dir, machine string) (Binary, error) {
	source := filepath.Join(folder, "linux-"+architectures[machine])
	file := filepath.Join(dir, source)
	if err := Write(ctx, agent, machine, file); err != nil {
		return Binary{}, err
	}
	if embedded != nil {
		hash, err := fs.ReadFile(embedded, agent+"-"+architectures[machine]+hashSuffix)
		return Binary{Source: source, Hash: strings.TrimSpace(string(hash))}, err
	}
	hash, err := builderFor(machine).hash(ctx, file)
	return Binary{Source: source, Hash: hash}, err
}

// Write writes the program of a package in the module to a file, for an engine's processor.
func Write(ctx context.Context, program, machine, file string) error {
	architecture, known := architectures[machine]
	if !known {
		return fmt.Errorf("the engine's machine has the processor %q, which Warren does not support", machine)
	}
	file, err := filepath.Abs(file)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o755)); err != nil {
		return err
	}
	if embedded == nil {
		return builderFor(machine).build(ctx, program, "-ldflags=-s -w", "-o", file)
	}
	content, err := fs.ReadFile(embedded, path.Base(program)+"-"+architecture)
	if err != nil {
		return fmt.Errorf("this release of Warren has nothing for the engine's processor, %s: use a clone", machine)
	}
	if there, _ := os.ReadFile(file); bytes.Equal(there, content) {
		return nil
	}
	fresh := file + "." + rand.Text() // another deployment may be reading the file
	return errors.Join(os.WriteFile(fresh, content, 0o755), os.Rename(fresh, file))
}

// Embed builds all programs for some processors into a folder, as a release has them inside.
func Embed(ctx context.Context, into string, machines ...string) error {
	if err := os.RemoveAll(into); err != nil {
		return err
	}
	for _, machine := range machines {
		file := func(program string) string {
			return filepath.Join(into, path.Base(program)+"-"+architectures[machine])
		}
		for _, program := range []string{agent, FaultTools["nettools"], FaultTools["disktools"]} {
			if err := Write(ctx, program, machine, file(program)); err != nil {
				return err
			}
		}
		hash, err := builderFor(machine).hash(ctx, file(agent))
		if err := errors.Join(err, os.WriteFile(file(agent)+hashSuffix, []byte(hash), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// builder runs Go in a folder from which it finds the module, for one processor.
type builder struct {
	project string
	env     []string
}

// builderFor returns a builder in the clone that this program was built from. For somebody else's program, it
// is in the working directory, whose go.mod says where Warren is.
func builderFor(machine string) builder {
	b := builder{env: []string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=" + architectures[machine]}}
	_, file, _, _ := runtime.Caller(0)
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == module && filepath.IsAbs(file) {
		b.project = filepath.Dir(file)
	}
	return b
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

// build builds the program of a package in the module. Go knows best when that is there already.
func (b builder) build(ctx context.Context, program string, flags ...string) error {
	args := append(append([]string{"build", "-trimpath", "-buildvcs=false"}, flags...), module+"/"+program)
	if _, err := b.run(ctx, args...); err != nil {
		return fmt.Errorf("build %s: %w", path.Base(program), err)
	}
	return nil
}

// hash returns the hash of the agent that was built into a file.
func (b builder) hash(ctx context.Context, file string) (string, error) {
	built, err := hashOf(file)
	if err != nil {
		return "", err
	}
	stamp := file + hashSuffix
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
	if err := b.build(ctx, agent, "-ldflags=-s -w -buildid=", "-overlay", overlay, "-o", bare); err != nil {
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
	ownFiles := `{{if and .Module (eq .Module.Path "` + module + `")}}` +
		`{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}` +
		`{{range .EmbedFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	files, err := b.run(ctx, "list", "-deps", "-f", ownFiles, module+"/"+agent)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for file := range strings.FieldsFuncSeq(string(files), func(r rune) bool { return r == '\n' }) {
		if strings.Contains(file, "@v") {
			continue // Go overlays nothing in its cache of modules, where comments change with versions only
		}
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
