// Package agentbinary provides the agent that runs in a cluster's containers, built for the architecture of
// their Docker engine. It also provides the programs in the fault injection images. A release of Warren
// embeds these binaries. Any other build compiles them from its own sources.
package agentbinary

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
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

	"warren/internal/atomicfile"
)

// modulePath is the path of Warren's module.
var modulePath = strings.TrimSuffix(reflect.TypeFor[Binary]().PkgPath(), "/infra/agentbinary")

// embedded contains the binaries of a release, named "<name>-<architecture>". It is nil in any other build.
var embedded fs.FS

const (
	// agentPackage is the path of the agent's package within the module.
	agentPackage = "agent"
	// hashSuffix is appended to the name of a binary to get the name of the file that contains its hash.
	hashSuffix = ".hash"
)

// FaultTools maps the directory name of each fault injection image to the Go package of the program that
// the image contains.
var FaultTools = map[string]string{
	"nettools": "verify/fault/netfault", "disktools": "verify/fault/faultydisk",
}

// agentDir is the directory for the agent binary, relative to the working directory of the Pulumi program.
// The Docker provider reads the binary from there, and Pulumi gives it the same working directory as the
// program. That directory is the one that the `main` key in Pulumi.yaml names, and is not necessarily the
// project root. The binary's path is recorded in the state, so it must be the same in every clone.
const agentDir = ".warren/agent"

// Binary describes a compiled agent.
type Binary struct {
	// Source is the path of the binary, as passed to the Docker provider.
	Source string
	// Hash identifies the agent's behavior. It covers the agent's code, the code that it uses, and the Go
	// version. Comments and code that the agent never reaches do not affect it. A new hash replaces every
	// container that runs the agent.
	Hash string
}

// architectures maps the architecture names that Docker engines report to GOARCH values.
var architectures = map[string]string{
	"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64", "armv7l": "arm",
	"ppc64le": "ppc64le",
	"s390x":   "s390x", "riscv64": "riscv64",
}

// Get writes the agent binary to a subdirectory of dir, unless the file there is already up to date.
// machine is the architecture name that the Docker engine reports, such as "x86_64".
func Get(ctx context.Context, dir, machine string) (Binary, error) {
	source := filepath.Join(agentDir, "linux-"+architectures[machine])
	file := filepath.Join(dir, source)
	if err := Write(ctx, agentPackage, machine, file); err != nil {
		return Binary{}, err
	}
	if embedded != nil {
		hash, err := fs.ReadFile(embedded, agentPackage+"-"+architectures[machine]+hashSuffix)
		return Binary{Source: source, Hash: strings.TrimSpace(string(hash))}, err
	}
	hash, err := builderFor(machine).hash(ctx, file)
	return Binary{Source: source, Hash: hash}, err
}

// Write writes the binary of one of the module's programs to a file. machine is the architecture name that
// the engine reports.
func Write(ctx context.Context, program, machine, file string) error {
	architecture, known := architectures[machine]
	if !known {
		return fmt.Errorf("the Docker engine has the architecture %q, which Warren does not support", machine)
	}
	file, err := filepath.Abs(file)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if embedded == nil {
		return builderFor(machine).build(ctx, program, "-ldflags=-s -w", "-o", file)
	}
	content, err := fs.ReadFile(embedded, path.Base(program)+"-"+architecture)
	if err != nil {
		return fmt.Errorf("this release of Warren has no binaries for the engine's architecture, %s: run Warren "+
			"from a clone of its repository", machine)
	}
	if existing, _ := os.ReadFile(file); bytes.Equal(existing, content) {
		return nil
	}
	// Replace the file atomically, because another deployment may be reading it.
	return atomicfile.Write(file, content, 0o755)
}

