//go:build cluster

package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/release"
	"warren/internal/testimage"
	"warren/test/livestack"
	"warren/test/usertest"
	"warren/topology"
)

//cluster:long
func TestProjectCreatedByInit(t *testing.T) {
	u := usertest.New(t)
	ports := livestack.FreePorts(t)
	file := "Pulumi." + u.Stack + ".yaml"
	u.Run("warren", "init", u.Stack, "--image", testimage.Reference(), "--haproxy-image",
		topology.LocalHAProxyImage)
	// Repairs are turned off, because checkBackups needs replicas that stay stopped.
	u.Edit(file, "  warren:nodes: 3",
		"  warren:nodes: 3\n  warren:autoRepair: false\n  warren:ports: "+usertest.AsJSON(t, ports))
	u.Env = append(u.Env, "PULUMI_CONFIG_PASSPHRASE_FILE="+filepath.Join(u.Home, ".warren", "passphrase"))

	t.Log("after a plain `pulumi up`, clients can connect and the declared queues exist")
	u.Run("pulumi", "up", "--yes", "--skip-preview")
	publish(u, "orders")
	assert.Contains(t, u.Run("warren", "status"), "Nothing is wrong")
	u.Run("pulumi", "up", "--yes", "--skip-preview", "--expect-no-changes")
	containerIDs := u.ContainerIDs()

	t.Log("delayed jobs arrive as they do with stock RabbitMQ")
	checkDelayedJobs(u)

	t.Log("the stack keeps its backup key, and a backup that would miss a queue fails")
	checkBackups(u)

	t.Log("the preview lists the changes, and a new password takes effect")
	u.Edit("app.yaml", "  - {name: dead", "  - {name: mail, type: quorum}\n  - {name: dead")
	u.Run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "s3cret")
	preview := u.Run("pulumi", "preview")
	assert.Contains(t, preview, "+ queue mail in vhost /")
	assert.Contains(t, preview, "~ user app")
	assert.NotContains(t, u.Run("warren", "up"), "s3cret")
	assert.Contains(t, u.Run("warren", "output", "amqpUrl"), "app:s3cret@")
	publish(u, "mail")

	// Giving the permissions to another user would change the user in amqpUrl, and the preview must say so.
	// The edits are then undone.
	u.Edit("app.yaml", "{user: app,", "{user: other,")
	u.Edit("app.yaml", "- name: app ", "- name: other\n  - name: app ")
	assert.Contains(t, u.Run("pulumi", "preview"), "amqpUrl changes from user app to user other")
	u.Edit("app.yaml", "{user: other,", "{user: app,")
	u.Edit("app.yaml", "- name: other\n  ", "")

	t.Log("RabbitMQ validates imported definitions, and nothing is declared if it rejects any of them")
	require.NoError(t, os.WriteFile(filepath.Join(u.Dir, "export.json"), []byte(`{
		"users": [{"name": "old", "password": "plain", "tags": ""}],
		"exchanges": [{"name": "fine", "vhost": "\/", "type": "topic"}],
		"policies": [{"name": "p", "pattern": "(", "definition": {"ha-mode": "all", "expires": 5}}],
		"queues": [{"name": "odd", "arguments": {"x-expires": 0}}]}`), 0o600))
	u.MustFail("imported.yaml was written, but needs corrections", "warren", "import", "export.json")
	u.Edit(file, "warren:application: app.yaml", "warren:application: [app.yaml, imported.yaml]")
	for _, command := range []string{"preview", "up"} {
		output, err := u.Try("warren", command)
		require.Error(t, err, command)
		assert.Regexp(t, `imported.yaml:\d+: policy p in vhost / is rejected by RabbitMQ`, output)
		assert.Regexp(t, `imported.yaml:\d+: queue odd in vhost / is rejected by RabbitMQ.*x-expires`, output)
	}
	assert.NotContains(t, u.Run("warren", "export", "definitions"), "fine")
	assert.NotContains(t, u.Run("warren", "output", "users"), "old:")
	assert.Contains(t, u.Run("warren", "pulumi", "config", "get", "--path", "warren:userPasswords.old"), "plain")
	u.Edit(file, "[app.yaml, imported.yaml]", "app.yaml")
	u.Run("warren", "pulumi", "config", "rm", "--path", "warren:userPasswords.old")

	t.Log("changes that RabbitMQ cannot apply are refused up front, and a queue with messages is not deleted")
	u.Edit("app.yaml", "mail, type: quorum}", "mail, type: quorum, arguments: {x-max-length: 1}}")
	u.MustFail("x-max-length is -, but the file specifies 1", "pulumi", "preview")
	u.Edit("app.yaml", "  - {name: mail, type: quorum, arguments: {x-max-length: 1}}\n", "")
	assert.Contains(t, u.Run("warren", "up"), "- queue mail in vhost /")
	u.MustFail("would discard 1 message", "warren", "up", "--prune")
	u.Run("warren", "consume", "--queue", "mail", "--count", "1")
	u.Eventually("warren", "up", "--prune")
	assert.NotContains(t, u.Run("warren", "export", "definitions"), "mail")

	t.Log("a misspelt key, no Docker and a wrong passphrase change nothing")
	before := files(u)
	u.WithEnv("DOCKER_HOST=unix:///no/engine").MustFail("no Docker engine answers", "warren", "up")
	u.WithEnv("PULUMI_CONFIG_PASSPHRASE=wrong").
		MustFail("incorrect passphrase", "warren", "up")
	assert.Equal(t, before, files(u))
	u.Edit(file, "warren:monitoring", "warren:monitorring")
	u.MustFail(`did you mean "monitoring"`, "warren", "up")
	u.Edit(file, "warren:monitorring", "waren:monitoring")
	u.MustFail(`warren:monitoring is written as "waren:monitoring"`, "warren", "up")
	u.Edit(file, "waren:monitoring", "warren:monitoring")

	t.Log("a newer Warren replaces no containers, and the older Warren then refuses the stack")
	newer := livestack.BuildRelease(t, t.TempDir(), "-ldflags=-X warren/internal/release.Version=99.0.0")
	u.Run(newer, "up")
	assert.Equal(t, containerIDs, u.ContainerIDs())
	// This comes after the comparison, because deploying a change of protection replaces the reconcile job.
	u.Run("warren", "pulumi", "config", "set", "warren:protect", "false")
	for _, command := range [][]string{{"warren", "up"}, {"warren", "down"}, {"pulumi", "preview"}} {
		u.MustFail("deployed by Warren 99.0.0, but this is version "+release.Version, command...)
	}
	u.Run(newer, "down")
	assert.Empty(t, u.ContainerIDs())
}

