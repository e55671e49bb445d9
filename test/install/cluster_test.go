//go:build cluster

package install

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/release"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
)

//cluster:long
func TestProjectCreatedByInit(t *testing.T) {
	u := newUser(t)
	ports := livestack.FreePorts(t)
	file := "Pulumi." + u.stack + ".yaml"
	u.run("warren", "init", u.stack, "--image", topology.LocalImage, "--haproxy-image",
		topology.LocalHAProxyImage)
	// Repairs are turned off, because checkBackups needs replicas that stay stopped.
	u.edit(file, "  warren:nodes: 3",
		"  warren:nodes: 3\n  warren:autoRepair: false\n  warren:ports: "+asJSON(t, ports))
	u.env = append(u.env, "PULUMI_CONFIG_PASSPHRASE_FILE="+filepath.Join(u.home, ".warren", "passphrase"))

	t.Log("after a plain `pulumi up`, clients can connect and the declared queues exist")
	u.run("pulumi", "up", "--yes", "--skip-preview")
	u.publish("orders")
	assert.Contains(t, u.run("warren", "status"), "Nothing is wrong")
	u.run("pulumi", "up", "--yes", "--skip-preview", "--expect-no-changes")
	containerIDs := u.containerIDs()

	t.Log("delayed jobs arrive as they do with stock RabbitMQ")
	u.checkDelayedJobs()

	t.Log("the stack keeps its backup key, and a backup that would miss a queue fails")
	u.checkBackups()

	t.Log("the preview lists the changes, and a new password takes effect")
	u.edit("app.yaml", "  - {name: dead", "  - {name: mail, type: quorum}\n  - {name: dead")
	u.run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "s3cret")
	preview := u.run("pulumi", "preview")
	assert.Contains(t, preview, "+ queue mail in vhost /")
	assert.Contains(t, preview, "~ user app")
	assert.NotContains(t, u.run("warren", "up"), "s3cret")
	assert.Contains(t, u.run("warren", "output", "amqpUrl"), "app:s3cret@")
	u.publish("mail")

	// Giving the permissions to another user would change the user in amqpUrl, and the preview must say so.
	// The edits are then undone.
	u.edit("app.yaml", "{user: app,", "{user: other,")
	u.edit("app.yaml", "- name: app ", "- name: other\n  - name: app ")
	assert.Contains(t, u.run("pulumi", "preview"), "amqpUrl changes from user app to user other")
	u.edit("app.yaml", "{user: other,", "{user: app,")
	u.edit("app.yaml", "- name: other\n  ", "")

	t.Log("RabbitMQ validates imported definitions, and nothing is declared if it rejects any of them")
	require.NoError(t, os.WriteFile(filepath.Join(u.dir, "export.json"), []byte(`{
		"users": [{"name": "old", "password": "plain", "tags": ""}],
		"exchanges": [{"name": "fine", "vhost": "\/", "type": "topic"}],
		"policies": [{"name": "p", "pattern": "(", "definition": {"ha-mode": "all", "expires": 5}}],
		"queues": [{"name": "odd", "arguments": {"x-expires": 0}}]}`), 0o600))
	u.mustFail("imported.yaml was written, but needs corrections", "warren", "import", "export.json")
	u.edit(file, "warren:application: app.yaml", "warren:application: [app.yaml, imported.yaml]")
	output, err := u.try("warren", "up")
	require.Error(t, err)
	assert.Regexp(t, `imported.yaml:\d+: policy p in vhost / is rejected by RabbitMQ`, output)
	assert.Regexp(t, `imported.yaml:\d+: queue odd in vhost / is rejected by RabbitMQ.*x-expires`, output)
	assert.NotContains(t, u.run("warren", "export", "definitions"), "fine")
	assert.Contains(t, u.run("warren", "output", "users"), "old:plain@")
	u.edit(file, "[app.yaml, imported.yaml]", "app.yaml")
	u.run("warren", "pulumi", "config", "rm", "--path", "warren:userPasswords.old")

	t.Log("changes that RabbitMQ cannot apply are refused up front, and a queue with messages is not deleted")
	u.edit("app.yaml", "mail, type: quorum}", "mail, type: quorum, arguments: {x-max-length: 1}}")
	u.mustFail("x-max-length is -, but the file specifies 1", "pulumi", "preview")
	u.edit("app.yaml", "  - {name: mail, type: quorum, arguments: {x-max-length: 1}}\n", "")
	assert.Contains(t, u.run("warren", "up"), "- queue mail in vhost /")
	u.mustFail("would discard 1 message", "warren", "up", "--prune")
	u.run("warren", "consume", "--queue", "mail", "--count", "1")
	u.eventually("warren", "up", "--prune")
	assert.NotContains(t, u.run("warren", "export", "definitions"), "mail")

	t.Log("a misspelt key, no Docker and a wrong passphrase change nothing")
	before := u.files()
	u.withEnv("DOCKER_HOST=unix:///no/engine").mustFail("no Docker engine answers", "warren", "up")
	u.withEnv("PULUMI_CONFIG_PASSPHRASE=wrong").
		mustFail("incorrect passphrase", "warren", "up")
	assert.Equal(t, before, u.files())
	u.edit(file, "warren:monitoring", "warren:monitorring")
	u.mustFail(`did you mean "monitoring"`, "warren", "up")
	u.edit(file, "warren:monitorring", "waren:monitoring")
	u.mustFail(`warren:monitoring is written as "waren:monitoring"`, "warren", "up")
	u.edit(file, "waren:monitoring", "warren:monitoring")

	t.Log("a newer Warren replaces no containers, and the older Warren then refuses the stack")
	newer := livestack.BuildRelease(t, t.TempDir(), "-ldflags=-X warren/internal/release.Version=99.0.0")
	u.run(newer, "up")
	assert.Equal(t, containerIDs, u.containerIDs())
	// This comes after the comparison, because deploying a change of protection replaces the reconcile job.
	u.run("warren", "pulumi", "config", "set", "warren:protect", "false")
	for _, command := range [][]string{{"warren", "up"}, {"warren", "down"}, {"pulumi", "preview"}} {
		u.mustFail("deployed by Warren 99.0.0, but this is version "+release.Version, command...)
	}
	u.run(newer, "down")
	assert.Empty(t, u.containerIDs())
}

