// Package fakeproject gives tests a temporary Pulumi project, with a fake pulumi and a fake Docker engine.
package fakeproject

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"warren/test/pulumienv"
	"warren/topology"
)

// Project is a temporary project, with fakes for the programs that Warren runs.
type Project struct {
	t *testing.T
	// Dir is the project directory.
	Dir string
	// binDir is the directory on PATH that contains the fake programs.
	binDir string
}

// New creates a project whose backend contains the stack dev. state is the JSON that the fake pulumi
// prints for `pulumi stack export`. The name of the project directory, "a project", contains a space in
// order to test quoting. The project uses an empty fake engine.
func New(t *testing.T, state string) *Project {
	t.Helper()
	p := &Project{t: t, Dir: filepath.Join(t.TempDir(), "a project"), binDir: t.TempDir()}
	p.Write("Pulumi.yaml", "name: warren\nruntime: go\nmain: infra\n")
	p.Write("Pulumi.dev.yaml", "config: {warren:protect: false}\n")
	p.Write("Pulumi.staging.yaml", "config: {}\n")
	p.Write("state.json", state)
	p.Write("backend/stacks/dev", "")
	p.Write("images/build", "#!/bin/sh\necho \"$*\"")
	pulumienv.Isolate(t)
	t.Setenv("DOCKER_HOST", StartEngineWithVolumes(t, ""))
	t.Setenv("PULUMI_BACKEND_URL", "file://"+p.File(".warren/state"))
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "")
	t.Setenv("PATH", p.binDir+":"+os.Getenv("PATH"))
	p.FakePulumi("")
	return p
}

// FakePulumi installs a fake pulumi, for which a stack exists if there is a file with its name in
// backend/stacks. script is bash code that runs before the fake's default behavior, and adds behavior for a
// specific test. The script can read pulumi's arguments from $*.
func (p *Project) FakePulumi(script string) {
	p.t.Helper()
	script = `#!/usr/bin/env bash
project='` + p.Dir + `'
[ "$1" != --non-interactive ] || shift
echo "pulumi $*" >>"$project/calls"
` + script + `
case "$*" in
"stack select --stack "* | "stack --show-name --stack "* | "stack export --stack "*)
	[ -e "$project/backend/stacks/$4" ] || { echo "error: no stack named '$4' found" >&2; exit 255; }
	;;
esac
case "$*" in
"stack init "*) touch "$project/backend/stacks/$3"; echo "encryptionsalt: made here" >>"Pulumi.$3.yaml" ;;
"stack export "*) cat "$project/state.json" ;;
"stack rm "*) rm "$project/backend/stacks/$4" "Pulumi.$4.yaml" ;;
"preview "*) echo '{"summaryEvent": {"resourceChanges": {"same": 1}}}' ;;
esac`
	require.NoError(p.t, os.WriteFile(filepath.Join(p.binDir, "pulumi"), []byte(script), 0o700))
}

// File returns the path of a file in the project.
func (p *Project) File(name string) string { return filepath.Join(p.Dir, name) }

// Write creates or replaces a file in the project.
func (p *Project) Write(name, content string) {
	p.t.Helper()
	require.NoError(p.t, os.MkdirAll(filepath.Dir(p.File(name)), 0o700))
	require.NoError(p.t, os.WriteFile(p.File(name), []byte(content), 0o700))
}

// Read returns the content of a file in the project.
func (p *Project) Read(name string) string {
	p.t.Helper()
	content, err := os.ReadFile(p.File(name))
	require.NoError(p.t, err)
	return string(content)
}

// Calls returns the command lines with which the fake pulumi has been run, one per line.
func (p *Project) Calls() string {
	content, _ := os.ReadFile(p.File("calls"))
	return string(content)
}

// StartEngineWithVolumes starts a fake Docker engine that has no containers, and returns its address.
// volumes lists the engine's volumes, as JSON objects separated by commas.
func StartEngineWithVolumes(t *testing.T, volumes string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/volumes"):
			_, _ = w.Write([]byte(`{"Volumes": [` + volumes + `]}`))
		case strings.HasSuffix(r.URL.Path, "/containers/json"), strings.HasSuffix(r.URL.Path, "/networks"):
			_, _ = w.Write([]byte(`[]`))
		}
	}))
	t.Cleanup(server.Close)
	return strings.Replace(server.URL, "http://", "tcp://", 1)
}

// RefreshedState is what a refresh against the wrong engine leaves of a protected stack.
const RefreshedState = `{"version": 3, "deployment": {"resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:pulumi:Stack::warren-dev", "type": "pulumi:pulumi:Stack",
		"outputs": {"nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}]}},
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::warren:protect", "type": "pulumi:index:Stash",
		"protect": true},
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner", "type": "pulumi:index:Stash",
		"outputs": {"output": "0123"}}]}}`

// DataVolume is the data volume of rabbit1, as an engine lists it.
const DataVolume = `{"Name": "warren-dev-rabbit1-data", "Labels": {"` + topology.LabelRole + `": "` +
	topology.RoleNode + `", "` + topology.LabelNode + `": "rabbit1"}}`

// KeepImports makes the fake pulumi store the states that it imports.
const KeepImports = `[[ $* != "stack import "* ]] || cat >"$project/state.json"` + "\n"

// DevLockFile is the path of a lock on the stack dev in Pulumi's file backend.
const DevLockFile = ".warren/state/.pulumi/locks/organization/warren/dev/1.json"