// Embed builds all the binaries that a release embeds, for the given architectures. It replaces the
// contents of dir with them.
func Embed(ctx context.Context, dir string, machines ...string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	for _, machine := range machines {
		file := func(program string) string {
			return filepath.Join(dir, path.Base(program)+"-"+architectures[machine])
		}
		for _, program := range []string{agentPackage, FaultTools["nettools"], FaultTools["disktools"]} {
			if err := Write(ctx, program, machine, file(program)); err != nil {
				return err
			}
		}
		hash, err := builderFor(machine).hash(ctx, file(agentPackage))
		if err != nil {
			return err
		}
		if err := os.WriteFile(file(agentPackage)+hashSuffix, []byte(hash), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// builder runs the go command for one architecture, in a directory from which Go can find Warren's module.
type builder struct {
	dir string
	env []string
}

// builderFor returns a builder that runs in the clone from which this program was built. If Warren is a
// dependency of someone else's program, the builder runs in the working directory, whose go.mod locates
// Warren.
func builderFor(machine string) builder {
	b := builder{env: []string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=" + architectures[machine]}}
	_, file, _, _ := runtime.Caller(0)
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == modulePath && filepath.IsAbs(file) {
		b.dir = filepath.Dir(file)
	}
	return b
}

// run runs the go command and returns its standard output.
func (b builder) run(ctx context.Context, args ...string) ([]byte, error) {
	command := exec.CommandContext(ctx, "go", args...)
	command.Dir = b.dir
	command.Env = append(os.Environ(), b.env...)
	var stderr strings.Builder
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, stderr.String())
	}
	return output, nil
}

// build builds one of the module's programs. The go command skips the work if the output is already up to
// date.
func (b builder) build(ctx context.Context, program string, flags ...string) error {
	args := append(append([]string{"build", "-trimpath", "-buildvcs=false"}, flags...), modulePath+"/"+program)
	if _, err := b.run(ctx, args...); err != nil {
		return fmt.Errorf("building %s: %w", path.Base(program), err)
	}
	return nil
}

// hash returns the [Binary.Hash] of the agent binary in file. The result is cached next to the binary.
func (b builder) hash(ctx context.Context, file string) (string, error) {
	checksum, err := fileChecksum(file)
	if err != nil {
		return "", err
	}
	// The cache file contains the checksum of the binary, followed by the hash. It is out of date if it starts
	// with another checksum.
	cacheFile := file + hashSuffix
	if text, err := os.ReadFile(cacheFile); err == nil {
		if hash, upToDate := strings.CutPrefix(string(text), checksum); upToDate {
			return hash, nil
		}
	}
	// A binary contains line numbers, which change whenever a comment does. The hash is therefore taken from a
	// second build, whose sources have no comments and no line breaks.
	tempDir, err := os.MkdirTemp("", "warren-agent-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(tempDir)
	overlay, err := b.overlay(ctx, tempDir)
	if err != nil {
		return "", err
	}
	stripped := filepath.Join(tempDir, "agent")
	err = b.build(ctx, agentPackage, "-ldflags=-s -w -buildid=", "-overlay", overlay, "-o", stripped)
	if err != nil {
		return "", err
	}
	hash, err := fileChecksum(stripped)
	if err != nil {
		return "", err
	}
	return hash, os.WriteFile(cacheFile, []byte(checksum+hash), 0o644)
}

func fileChecksum(file string) (string, error) {
	content, err := os.ReadFile(file)
	return fmt.Sprintf("%x", sha256.Sum256(content)), err
}

// overlay writes a copy of each source file of the agent that belongs to Warren's module to dir. Comments
// are removed from the Go and Erlang files, and line breaks from the Go files. It returns the path of a
// file for the -overlay flag of `go build`, which substitutes the copies for the originals.
func (b builder) overlay(ctx context.Context, dir string) (string, error) {
	listTemplate := `{{if and .Module (eq .Module.Path "` + modulePath + `")}}` +
		`{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}` +
		`{{range .EmbedFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	files, err := b.run(ctx, "list", "-deps", "-f", listTemplate, modulePath+"/"+agentPackage)
	if err != nil {
		return "", err
	}
	replacements := map[string]string{}
	for file := range strings.FieldsFuncSeq(string(files), func(r rune) bool { return r == '\n' }) {
		if strings.Contains(file, "@v") {
			// Go does not allow overlays for files in the module cache. The comments in those files only change with
			// a new version of Warren anyway.
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		switch filepath.Ext(file) {
		case ".go":
			text = minify(text)
		case ".erl":
			text = erlangComments.ReplaceAll(text, nil)
		}
		replacements[file] = filepath.Join(dir, strconv.Itoa(len(replacements)))
		if err := os.WriteFile(replacements[file], text, 0o600); err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o600)
}

// erlangComments matches the comment lines and blank lines in Erlang source code.
var erlangComments = regexp.MustCompile(`(?m)^[ \t]*(%.*)?\n`)

// minify returns Go source code on a single line, without comments. Only compiler directives keep their own
// lines.
func minify(source []byte) []byte {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, scanner.ScanComments)
	var minified []byte
	for {
		_, kind, text := s.Scan()
		switch {
		case kind == token.EOF:
			return minified
		case kind == token.COMMENT && strings.HasPrefix(text, "//go:"):
			minified = fmt.Appendf(minified, "\n%s\n", text)
		case kind == token.COMMENT:
		case kind == token.STRING && text[0] == '`':
			minified = strconv.AppendQuote(minified, text[1:len(text)-1])
		case kind.IsLiteral():
			minified = append(minified, text+" "...)
		default:
			minified = append(minified, kind.String()+" "...)
		}
	}
}
