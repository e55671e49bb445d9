// Package tools_test tests the scripts in this directory by running them in a temporary project, with fakes
// for the programs that they call. It also checks repository-wide rules, such as the direction of imports.
package tools_test

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// project is a temporary copy of the parts of the repository that the scripts need.
type project struct {
	t   *testing.T
	dir string
	// fakes and tools are the two directories on PATH. fakes contains fake programs, and tools contains links
	// to the system's real tools. They are separate so that writing a fake can never follow a link and
	// overwrite a real tool.
	fakes, tools string
	// env contains additional environment variables for tools/install.
	env []string
}

// newProject creates a project in which the scripts can find only standard Unix tools.
func newProject(t *testing.T) *project {
	t.Helper()
	// The directory's name contains a space, so that missing quotes in the scripts are noticed.
	p := &project{t: t, dir: filepath.Join(t.TempDir(), "a project"), fakes: t.TempDir(), tools: t.TempDir()}
	for _, command := range []string{
		"awk", "bash", "cat", "chmod", "cksum", "cp", "curl", "cut", "df", "dirname", "env", "flock", "grep",
		"gzip", "ln", "ls",
		"mkdir", "mktemp", "mv", "od", "ps", "rm", "sed", "sha256sum", "sleep", "sort", "tail", "tar", "touch",
		"tr", "uname", "wc",
	} {
		if path, err := exec.LookPath(command); err == nil {
			require.NoError(t, os.Symlink(path, filepath.Join(p.tools, command)))
		}
	}
	for _, script := range []string{"build.bash", "install", "language-go/pulumi-language-go"} {
		p.copy("tools/" + script)
	}
	p.copy("internal/project/pulumi.sha256")
	for _, module := range []string{".", "tools/pulumi", "tools/language-go", "tools/docker-provider",
		"tools/golangci-lint"} {
		p.copy(module + "/go.mod")
	}
	return p
}

// copy copies a file from the repository to the same path in the project.
func (p *project) copy(name string) {
	p.t.Helper()
	content, err := os.ReadFile(filepath.Join("..", name))
	require.NoError(p.t, err)
	p.write(name, string(content))
}

// file returns the full path of a file in the project.
func (p *project) file(name string) string { return filepath.Join(p.dir, name) }

func (p *project) write(name, content string) {
	p.t.Helper()
	require.NoError(p.t, os.MkdirAll(filepath.Dir(p.file(name)), 0o755))
	require.NoError(p.t, os.WriteFile(p.file(name), []byte(content), 0o755))
}

func (p *project) read(name string) string {
	p.t.Helper()
	content, err := os.ReadFile(p.file(name))
	require.NoError(p.t, err)
	return string(content)
}

// fakeProgram puts a fake program on PATH. Every call to it is recorded in the file "calls".
func (p *project) fakeProgram(name, script string) {
	p.t.Helper()
	script = "#!/usr/bin/env bash\necho \"" + name + " $*\" >>'" + p.file("calls") + "'\n" + script + "\n"
	file := filepath.Join(p.fakes, name)
	if err := os.Remove(file); err != nil {
		// An earlier fake with this name is removed above, but usually there is none.
		require.ErrorIs(p.t, err, os.ErrNotExist)
	}
	require.NoError(p.t, os.WriteFile(file, []byte(script), 0o755))
}

// calls returns the command lines with which the fake programs have been called, one per line.
func (p *project) calls() string {
	content, _ := os.ReadFile(p.file("calls"))
	return string(content)
}

// install runs tools/install from a different directory, and returns its combined output.
func (p *project) install(args ...string) (string, error) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, p.file("tools/install"), args...)
	command.WaitDelay = time.Second
	command.Dir = p.t.TempDir()
	command.Env = append([]string{"PATH=" + p.fakes + ":" + p.tools, "HOME=" + command.Dir}, p.env...)
	var output bytes.Buffer
	command.Stdout = &output
	command.Stderr = &output
	err := command.Run()
	return output.String(), err
}
