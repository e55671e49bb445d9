package component

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/infra/preflight"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/monitoring"
)

func TestAMQPURLsNeverBelongToAnAdministrator(t *testing.T) {
	onlyAdministrator := "users: [{name: ops, tags: [administrator]}]" + permissionsFor("ops")
	for _, files := range [][]string{nil, {onlyAdministrator}} {
		dir, cluster := clusterWithDefinitions(t, files...)
		app, err := readApplication(dir, cluster, "")
		require.NoError(t, err)
		require.Equal(t, topology.DefaultUsername, firstUser(cluster, app))
		user, _ := app.Find(definitions.ID{Kind: definitions.User, Name: topology.DefaultUsername})
		assert.Empty(t, user.Tags())
	}

	dir, cluster := clusterWithDefinitions(t, "users: [{name: app}]"+permissionsFor("app"))
	app, err := readApplication(dir, cluster, "")
	require.NoError(t, err)
	assert.Equal(t, []string{"app"}, app.UsersWithoutHash(), "a stack with a user of its own gets no other")

	dir, cluster = clusterWithDefinitions(t, "users: [{name: warren-app, tags: [administrator]}]")
	_, err = readApplication(dir, cluster, "")
	assert.ErrorContains(t, err, "is needed for the output amqpUrl")
}

func TestPasswordsCannotChangeWhileTheirRecordCannotBeRead(t *testing.T) {
	passwords := topology.Secrets{AdminPassword: "a", StatsPassword: "s"}
	d := &deployment{
		Topology: &topology.Cluster{}, Secrets: passwords,
		Live: &preflight.LiveState{Last: preflight.LastDeployment{Formed: true, Passwords: passwords}},
	}
	require.NoError(t, d.checkPasswordsUnchanged())
	d.Secrets.AdminPassword = "older"
	assert.ErrorContains(t, d.checkPasswordsUnchanged(), "warren:adminPassword differs from the last deployment")
}

func TestSecretsAreOnlyReplacedIfNoneStaysInUse(t *testing.T) {
	t.Setenv(topology.ReplaceSecretsVariable, "1")
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	err := deployWith(t, r, deployedEngine(), map[string]string{"adminPassword": "x"}, "adminPassword")
	require.ErrorContains(t, err, "while nodes are running")
	require.ErrorContains(t, err, "warren:adminPassword is set")
	assert.Empty(t, r.OfType(pulumitest.Stash), "the state must keep the secrets that are in use")

	stopped := deployedEngine()
	for i := range stopped.Containers {
		stopped.Containers[i].State, stopped.Containers[i].Status = "exited", "Exited (0) 1 minute ago"
	}
	r = &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	delete(r.Stashes, topology.SecretsResource) // The recorder never replaces a value.
	require.NoError(t, deployWith(t, r, stopped, map[string]string{"tls": "required"}))
	stashes := r.OfType(pulumitest.Stash)
	assert.Empty(t, stashes[topology.SecretsResource].IgnoreChanges)
	assert.Empty(t, stashes[topology.AuthorityResource].IgnoreChanges)
	assert.NotEmpty(t, stashes[topology.OwnerResource].IgnoreChanges)
}

func TestANewReachableStackPublishesNoPlaintextPort(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{BindAddress: "0.0.0.0"}).
		OfType(pulumitest.Container)
	var published []float64
	for _, name := range []string{"rabbit1", "haproxy"} {
		for _, port := range pulumitest.Array(containers[name].Inputs["ports"]) {
			published = append(published, port.ObjectValue()["internal"].NumberValue())
		}
	}
	assert.Equal(t, []float64{
		topology.AMQPTLSPort, topology.ManagementTLSPort,
		topology.AMQPTLSPort, topology.ManagementTLSPort, topology.StatsTLSPort,
	}, published)
}

// The previous outputs have neither a CA nor the output tls, like those of Warren 0.1.0.
func TestAReachableStackInPlaintextIsToldWhatToAdd(t *testing.T) {
	settings := map[string]string{"bindAddress": "0.0.0.0"}
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.ErrorContains(t, deployWith(t, r, deployedEngine(), settings), "add the line `warren:tls: \"off\"`")
	assert.Empty(t, r.Resources)

	settings["tls"] = "off"
	require.NoError(t, deployWith(t, r, deployedEngine(), settings))
}

func TestOnlyANewPasswordReplacesTheMonitoringContainers(t *testing.T) {
	digest := func(password string) string {
		conf := monitoring.WebConf(monitoring.Stack{}, topology.Secrets{StatsPassword: password})
		text, err := formatDigests(map[string]any{
			"uploads": []docker.ContainerUpload{{File: monitoring.WebPath, Content: &conf}},
		}, "key")
		require.NoError(t, err)
		return text
	}
	first := digest("first")
	assert.Equal(t, first, digest("first"))
	assert.NotEqual(t, first, digest("second"))
}

// A script stands in for Grafana's command, and records the passwords that it is given.
func TestGrafanaGetsEachNewPassword(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700))
	}
	write("grafana", "#!/bin/sh\n{ echo \"$*\"; cat; echo; } >>resets\n")
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	for _, password := range []string{"first", "first", "second", "second"} {
		write("password", password)
		start := exec.CommandContext(t.Context(), "sh", "-c", grafanaScript, "serve-grafana", ".", "password",
			"touch", "grafana.db")
		start.Dir = dir
		output, err := start.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
	resets, err := os.ReadFile(filepath.Join(dir, "resets"))
	require.NoError(t, err)
	assert.Equal(t, "cli admin reset-admin-password --password-from-stdin\nsecond\n", string(resets))
}
