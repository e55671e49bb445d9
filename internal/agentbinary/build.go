// Package agentbinary provides the agent that runs in a cluster's containers, built for the architecture of
// their Docker engine. It also provides the programs in the fault injection images. A release of Warren
// embeds these binaries. Any other build compiles them from its own sources.
package agentbinary

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"

	"warren/internal/atomicfile"
)

// modulePath is the path of Warren's module.
var modulePath = strings.TrimSuffix(reflect.TypeFor[Binary]().PkgPath(), "/internal/agentbinary")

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

// agentDir is the directory for the agent binary, relative to the project directory.
const agentDir = ".warren/agent"

// Binary describes a compiled agent.
type Binary struct {
	// Source is the absolute path of the binary. The Docker provider, which reads the file, may have another
	// working directory than the Pulumi program.
	Source string
	// Hash identifies the agent's source code and the versions of its libraries. Comments, declarations that
	// the agent never refers to, and the version of Go do not affect it. A new hash replaces every container
	// that runs the agent.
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
	file, err := filepath.Abs(filepath.Join(dir, agentDir, "linux-"+architectures[machine]))
	if err != nil {
		return Binary{}, err
	}
	if err := Write(ctx, agentPackage, machine, file); err != nil {
		return Binary{}, err
	}
	if embedded != nil {
		hash, err := fs.ReadFile(embedded, agentPackage+"-"+architectures[machine]+hashSuffix)
		return Binary{Source: file, Hash: strings.TrimSpace(string(hash))}, err
	}
	hash, err := builderFor(machine).hash(ctx)
	return Binary{Source: file, Hash: hash}, err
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
		return builderFor(machine).build(ctx, program, file)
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
		hash, err := builderFor(machine).hash(ctx)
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
func (b builder) build(ctx context.Context, program, file string) error {
	_, err := b.run(ctx, "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", file,
		modulePath+"/"+program)
	if err != nil {
		return fmt.Errorf("building %s: %w", path.Base(program), err)
	}
	return nil
}