//cluster:long
func TestYAMLProgram(t *testing.T) {
	u := newUser(t)
	language, err := exec.LookPath("pulumi-language-yaml")
	require.NoError(t, err, "run `tools/install yaml`")
	require.NoError(t, os.Symlink(language, filepath.Join(u.bin, "pulumi-language-yaml")))
	require.NoError(t, os.CopyFS(u.dir, os.DirFS("../../examples/yaml")))
	config := map[string]any{"config": map[string]any{
		"mail:image": topology.LocalImage, "mail:haproxyImage": topology.LocalHAProxyImage,
		"mail:ports": livestack.FreePorts(t),
	}}
	require.NoError(t, os.WriteFile(filepath.Join(u.dir, "Pulumi."+u.stack+".yaml"), []byte(asJSON(t, config)),
		0o600))
	u.clusterName = "mail-" + u.stack + "-messages"
	u.env = append(u.env, "PULUMI_BACKEND_URL=file://"+u.home, "PULUMI_CONFIG_PASSPHRASE=secret")

	u.run("pulumi", "plugin", "install", "resource", "warren", release.Version, "--file",
		filepath.Join(u.bin, "warren"))
	u.run("pulumi", "stack", "init", u.stack)
	assert.Contains(t, u.run("pulumi", "up", "--yes"), "+ queue outbox in vhost /")
	u.publish("outbox")
	assert.Contains(t, u.run("warren", "status"), "Nothing is wrong")
	u.run("pulumi", "preview", "--expect-no-changes")
	u.run("pulumi", "destroy", "--yes", "--skip-preview")
	assert.Empty(t, u.containerIDs())
}