//cluster:long
func TestYAMLProgram(t *testing.T) {
	u := usertest.New(t)
	language, err := exec.LookPath("pulumi-language-yaml")
	require.NoError(t, err, "run `tools/install yaml`")
	require.NoError(t, os.Symlink(language, filepath.Join(u.Bin, "pulumi-language-yaml")))
	require.NoError(t, os.CopyFS(u.Dir, os.DirFS("../../examples/yaml")))
	config := map[string]any{"config": map[string]any{
		"mail:image": testimage.Reference(), "mail:haproxyImage": topology.LocalHAProxyImage,
		"mail:ports": livestack.FreePorts(t),
	}}
	require.NoError(t, os.WriteFile(filepath.Join(u.Dir, "Pulumi."+u.Stack+".yaml"),
		[]byte(usertest.AsJSON(t, config)),
		0o600))
	u.ClusterName = "mail-" + u.Stack + "-messages"
	u.Env = append(u.Env, "PULUMI_BACKEND_URL=file://"+u.Home, "PULUMI_CONFIG_PASSPHRASE=secret")

	u.Run("pulumi", "plugin", "install", "resource", "warren", release.Version, "--file",
		filepath.Join(u.Bin, "warren"))
	u.Run("pulumi", "stack", "init", u.Stack)
	assert.Contains(t, u.Run("pulumi", "up", "--yes"), "+ queue outbox in vhost /")
	publish(u, "outbox")
	assert.Contains(t, u.Run("warren", "status"), "Nothing is wrong")
	u.Run("pulumi", "preview", "--expect-no-changes")
	u.Run("pulumi", "destroy", "--yes", "--skip-preview")
	assert.Empty(t, u.ContainerIDs())
}

// publish uses a Python client to publish a message to a queue through the stack's amqpUrl, and waits for
// the confirm.
func publish(u *usertest.User, queue string) {
	u.T.Helper()
	const program = `import os, sys, pika
channel = pika.BlockingConnection(pika.URLParameters(os.environ["URL"])).channel()
channel.confirm_delivery()
channel.basic_publish("", sys.argv[1], "hello", mandatory=True)`
	url := strings.TrimSpace(u.Run("pulumi", "stack", "output", "amqpUrl", "--show-secrets"))
	u.WithEnv("URL="+url).Run("/usr/bin/python3", "-c", program, queue)
}

// files returns the contents of the project's YAML files and of the Pulumi state files, by path.
func files(u *usertest.User) map[string]string {
	u.T.Helper()
	contents := map[string]string{}
	for _, pattern := range []string{u.Dir + "/*.yaml", u.Home + "/.warren/*/.pulumi/stacks/*/*.json"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(u.T, err)
		require.NotEmpty(u.T, paths, pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			require.NoError(u.T, err)
			contents[path] = string(text)
		}
	}
	return contents
}