// user simulates someone who has installed a release of Warren, and runs commands on their behalf. The
// working directory and the home directory start out empty. Only Warren, Pulumi and Docker are on PATH.
type user struct {
	t *testing.T
	// dir is the working directory, home the home directory, and bin the only directory on PATH.
	dir, home, bin string
	// stack is the name of the Pulumi stack. clusterName appears in the labels of the stack's Docker objects,
	// and equals stack unless the Pulumi program chooses another name.
	stack, clusterName string
	env                []string
	docker             *engine.Client
}

func newUser(t *testing.T) *user {
	w := livestack.NewWorkstation(t)
	u := &user{t: t, dir: w.Dir, home: w.Home, bin: w.Bin, env: w.Env, stack: livestack.NewName()}
	u.clusterName = u.stack
	var err error
	u.docker, err = engine.Connect(topology.Host{})
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, u.docker.RemoveStack(context.Background(), u.clusterName)) })
	return u
}

// withEnv returns a copy of the user with an additional environment variable.
func (u user) withEnv(variable string) *user {
	u.env = append(slices.Clip(u.env), variable)
	return &u
}

// try runs a command, and returns its combined output.
func (u *user) try(command ...string) (string, error) {
	program := command[0]
	if !filepath.IsAbs(program) {
		program = filepath.Join(u.bin, program)
	}
	cmd := exec.CommandContext(u.t.Context(), program, command[1:]...)
	cmd.Dir = u.dir
	cmd.Env = u.env
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%q: %w\n%s", command, err, output)
	}
	return string(output), err
}

// run runs a command that must succeed, and returns its output.
func (u *user) run(command ...string) string {
	u.t.Helper()
	output, err := u.try(command...)
	require.NoError(u.t, err)
	return output
}

// eventually retries a command until it succeeds. This is needed because RabbitMQ's statistics lag by a few
// seconds.
func (u *user) eventually(command ...string) {
	u.t.Helper()
	require.NoError(u.t, wait.Within(u.t.Context(), 3*time.Minute, time.Second, "the command",
		func(context.Context) error {
			_, err := u.try(command...)
			return err
		}))
}

// mustFail runs a command that must fail with output that contains want.
func (u *user) mustFail(want string, command ...string) {
	u.t.Helper()
	output, err := u.try(command...)
	require.Error(u.t, err, output)
	assert.Contains(u.t, output, want)
}

// edit replaces the first occurrence of old in a file in the working directory.
func (u *user) edit(name, old, replacement string) {
	u.t.Helper()
	text, err := os.ReadFile(filepath.Join(u.dir, name))
	require.NoError(u.t, err)
	require.Contains(u.t, string(text), old)
	edited := strings.Replace(string(text), old, replacement, 1)
	require.NoError(u.t, os.WriteFile(filepath.Join(u.dir, name), []byte(edited), 0o600))
}

// publish uses a Python client to publish a message to a queue through the stack's amqpUrl, and waits for
// the confirm.
func (u *user) publish(queue string) {
	u.t.Helper()
	const program = `import os, sys, pika
channel = pika.BlockingConnection(pika.URLParameters(os.environ["URL"])).channel()
channel.confirm_delivery()
channel.basic_publish("", sys.argv[1], "hello", mandatory=True)`
	url := strings.TrimSpace(u.run("pulumi", "stack", "output", "amqpUrl", "--show-secrets"))
	u.withEnv("URL="+url).run("/usr/bin/python3", "-c", program, queue)
}

// containerIDs returns the IDs of the cluster's containers.
func (u *user) containerIDs() (ids []string) {
	u.t.Helper()
	all, err := u.docker.Containers(u.t.Context(), engine.OfStack(u.clusterName))
	require.NoError(u.t, err)
	for _, c := range all {
		ids = append(ids, c.ID)
	}
	slices.Sort(ids)
	return ids
}

// files returns the contents of the project's YAML files and of the Pulumi state files, by path.
func (u *user) files() map[string]string {
	u.t.Helper()
	contents := map[string]string{}
	for _, pattern := range []string{u.dir + "/*.yaml", u.home + "/.warren/*/.pulumi/stacks/*/*.json"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(u.t, err)
		require.NotEmpty(u.t, paths, pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			require.NoError(u.t, err)
			contents[path] = string(text)
		}
	}
	return contents
}

func asJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}
